//! [`Enrolment`]: a method that a service declares, and the [`RegisteredMethod`] that serves it.
//!
//! Only the function that begins a call is compiled for each method. The rest is data.

use std::any::Any;
use std::error::Error;
use std::panic::RefUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc::{Code, Fingerprint, Shape, Status};

use crate::base::runtime::BoxFuture;
use crate::base::streak::yield_now;
use crate::base::sync::first_of;
use crate::life::guards::Leaving;
use crate::life::resident::Resident;
use crate::link::stream_halves::{End, Incoming, Outgoing};
use crate::message::answer::Answer;
use crate::message::archive::Packed;
use crate::message::layouts::Layouts;
use crate::message::malformed::Malformed;
use crate::message::method::{
    Body, Method, Streaming, call_fingerprint, encode_checked, stream_fingerprint,
};
use crate::message::sealed::Sealed;
use crate::message::width::Check;
use crate::serve::context::{Caller, Context, InboundRequest};
use crate::serve::pace::Pace;
use crate::serve::registry::{About, RegisteredMethod};
use crate::serve::service::{Handler, Service, StreamHandler};
use crate::serve::signature::Signature;
use crate::shared::SharedRef;
use crate::stats::meter::Meter;

/// A service, with its type erased.
pub(crate) type Instance = Arc<dyn Any + Send + Sync>;

/// A function that returns a service that lies inside the given one.
pub(crate) type Inner = Arc<dyn Fn(&Instance) -> Instance + Send + Sync + RefUnwindSafe>;

/// [`RegisteredMethod::begin`] for one method.
type Begin =
    fn(Arc<Offered>, &SharedRef, &Caller, InboundRequest, Bytes, Option<End>) -> BoxFuture<Answer>;

/// The declaration of one method of a service. [`About`] explains the flags.
pub(crate) struct Enrolment {
    pub(crate) name: &'static str,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) layouts: Layouts,
    pub(crate) signature: Signature,
    /// As [`Handler::NEEDS`].
    pub(crate) needs: &'static [&'static str],
    /// Returns `fingerprint` with the hashes of `layouts`.
    full_fingerprint: fn() -> Fingerprint,
    /// The steps from the registered service to the one that handles the method.
    path: Vec<Inner>,
    shape: Shape,
    is_strict: bool,
    is_open_to_guests: bool,
    is_long: bool,
    is_serial: bool,
    is_background: bool,
    is_subscription: bool,
    is_validated: bool,
    begin: Begin,
}

impl Enrolment {
    pub(crate) const fn of<S: Handler<M>, M: Method>() -> Self {
        Self {
            name: M::NAME,
            fingerprint: M::FINGERPRINT,
            layouts: Layouts::in_call::<M>(),
            signature: <S as Handler<M>>::__SIGNATURE,
            needs: <S as Handler<M>>::NEEDS,
            full_fingerprint: call_fingerprint::<M>,
            path: Vec::new(),
            shape: Shape::UNARY,
            is_strict: S::IS_STRICT,
            is_open_to_guests: <S as Service>::IS_OPEN_TO_GUESTS
                || <S as Handler<M>>::IS_OPEN_TO_GUESTS,
            is_long: <S as Handler<M>>::IS_LONG,
            is_serial: <S as Handler<M>>::IS_SERIAL,
            is_background: false,
            is_subscription: false,
            is_validated: M::Request::IS_VALIDATED,
            begin: begin_call::<S, M>,
        }
    }

    pub(crate) const fn of_stream<S: StreamHandler<M>, M: Streaming>() -> Self {
        Self {
            name: M::NAME,
            fingerprint: M::STREAM_FINGERPRINT,
            layouts: Layouts::in_stream::<M>(),
            signature: <S as StreamHandler<M>>::__SIGNATURE,
            needs: <S as StreamHandler<M>>::NEEDS,
            full_fingerprint: stream_fingerprint::<M>,
            path: Vec::new(),
            shape: M::SHAPE,
            is_strict: S::IS_STRICT,
            is_open_to_guests: <S as Service>::IS_OPEN_TO_GUESTS
                || <S as StreamHandler<M>>::IS_OPEN_TO_GUESTS,
            is_long: <S as StreamHandler<M>>::IS_LONG,
            is_serial: false,
            is_background: <S as StreamHandler<M>>::IS_BACKGROUND,
            is_subscription: M::IS_SUBSCRIPTION,
            is_validated: M::Request::IS_VALIDATED,
            begin: begin_stream::<S, M>,
        }
    }

    /// Converts this declaration into one for an outer service, in which `inner` finds its own.
    pub(crate) fn within(mut self, inner: Inner) -> Self {
        self.path.insert(0, inner);
        self
    }

    /// Returns the service that handles the method: `registered`, or one inside it.
    pub(crate) fn handler_in(&self, registered: &Instance) -> Instance {
        self.path.iter().fold(registered.clone(), |outer, inner| inner(&outer))
    }

    /// Binds the method to `service`, which must come from [`Self::handler_in`].
    pub(crate) fn offer(
        &self,
        service_name: &'static str,
        service: Resident<Instance>,
        meter: Arc<Meter>,
    ) -> Arc<dyn RegisteredMethod> {
        let about = About {
            shape: self.shape,
            service: service_name,
            method: self.name,
            fingerprint: (self.full_fingerprint)(),
            is_strict: self.is_strict,
            is_open_to_guests: self.is_open_to_guests,
            meter,
            pace: Pace::new(self.is_long),
            is_serial: self.is_serial,
            is_background: self.is_background,
            is_subscription: self.is_subscription,
            is_validated: self.is_validated,
        };
        Arc::new(Offered { service, about, begin: self.begin })
    }
}

/// A method that is bound to its service.
struct Offered {
    service: Resident<Instance>,
    about: About,
    begin: Begin,
}

impl Offered {
    #[inline]
    fn service<S: 'static>(&self) -> &S {
        self.service.downcast_ref().expect("`Methods<S>` takes only the methods of `S`")
    }
}

impl RegisteredMethod for Offered {
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer> {
        (self.begin)(self, shared, caller, request, body, end)
    }

    fn about(&self) -> &About {
        &self.about
    }
}

/// Returns a future that validates the request, runs the handler and encodes the reply. All
/// three happen in the future, so that a large message need not block its connection's task.
fn begin_call<S: Handler<M>, M: Method>(
    offered: Arc<Offered>,
    shared: &SharedRef,
    caller: &Caller,
    request: InboundRequest,
    body: Bytes,
    _: Option<End>,
) -> BoxFuture<Answer> {
    // Unlike `Box::pin`, this does not build the future on the stack and copy all of it.
    let place = Box::new_uninit();
    let cx = Context::new(shared, caller, request);

    let future = Box::write(place, async move {
        let result = match M::Request::receive(body) {
            Ok(request) => {
                // The mailbox polls a one-way handler once, to learn whether the message is
                // refused. That is now decided. Yield, so that a long handler runs in its own
                // task.
                let needs_own_task = <S as Handler<M>>::IS_LONG && !<S as Handler<M>>::IS_SERIAL;
                if needs_own_task && cx.is_one_way() {
                    yield_now().await;
                }

                let result = S::handle(offered.service(), &cx, request).await;
                handled(M::__check_reply(), result)
            }
            Err(malformed) => Err(not_received(&malformed)),
        };
        cx.answer(result)
    });
    Pin::from(future)
}

fn begin_stream<S: StreamHandler<M>, M: Streaming>(
    offered: Arc<Offered>,
    shared: &SharedRef,
    caller: &Caller,
    request: InboundRequest,
    body: Bytes,
    end: Option<End>,
) -> BoxFuture<Answer> {
    let cx = Context::new(shared, caller, request);
    let handling = Box::pin(async move {
        let Some(end) = end else {
            // The call ended before its stream could be opened.
            return Status::new(Code::Cancelled, "the call is over").into();
        };

        let meter = offered.about.meter.clone();
        let incoming = Incoming::new(end.twin(), meter.clone());
        let outgoing = Outgoing::new(end, meter, false, M::__check_out(), M::CHUNK_LEN_MAX);

        let result = match M::Request::receive(body) {
            Ok(request) => {
                let result = S::handle(offered.service(), &cx, request, incoming, outgoing).await;
                handled(M::__check_reply(), result)
            }
            Err(malformed) => Err(not_received(&malformed)),
        };
        cx.answer(result)
    });
    if M::IS_SUBSCRIPTION { until_announcement(shared, handling) } else { handling }
}

/// Wraps the handler of a subscription, so that it is dropped when its node announces a leave
/// (`docs/protocol.md` §5.17.2).
fn until_announcement(shared: &SharedRef, handling: BoxFuture<Answer>) -> BoxFuture<Answer> {
    let life = shared.node.life.clone();
    let announced = async move {
        Leaving::new(&life, Phase::Announced).await;
        let why = if life.is_closed() { "has shut down" } else { "is leaving" };
        let why = format!("the subscription has ended, because the called node {why}");
        Status::new(Code::Unavailable, why).having_run().into()
    };
    Box::pin(first_of(announced, handling))
}

fn not_received(malformed: &Malformed) -> Status {
    let found = malformed.source().map(ToString::to_string).unwrap_or_default();
    tracing::debug!(target: "chinwag::call", found, "a request is malformed");
    Status::never_ran(Code::SchemaMismatch, malformed.to_string())
}

/// Encodes a handler's reply, or marks its error as "the handler may have run". An error passed on
/// from a nested call may say that no handler ran. The caller would then retry, and this handler
/// would run twice (`docs/protocol.md` §5.5.3).
#[cfg_attr(not(debug_assertions), inline(always))]
fn handled<B: Body>(check: Check<B>, result: Result<B, Status>) -> Result<Packed, Status> {
    match result {
        Ok(reply) => encode_checked(check, &reply).map_err(not_encoded),
        Err(status) => Err(status.having_run()),
    }
}

#[cold]
fn not_encoded(error: impl std::fmt::Display) -> Status {
    Status::new(Code::Internal, format!("reply not encoded: {error}"))
}
