//! [`Target`]: how a call is made, its types forgotten. [`Client`](crate::Client) is the face of
//! it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chinwag_core::endpoint::NoConnection;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{
    Code, Fingerprint, Headers, MethodName, Request, RequestError, Shape, Status,
};
use chinwag_core::time::{Instant, Now};
use tracing::Instrument;

use crate::base::limits::CALL_ATTEMPTS_MAX;
use crate::base::losses::Since;
use crate::call::options::{CallOptions, Timeout};
use crate::call::sending::{RemoteCall, Sending, WhileWaiting};
use crate::call::source::Source;
use crate::link::call::Call;
use crate::link::handle::Link;
use crate::link::local::{InPlace, LocalCall, Waiting};
use crate::link::state::Ended;
use crate::link::state::ports::Port;
use crate::link::stream_halves::End;
use crate::message::answer::{HandlerFuture, depth_here};
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::serve::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::one_way::Parcel;
use crate::serve::registry::{Endpoint, shaped};
use crate::serve::shared::SharedRef;
use crate::stats::counters::Role;
use crate::stats::interceptor::{CallInfo, Entered};
use crate::stats::meter::{Measured, Meter};

/// Whom to call, and how.
pub(crate) struct Target {
    pub(crate) shared: SharedRef,
    pub(crate) peer: NodeId,
    pub(crate) options: CallOptions,
    /// Calls around these: 0 if no handler makes them.
    pub(crate) depth: u8,
    /// Who calls, among the callers of this node: those whose calls wait take turns.
    pub(crate) caller: u64,
    /// Whether its calls can go to other members, and so outlast no failed dial.
    pub(super) is_balanced: bool,
    /// Since when losses of one-way messages are reported to it.
    pub(super) since: Since,
}

/// One request, ready to go.
#[derive(Clone)]
pub(crate) struct OutboundRequest {
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) headers: Headers,
    pub(crate) body: Packed,
    pub(crate) attachments: Attachments,
}

/// The streams that a call opens.
#[derive(Clone, Copy)]
pub(crate) struct Streams<'a> {
    pub(crate) shape: Shape,
    /// Bytes of its largest chunk.
    pub(crate) chunk_len_max: u32,
    /// Where what comes is waited for; `None` for a call without streams.
    pub(crate) port: Option<&'a Arc<Port>>,
}

impl Streams<'_> {
    /// Those of a unary call.
    pub(super) const NONE: Self = Self { shape: Shape::UNARY, chunk_len_max: 0, port: None };
}

impl OutboundRequest {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.attachments.bytes_len()
    }
}

/// The handler of a call of the node to itself, before its first poll.
pub(crate) struct LocalHandler {
    pub(crate) future: HandlerFuture,
    pub(crate) meter: Arc<Meter>,
    /// Whether it needs a task of its own: the caller may run in the task of a connection.
    is_long: bool,
}

/// A call of the node to itself, after the first poll of its handler.
pub(super) enum Local {
    Ended(Ended),
    Waits(Waiting),
}

/// A clone answers for the losses from now on, whatever its original is told.
impl Clone for Target {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            options: self.options.clone(),
            since: self.shared.node.losses.since_now(),
            ..*self
        }
    }
}

impl Target {
    /// For calls of `caller`, a number that the node has given out.
    #[inline]
    pub(crate) fn new(shared: impl Into<SharedRef>, peer: NodeId, caller: u64) -> Self {
        let shared = shared.into();
        let since = shared.node.losses.since_now();
        Self {
            shared,
            peer,
            options: CallOptions::new(),
            depth: 0,
            caller,
            is_balanced: false,
            since,
        }
    }

    /// The same for another member.
    pub(crate) fn at(&self, peer: NodeId) -> Self {
        Self { peer, ..self.clone() }
    }

    /// Makes all calls end at `deadline`, whenever they begin: they are parts of one call.
    pub(crate) fn end_all_at(&mut self, deadline: Option<Instant>) {
        (self.options.timeout, self.options.deadline) = (Timeout::Never, deadline);
    }

    /// The depth of a call made now: within a handler, also if the client was made outside.
    #[inline]
    pub(super) fn depth_now(&self) -> u8 {
        self.depth.max(depth_here())
    }

    /// When a call made now ends.
    #[inline]
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.options.ends_at(now, self.shared.call_timeout)
    }

    #[inline]
    pub(crate) fn meter(&self, request: &OutboundRequest) -> &Arc<Meter> {
        self.shared.meters.of(request.service).of(request.method)
    }

    /// Lets `request` pass the interceptors of outbound calls and opens its span, if there is
    /// anything to pass or somebody wants spans. Returns the deadline that the call then has.
    ///
    /// # Errors
    /// The status of the interceptor that refused. Nothing was sent.
    pub(crate) fn enter(
        &self,
        begun: Instant,
        request: &mut OutboundRequest,
        deadline: Option<Instant>,
        is_one_way: bool,
    ) -> Result<(Option<Entered>, Option<Instant>), Status> {
        if !self.is_watched() {
            return Ok((None, deadline));
        }
        let call = CallInfo {
            role: Role::Outbound,
            service: request.service,
            method: request.method,
            peer: self.peer,
            is_guest: self.shared.node.is_guest,
            is_one_way,
            headers: std::mem::take(&mut request.headers),
            deadline,
        };
        let (entered, passed) = self.shared.outbound.enter(begun, call, self.options.trace)?;
        request.headers = passed.headers;
        Ok((Some(entered), passed.deadline))
    }

    #[inline]
    pub(super) fn is_watched(&self) -> bool {
        self.shared.outbound.is_watched(self.options.trace.as_ref())
    }

    // ---- calls ----

    /// Calls, and counts it.
    #[inline]
    pub(crate) fn send<'a>(&'a self, source: Source<'a>) -> Sending<'a> {
        Sending::new(self, source, None)
    }

    /// The same for a caller that has a say in how long the call waits for room.
    #[inline]
    pub(crate) fn send_with<'a>(
        &'a self,
        request: &'a OutboundRequest,
        waiting: WhileWaiting<'a>,
    ) -> Sending<'a> {
        Sending::new(self, Source::Kept(request), waiting)
    }

    /// Makes the call inside of interceptors and a span.
    pub(super) async fn transfer_watched(
        &self,
        begun: Now,
        deadline: Option<Instant>,
        request: &OutboundRequest,
        waiting: WhileWaiting<'_>,
    ) -> Ended {
        let mut request = request.clone();
        let (entered, deadline) = match self.enter(begun.mono, &mut request, deadline, false) {
            Ok(entered) => entered,
            Err(status) => return self.failed(status),
        };
        let transfer = async {
            match self.shared.node.is_at(self.peer) {
                true => match self.call_locally(begun, &request, deadline) {
                    Local::Ended(ended) => ended,
                    Local::Waits(waiting) => waiting.await,
                },
                false => {
                    // The cast shortens the closure's lifetime to that of the request.
                    let waiting = waiting.map(|waiting| waiting as _);
                    RemoteCall::new(self, begun, Source::Kept(&request), deadline, waiting).await
                }
            }
        };
        let Some(mut entered) = entered else { return transfer.await };
        let span = entered.span().clone();
        let (at, response) = transfer.instrument(span).await;
        entered.finish(response.result.as_ref().map(drop), at);
        (at, response)
    }

    /// Returns the end of a call that fails now, before it has begun.
    #[cold]
    pub(super) fn failed(&self, status: Status) -> Ended {
        (self.shared.node.runtime.now().mono, status.into())
    }

    /// Hands a call to a connection, which sends it when there is room for it. `waker` is that of
    /// the caller, if it waits for the answer at once.
    #[inline(always)]
    pub(crate) fn place(
        &self,
        mut now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        streams: Streams<'_>,
        waker: Option<&Waker>,
    ) -> Result<Call, Status> {
        for _ in 0..CALL_ATTEMPTS_MAX {
            let link = self.link(now)?;
            let begun = link.begin(
                now,
                #[inline(always)]
                || self.wire_request(now, request, deadline, streams),
                streams.port,
                waker,
            );
            match begun {
                Ok(begun) => {
                    let call = Call::new(link, begun);
                    if self.is_balanced && (call.may_wait || streams.port.is_some()) {
                        call.fail_with_dials();
                    }
                    return Ok(call);
                }
                Err(RequestError::GoingAway | RequestError::Closed) => link.retire(),
                Err(error) => return Err(self.refused(Some(&link), request, error)),
            }
            now = self.shared.node.runtime.now();
        }
        Err(self.no_connection())
    }

    #[inline(always)]
    fn wire_request<'a>(
        &self,
        now: Now,
        request: &'a OutboundRequest,
        deadline: Option<Instant>,
        Streams { shape, chunk_len_max, .. }: Streams<'_>,
    ) -> Request<'a> {
        Request {
            service: request.service,
            method: request.method,
            fingerprint: request.fingerprint,
            headers: request.headers.clone(),
            deadline: deadline.map(|deadline| deadline.since(now.mono)),
            body: request.body.to_body(),
            attachments: &request.attachments,
            shape,
            chunk_len_max,
            depth: self.depth_now(),
            caller: self.caller,
        }
    }

    /// The connection to the peer: the one there is, or a new one to where membership says it is.
    #[inline]
    pub(super) fn link(&self, now: Now) -> Result<Arc<Link>, Status> {
        let is_open = !self.shared.node.life.is_closed();
        is_open
            .then(|| self.shared.links.find(self.peer))
            .flatten()
            .map_or_else(|| self.dial(now), Ok)
    }

    #[cold]
    fn dial(&self, now: Now) -> Result<Arc<Link>, Status> {
        if self.shared.node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, self.shared.node.life.why_closed()));
        }
        let members = self.shared.board.members();
        let Some(member) = members.get(self.peer) else {
            return Err(self.not_a_member(members.members().len()));
        };
        let to = Destination::new(member.addr, Some(self.peer));
        if self.shared.node.life.is_draining() && self.shared.links.is_backing_off(now, to) {
            // It no longer hears who is gone: calls that wait for the next dial, one after the
            // other, would hold its leave up.
            let peer = self.peer;
            let why = format!("node {peer} could not be connected to, and this node is leaving");
            return Err(Status::unsent(Code::Unavailable, why));
        }
        self.shared.links.find_or_dial(now, to).map_err(|error| match error {
            NoConnection::Closed => {
                Status::unsent(Code::Unavailable, self.shared.node.life.why_closed())
            }
            NoConnection::TooMany => Status::unsent(Code::Overloaded, error.to_string()),
        })
    }

    // ---- calls of the node to itself ----

    /// No socket, the same handler. One that does not wait is done here; any other one goes on as a
    /// task, whether or not the caller's future is polled (docs/protocol.md §5.12.1).
    #[inline]
    pub(super) fn call_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Local {
        let LocalHandler { mut future, meter, is_long } =
            match self.begin_locally(now, request, deadline, (Shape::UNARY, None)) {
                Ok(handler) => handler,
                Err(status) => return Local::Ended(self.failed(status)),
            };
        let runtime = &*self.shared.node.runtime;
        let mut measured = Measured::begin(&meter, runtime, now.mono);
        // One that waits is polled again as soon as it is a task, and then with that one's waker.
        let polled = match InPlace::enter() {
            Some(_here) if !is_long && runtime.is_here() => {
                let cx = &mut Context::from_waker(Waker::noop());
                self.shared.node.tasks.enter(|| Pin::new(&mut future).poll(cx))
            }
            _ => Poll::Pending,
        };
        if let Poll::Ready(response) = polled {
            let response = response.within(&self.shared.node.rpc);
            meter.sent(response.len());
            let at = runtime.now().mono;
            measured.end(response.error(), at);
            return Local::Ended((at, response));
        }
        let begun = measured.go_on();
        let call = LocalCall::new(&self.shared.node, 0);
        call.go_on(future, meter, deadline, begun);
        Local::Waits(Waiting(call))
    }

    pub(crate) fn begin_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        (shape, end): (Shape, Option<End>),
    ) -> Result<LocalHandler, Status> {
        let (endpoint, Parcel { caller, request, body }) =
            self.arrive_locally(now, request, deadline, shape)?;
        let (meter, is_long) =
            (endpoint.about().meter.clone(), endpoint.about().is_long(body.len()));
        let future = begin::begin(&self.shared, endpoint, &caller, request, body, end);
        Ok(LocalHandler { future, meter, is_long })
    }

    /// Checks a request to this node, and finds its method.
    fn arrive_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        shape: Shape,
    ) -> Result<(Arc<dyn Endpoint>, Parcel), Status> {
        let shared = &self.shared;
        if shared.node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, shared.node.life.why_closed()));
        }
        // In the order of a connection's checks: what is too large is so whatever the deadline.
        self.check_local(request)?;
        if deadline.is_some_and(|at| at <= now.mono) {
            let why = "the deadline had passed when the call was made";
            return Err(Status::unsent(Code::DeadlineExceeded, why));
        }
        let &OutboundRequest { service, method, fingerprint, .. } = request;
        let endpoint =
            shaped(shared.registry.find(MethodName { service, method, fingerprint })?, shape)?;
        endpoint.about().meter.received(request.len());
        let node = &shared.node;
        let (epoch, addr) = (node.epoch(), node.addr());
        let caller = Caller { id: node.id, epoch, addr, is_guest: node.is_guest };
        let stamp = shared.node.clock.tick(now.wall);
        let headers = request.headers.clone();
        let attachments = request.attachments.clone();
        let depth = self.depth_now();
        let inbound = InboundRequest {
            deadline,
            headers,
            attachments,
            stamp,
            is_one_way: false,
            depth,
            trace: None,
        };
        Ok((endpoint, Parcel { caller, request: inbound, body: request.body.to_bytes() }))
    }
}
