//! [`Target`]: the untyped code that makes a call. [`Client`](crate::Client) is its typed, public
//! wrapper.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chinwag_core::drain::Phase;
use chinwag_core::endpoint::NoConnection;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{
    Code, Fingerprint, Headers, MethodName, Request, RequestError, Shape, Sharing, Status,
};
use chinwag_core::time::{Instant, Now};
use tracing::{Instrument, Span};

use crate::base::limits::CALL_ATTEMPTS_MAX;
use crate::call::options::{CallClass, CallOptions, Timeout};
use crate::call::sending::{RemoteCall, Sending, WhileWaiting};
use crate::call::source::Source;
use crate::life::losses::Since;
use crate::link::call::Call;
use crate::link::handle::Link;
use crate::link::local::{Awaited, InPlace, LocalCall, LocalHandler, Waiting};
use crate::link::state::Ended;
use crate::link::state::ports::Port;
use crate::link::stream_halves::End;
use crate::message::answer::depth_here;
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::serve::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::one_way::starter::ReceivedRequest;
use crate::serve::registry::{About, RegisteredMethod, shaped};
use crate::serve::shared::SharedRef;
use crate::stats::counters::Role;
use crate::stats::interceptor::{CallInfo, Entered};
use crate::stats::meter::{Measured, Meter};
use crate::stats::trace::{self, Parent};

/// The nesting depth that urgent calls declare. A call of at least this depth may use the whole
/// capacity of its connection (`docs/protocol.md` §5.12.2).
const URGENT_DEPTH: u8 = 7;

/// The untyped part of a client: the peer to call, and the options for its calls.
pub(crate) struct Target {
    pub(crate) shared: SharedRef,
    pub(crate) peer: NodeId,
    pub(crate) options: CallOptions,
    /// The number of handlers that this client's calls are nested in. It is 0 for a client that was
    /// not created from a handler's context.
    pub(crate) depth: u8,
    /// The number that identifies this caller within the node. When calls wait for a peer's
    /// capacity, their callers are served in rotation.
    pub(crate) caller: u64,
    /// Whether the calls can be retried on other members. If so, a waiting call fails as soon as a
    /// dial fails.
    pub(super) is_balanced: bool,
    /// The node's count of lost one-way messages when this client was created, cloned or last
    /// flushed. The next flush reports later losses.
    pub(super) since: Since,
}

/// An encoded request, with its method's name, its headers and its attachments.
#[derive(Clone)]
pub(crate) struct OutboundRequest {
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) headers: Headers,
    pub(crate) body: Packed,
    pub(crate) attachments: Attachments,
    /// As [`Service::IS_ISOLATED`](crate::Service::IS_ISOLATED).
    pub(crate) is_isolated: bool,
}

/// The streaming parameters of a call that is being opened.
#[derive(Clone, Copy)]
pub(crate) struct Streams<'a> {
    pub(crate) shape: Shape,
    /// The size of the largest chunk of the call, in bytes.
    pub(crate) chunk_len_max: u32,
    /// The object through which the connection wakes the caller on stream events, such as incoming
    /// chunks. `None` for a call without streams.
    pub(crate) port: Option<&'a Arc<Port>>,
}

impl Streams<'_> {
    /// The parameters of a unary call, which has no streams.
    pub(super) const NONE: Self = Self { shape: Shape::UNARY, chunk_len_max: 0, port: None };
}

impl OutboundRequest {
    /// Copies the parts that would keep a much larger buffer alive in a queue. Call it for a
    /// request that can stay queued after its sender has gone on (`docs/protocol.md` §5.12.4).
    pub(super) fn prepare_for_queue(&mut self, shared: &SharedRef) {
        let buffers = &shared.node.received_buffers;
        self.body.prepare_for_queue(buffers);
        buffers.prepare_for_queue(&mut self.attachments);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.attachments.bytes_len()
    }
}

/// The state of a call from this node to itself once it has started: already ended, or waiting for
/// its handler's task.
pub(super) enum Local {
    Ended(Ended),
    Waits(Waiting),
}

/// A clone tracks lost one-way messages on its own, starting now. A flush of the original does not
/// affect the clone.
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
    /// Creates a target for calls to `peer`, with default options. `caller` is a number from the
    /// node that identifies the client when waiting callers are served in rotation.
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

    /// Returns a clone that calls `peer` instead.
    pub(crate) fn at(&self, peer: NodeId) -> Self {
        Self { peer, ..self.clone() }
    }

    /// Returns a clone whose calls do not yield. It is for the calls that chinwag itself makes on
    /// behalf of a client (`docs/protocol.md` §5.16.1).
    pub(super) fn in_foreground(&self) -> Self {
        let mut target = self.clone();
        if target.options.class == CallClass::Background {
            target.options.class = CallClass::Normal;
        }
        target
    }

    /// Replaces the timeout and deadline with the fixed `deadline`, so that the attempts or fan-out
    /// calls of one operation share it, whenever each begins.
    pub(crate) fn end_all_at(&mut self, deadline: Option<Instant>) {
        self.options.timeout = Timeout::Never;
        self.options.deadline = deadline;
    }

    /// Returns the number of handlers that a call made now is nested in. The running handler counts
    /// even if the client was created outside it.
    #[inline]
    pub(super) fn depth_now(&self) -> u8 {
        self.depth.max(depth_here())
    }

    /// Returns the depth that a call made now declares to its peer.
    #[inline]
    fn declared_depth(&self) -> u8 {
        match self.options.class {
            CallClass::Urgent => self.depth_now().max(URGENT_DEPTH),
            CallClass::Normal | CallClass::Background => self.depth_now(),
        }
    }

    /// Returns the deadline of a call that begins at `now`, or `None` if it has no time limit.
    #[inline]
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.options.ends_at(now, self.shared.call_timeout)
    }

    #[inline]
    pub(crate) fn meter(&self, request: &OutboundRequest) -> &Arc<Meter> {
        self.shared.meters.of(request.service).of(request.method)
    }

    /// Runs the outbound interceptors on `request` and opens the call's tracing span. Returns the
    /// guard that reports the call's end to them, and the deadline, which interceptors may have
    /// changed. The guard is `None` if there are no interceptors and no tracing.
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
        let parent = self.options.trace.as_deref();
        let (entered, passed) =
            self.shared.outbound.enter(begun, call, parent.map(Parent::context))?;
        request.headers = passed.headers;

        // The trace travels in headers, which must stay within the peer's limit.
        if let Some(context) = passed.trace {
            let len_max = self.headers_len_max();
            trace::forward(context, &mut request.headers, len_max);
            if let Some(parent) = parent {
                parent.forward_state(&mut request.headers, len_max);
            }
        }
        Ok((Some(entered), passed.deadline))
    }

    /// Returns the peer's limit on the bytes of headers, or this node's until the peer's is known.
    fn headers_len_max(&self) -> usize {
        let link = self.shared.links.find(self.peer);
        let hello = link.as_deref().and_then(Link::peer);
        hello.map_or(self.shared.node.rpc.headers_len_max, |peer| peer.headers_len_max) as usize
    }

    #[inline]
    pub(super) fn is_watched(&self) -> bool {
        self.shared.outbound.is_watched(self.options.trace.as_deref())
    }

    // ---- calls ----

    /// Returns the future that makes a unary call with the request in `source`, and records it in
    /// the method's statistics.
    #[inline]
    pub(crate) fn send<'a>(&'a self, source: Source<'a>) -> Sending<'a> {
        Sending::new(self, source, None)
    }

    /// Returns a future like `send`, which also runs the callback `waiting` on each poll while the
    /// call may be waiting for the peer's capacity. The callback can withdraw or detach the call.
    #[inline]
    pub(crate) fn send_with<'a>(
        &'a self,
        request: &'a OutboundRequest,
        waiting: WhileWaiting<'a>,
    ) -> Sending<'a> {
        Sending::new(self, Source::Kept(request), waiting)
    }

    /// Makes a unary call, local or remote, through the outbound interceptors and inside a tracing
    /// span. Returns its end time and response.
    pub(super) async fn transfer_watched(
        &self,
        begun: Now,
        deadline: Option<Instant>,
        request: &OutboundRequest,
        mut waiting: WhileWaiting<'_>,
    ) -> Ended {
        // The interceptors may change the headers, so they get a copy of the request.
        let mut request = request.clone();
        let (entered, deadline) = match self.enter(begun.mono, &mut request, deadline, false) {
            Ok(entered) => entered,
            Err(status) => return self.failed(status),
        };

        let transfer = async {
            if self.shared.node.is_at(self.peer) {
                return match self.call_locally(begun, &request, deadline) {
                    Local::Ended(ended) => ended,
                    Local::Waits(waiting) => waiting.await,
                };
            }

            let mut now = begun;
            loop {
                // The cast shortens the closure's lifetime to that of the request.
                let waiting = waiting.as_deref_mut().map(|waiting| waiting as _);
                let ended =
                    RemoteCall::new(self, now, Source::Kept(&request), deadline, waiting).await;

                let (_, response) = &ended;
                let failure = response.result.as_ref().err();
                let is_too_large = failure
                    .is_some_and(|status| status.code == Code::TooLarge && status.never_sent());
                // The trace may have been added before the peer's hello announced a lower limit for
                // headers. The call is then repeated without the trace.
                match entered.as_ref().map(Entered::headers) {
                    Some(untraced) if is_too_large && *untraced != request.headers => {
                        request.headers = untraced.clone();
                        now = self.shared.node.runtime.now();
                    }
                    _ => return ended,
                }
            }
        };

        let span = entered.as_ref().map_or_else(Span::none, |entered| entered.span().clone());
        let (at, response) = transfer.instrument(span).await;
        if let Some(mut entered) = entered {
            entered.finish(response.result.as_ref().map(drop), at);
        }
        (at, response)
    }

    /// Returns the current time and `status` as the result of a call that failed before it was
    /// sent.
    #[cold]
    pub(super) fn failed(&self, status: Status) -> Ended {
        (self.shared.node.runtime.now().mono, status.into())
    }

    /// Queues a call on the connection to the peer, which sends it once the peer has capacity, and
    /// returns the call's handle. Dials if necessary, and tries another connection if one is
    /// closing. `waker` is the caller's waker, if the caller awaits the reply at once.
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
                |machine| machine.request(now, self.wire_request(now, request, deadline, streams)),
                streams.port,
                waker,
            );

            match begun {
                Ok(begun) => {
                    let call = Call::new(link, begun);
                    // A balanced call has other members to try, so it does not wait for a redial
                    // (docs/protocol.md §5.9.8).
                    if self.is_balanced && (call.may_wait || streams.port.is_some()) {
                        call.fail_with_dials();
                    }
                    return Ok(call);
                }
                // Once the link is retired, the next round finds or dials another one.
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
            depth: self.declared_depth(),
            caller: self.caller,
            sharing: Sharing {
                priority: self.options.class.priority(),
                is_isolated: request.is_isolated,
            },
        }
    }

    /// Returns the existing connection to the peer, or dials the peer's address from the member
    /// list. Fails if this node is closed or cannot start a dial.
    #[inline]
    pub(super) fn link(&self, now: Now) -> Result<Arc<Link>, Status> {
        if !self.shared.node.life.is_closed()
            && let Some(link) = self.shared.links.find(self.peer)
        {
            return Ok(link);
        }
        self.dial(now)
    }

    #[cold]
    fn dial(&self, now: Now) -> Result<Arc<Link>, Status> {
        if self.shared.node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, self.shared.node.life.why_closed()));
        }

        let members = self.shared.view.members();
        let is_gone = || members.gone().iter().any(|gone| gone.member.id == self.peer);
        let to = match members.get(self.peer) {
            Some(member) => Some(Destination::new(member.addr, Some(self.peer))),
            // A handler may call back a peer that has left (docs/protocol.md §5.9.5).
            None if self.depth_now() > 0 && is_gone() => self.shared.links.caller(self.peer),
            None => None,
        };
        let Some(to) = to else {
            self.dial_if_presumed_dead(now, &members);
            return Err(self.not_a_member(members.members().len()));
        };

        if self.shared.node.life.is_view_stale() && self.shared.links.is_backing_off(now, to) {
            // Fail at once. This leaving node does not learn which members are gone, and its leave
            // would be delayed if one call after another waited for the next dial.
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

    /// Starts a unary call from this node to itself, without a socket. A short handler is polled
    /// inline if possible, and its result is returned if it is ready. Otherwise the handler runs as
    /// a task, whether or not the caller's future is polled (docs/protocol.md §5.12.1).
    #[inline]
    pub(super) fn call_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Local {
        let mut handler = match self.begin_locally(now, request, deadline, (Shape::UNARY, None)) {
            Ok(handler) => handler,
            Err(status) => return Local::Ended(self.failed(status)),
        };
        let runtime = &*self.shared.node.runtime;
        let meter = &handler.meter;
        let mut measured = Measured::begin(meter, runtime, now.mono);

        // The no-op waker is safe: a pending handler becomes a task, which polls it again at once
        // with a real waker.
        let polled = match InPlace::enter() {
            Some(_here) if !handler.is_long && runtime.is_here() => {
                let cx = &mut Context::from_waker(Waker::noop());
                self.shared.node.tasks.enter(|| Pin::new(&mut handler.future).poll(cx))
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

        // The handler is pending, or was not polled here, so it continues in a task of its own.
        let begun = measured.go_on();
        let call = LocalCall::new(&self.shared.node, 0);
        call.go_on(handler, deadline, begun);
        Local::Waits(Waiting(call))
    }

    pub(crate) fn begin_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        (shape, end): (Shape, Option<End>),
    ) -> Result<LocalHandler, Status> {
        let (registered, ReceivedRequest { caller, request, body, charge }) =
            self.arrive_locally(now, request, deadline, shape)?;
        let meter = registered.about().meter.clone();
        let is_long = registered.about().is_long(body.len());
        let awaited = self.awaited(registered.about(), shape, deadline);
        let future = begin::begin(&self.shared, registered, &caller, request, body, end, charge);
        Ok(LocalHandler { future, meter, is_long, awaited })
    }

    /// Returns how a leave waits for a new call to this node (docs/protocol.md §5.9.5).
    #[inline]
    fn awaited(&self, method: &About, shape: Shape, deadline: Option<Instant>) -> Awaited {
        if self.shared.node.life.leave.has_reached(Phase::Announced) {
            // The node still takes its own calls, so a loop of them never stops.
            Awaited::No
        } else if !shape.is_streaming() {
            Awaited::AsCall
        } else if deadline.is_some() && !method.is_background {
            Awaited::AsStream
        } else {
            // The stream may never end, or is meant to outlast the handlers.
            Awaited::No
        }
    }

    /// Checks a request from this node to itself as a receiver would. Returns the registered method
    /// and the inbound request for its handler.
    fn arrive_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        shape: Shape,
    ) -> Result<(Arc<dyn RegisteredMethod>, ReceivedRequest), Status> {
        let shared = &self.shared;
        if shared.node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, shared.node.life.why_closed()));
        }
        // Check the size before the deadline, as a connection does, so that both report the same
        // error.
        self.check_local(request)?;
        if deadline.is_some_and(|at| at <= now.mono) {
            let why = "the deadline had passed when the call was made";
            return Err(Status::unsent(Code::DeadlineExceeded, why));
        }

        let &OutboundRequest { service, method, fingerprint, .. } = request;
        let name = MethodName { service, method, fingerprint };
        let found = shared.registry.find(name).and_then(|method| shaped(method, shape));
        let registered =
            found.inspect_err(|status| shared.registry.count_refused_call(name, status.code))?;
        registered.about().meter.received(request.len());

        let node = &shared.node;
        let epoch = node.epoch();
        let addr = node.addr();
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
            priority: self.options.class.priority(),
            trace: None,
        };
        let body = request.body.to_bytes();
        Ok((registered, ReceivedRequest { caller, request: inbound, body, charge: None }))
    }
}
