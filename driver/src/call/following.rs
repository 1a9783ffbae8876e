//! The means with which a [`Route`](super::route::Route) of an extension lets its calls follow a
//! key from one member to another.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use chinwag_core::rpc::Status;

use crate::base::sync::first_of;
use crate::call::client::Client;
use crate::call::reply::Reply;
use crate::call::request::Request;
use crate::call::request_body::{Envelope, RequestBody};
use crate::call::sending::Sending;
use crate::call::source::{self, Encode, Source};
use crate::call::stream_call::StreamCall;
use crate::link::call::Call;
use crate::message::archive::Packed;
use crate::message::method::{Method, Streaming};
use crate::serve::service::{Handler, StreamHandler};

/// Makes the call of `request`, but cancels it once `end` has returned a status.
///
/// # Errors
/// As [`Client::call`], or the code and message from `end`. Unlike a dropped call, a cancelled one
/// tells whether it [may have run](Status::may_have_run).
pub async fn send_until<S: Handler<M>, M: Method>(
    request: Request<'_, Client<S>, M>,
    end: impl Future<Output = Status>,
) -> Result<Reply<M>, Status> {
    let is_over = AtomicBool::new(false);
    let is_withdrawn = AtomicBool::new(false);
    let mut withdraw = |call: &Call, _: &mut Context<'_>| {
        if is_over.load(Relaxed) && call.withdraw() {
            is_withdrawn.store(true, Relaxed);
        }
    };

    let mut outbound = request.body.packed::<S>(request.envelope)?;
    let source = Source::own(&mut outbound, request.body.encoder());
    let mut sending = Sending::new(&request.client.target, source, Some(&mut withdraw));

    let answered = async { Ok((&mut sending).await) };
    let ended = async { Err(end.await) };
    let status = match first_of(answered, ended).await {
        Ok(outcome) => return Reply::receive(outcome?),
        Err(status) => status,
    };

    // One more poll withdraws a request that is still unsent.
    is_over.store(true, Relaxed);
    match poll_fn(|cx| Poll::Ready(Pin::new(&mut sending).poll(cx))).await {
        _ if is_withdrawn.load(Relaxed) => Err(Status::unsent(status.code, status.message)),
        Poll::Ready(outcome) => Reply::receive(outcome?),
        Poll::Pending => Err(status.having_run()),
    }
}

/// The encoded request of a streaming call, which can be opened on one member after another.
pub struct StreamRequest<M> {
    body: EncodedBody,
    method: PhantomData<fn() -> M>,
}

struct EncodedBody(Packed);

impl<M: Streaming> StreamRequest<M> {
    /// Encodes `body`.
    ///
    /// # Errors
    /// It cannot be encoded.
    pub fn new(body: &M::Request) -> Result<Self, Status> {
        let mut packed = source::encode::<M>(body)?;
        packed.prepare_to_store();
        Ok(Self { body: EncodedBody(packed), method: PhantomData })
    }

    /// Opens the call with the member and the options of `client`.
    ///
    /// # Errors
    /// As [`Client::open`].
    pub async fn open<S: StreamHandler<M>>(
        &self,
        client: &Client<S>,
    ) -> Result<StreamCall<M>, Status> {
        client.open_body(RequestBody::View(&self.body), Envelope::of(&client.target.options)).await
    }
}

impl Encode for EncodedBody {
    fn encode_request(&self) -> Result<Packed, Status> {
        Ok(self.0.clone())
    }
}

impl<M: Streaming> fmt::Debug for StreamRequest<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamRequest").field("method", &<M as Method>::NAME).finish()
    }
}
