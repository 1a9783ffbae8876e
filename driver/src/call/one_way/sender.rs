//! [`OneWaySender`]: a client that can flush its own one-way messages (`docs/protocol.md` §5.6.6).

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use chinwag_core::rpc::Status;

use crate::call::client::Client;
use crate::call::options::CallOptions;
use crate::call::reply::Reply;
use crate::call::request::Request;
use crate::call::route::{Route, StreamRoute};
use crate::call::stream_call::StreamCall;
use crate::link::one_way::delivery_record::DeliveryRecord;
use crate::message::method::{Method, Received, Streaming};
use crate::serve::service::{Handler, Service, StreamHandler};

/// A [`Client`] that remembers its one-way messages, so that [`flush`](Self::flush) can report
/// their fate. It comes from [`Client::sender`], and has all the methods of its client.
///
/// ```
/// use chinwag::{Client, Status, service};
///
/// struct Log;
///
/// #[service(name = "log")]
/// impl Log {
///     #[method(name = "append", one_way)]
///     async fn append(&self, line: u64) {}
/// }
///
/// async fn write_lines(shared: &Client<Log>) -> Result<(), Status> {
///     let mut log = LogClient(shared.sender());
///     for line in 0..1_000 {
///         log.append(line).await?;
///     }
///     log.0.flush().await
/// }
/// ```
///
/// A sender cannot be cloned, and its `flush` needs `&mut self`. So no other task can take the
/// report of a loss away from its owner. A clone of its client counts its messages for this sender.
pub struct OneWaySender<S> {
    client: Client<S>,
    record: Arc<DeliveryRecord>,
}

impl<S> Client<S> {
    /// Returns a *sender*: a client with the same options that keeps track of its one-way messages.
    /// Create it before the first message, because its [`flush`](OneWaySender::flush) covers only
    /// the messages that were sent through it.
    pub fn sender(&self) -> OneWaySender<S> {
        let record = Arc::<DeliveryRecord>::default();
        let mut client = self.clone();
        client.target.record = Some(record.clone());
        OneWaySender { client, record }
    }
}

impl<S: Service> OneWaySender<S> {
    /// Waits until the member has started the handlers of all one-way messages of this sender.
    /// Timeouts are as for [`Client::send`]. The member confirms messages in batches, after the
    /// first polls of their handlers, so a handler that blocks its thread delays the flush.
    ///
    /// A one-way message has no answer. So even after a flush, this node's clock can be behind a
    /// timestamp that a handler took. If the clock must pass that timestamp, make a call instead.
    ///
    /// # Errors
    /// `DeadlineExceeded` if messages are still waiting. They stay queued, and the next flush
    /// covers them. Any other status says how many messages may be lost, and why. The next flush
    /// does not repeat that report.
    ///
    /// A member that refuses several messages of a batch reports only their number. The flush of
    /// every sender in that batch then fails.
    pub async fn flush(&mut self) -> Result<(), Status> {
        self.client.target.flush(Client::<S>::MAILBOX, &self.record).await
    }
}

impl<S> Deref for OneWaySender<S> {
    type Target = Client<S>;

    fn deref(&self) -> &Client<S> {
        &self.client
    }
}

impl<S> Borrow<Client<S>> for OneWaySender<S> {
    fn borrow(&self) -> &Client<S> {
        &self.client
    }
}

impl<S: Service> Route for OneWaySender<S> {
    type Service = S;

    fn options(&self) -> &CallOptions {
        self.client.options()
    }

    async fn route<M: Method>(&self, request: Request<'_, Self, M>) -> Result<Reply<M>, Status>
    where
        S: Handler<M>,
    {
        request.via(&self.client).send().await
    }

    fn route_body<M: Method>(
        &self,
        body: &M::Request,
    ) -> impl Future<Output = Result<Received<M::Reply>, Status>> + Send
    where
        S: Handler<M>,
    {
        self.client.route_body::<M>(body)
    }
}

impl<S: Service> StreamRoute for OneWaySender<S> {
    async fn route_stream<M: Streaming>(&self, body: &M::Request) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.client.route_stream::<M>(body).await
    }
}

impl<S> fmt::Debug for OneWaySender<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OneWaySender").field(&self.client).finish()
    }
}
