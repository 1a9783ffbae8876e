//! [`Target`]: how a call is made, its types forgotten. [`Client`](crate::Client) is the face of
//! it.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chinwag_core::endpoint::NoConnection;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::rpc::{
    Body, Code, Fingerprint, Headers, MethodName, Request, RequestError, Shape, Status,
};
use chinwag_core::time::{Instant, Now};
use tracing::Instrument;

use crate::base::limits::{CALL_ATTEMPTS_MAX, WORKED_AFTER};
use crate::base::losses::Since;
use crate::call::options::{CallOptions, Timeout};
use crate::link::handle::{Call, Ended, Link};
use crate::link::local::{InPlace, LocalCall, Waiting};
use crate::link::stream_halves::End;
use crate::link::streams::Port;
use crate::message::answer::{HandlerFuture, depth_here};
use crate::serve::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::mailbox::Letter;
use crate::serve::registry::shaped;
use crate::serve::shared::Shared;
use crate::stats::counters::Role;
use crate::stats::interceptor::{CallInfo, Entered};
use crate::stats::meter::{Measured, Meter, ServiceMeters};

/// Whom to call, and how.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) shared: Arc<Shared>,
    pub(crate) peer: NodeId,
    pub(crate) options: CallOptions,
    /// Calls around these: 0 if no handler makes them.
    pub(crate) depth: u8,
    /// Who calls, among the callers of this node: those whose calls wait take turns.
    pub(crate) caller: u64,
    /// Since when it has sent one-way messages.
    pub(super) since: Since,
    /// Of the service that is called; looked up once, by the first call.
    meters: OnceLock<Arc<ServiceMeters>>,
}

/// What a caller does each time that it polls a call which may wait for room, and is not answered.
pub(crate) type WhileWaiting<'a> = Option<&'a mut (dyn FnMut(&Call, &mut Context<'_>) + Send)>;

/// One request, ready to go.
#[derive(Clone)]
pub(crate) struct OutboundRequest {
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
    pub(crate) attachments: Vec<Bytes>,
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
    const NONE: Self = Self { shape: Shape::UNARY, chunk_len_max: 0, port: None };
}

impl OutboundRequest {
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.attachments.iter().map(Bytes::len).sum::<usize>()
    }
}

/// What came back.
pub(crate) struct ReplyParts {
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
    pub(crate) attachments: Vec<Bytes>,
}

/// The handler of a call of the node to itself, before its first poll.
pub(crate) struct LocalHandler {
    pub(crate) future: HandlerFuture,
    pub(crate) meter: Arc<Meter>,
    /// Whether it needs a task of its own: the caller may run in the task of a connection.
    is_long: bool,
}

impl Target {
    /// For calls of `caller`, a number of [`Shared::next_caller`].
    pub(crate) fn new(shared: Arc<Shared>, peer: NodeId, caller: u64) -> Self {
        Self {
            shared,
            peer,
            options: CallOptions::new(),
            depth: 0,
            caller,
            since: Since::default(),
            meters: OnceLock::new(),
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
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        self.options.ends_at(now, self.shared.call_timeout)
    }

    pub(crate) fn meter(&self, request: &OutboundRequest) -> &Arc<Meter> {
        self.meters.get_or_init(|| self.shared.meters.of(request.service)).of(request.method)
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

    fn is_watched(&self) -> bool {
        self.shared.outbound.is_watched(self.options.trace.as_ref())
    }

    // ---- calls ----

    /// Calls, and counts it.
    pub(crate) fn send(
        &self,
        request: OutboundRequest,
    ) -> impl Future<Output = Result<ReplyParts, Status>> {
        self.send_with(request, None)
    }

    /// The same for a caller that has a say in how long the call waits for room.
    pub(crate) async fn send_with(
        &self,
        request: OutboundRequest,
        waiting: WhileWaiting<'_>,
    ) -> Result<ReplyParts, Status> {
        let shared = &*self.shared;
        let begun = shared.node.runtime.now();
        let deadline = self.deadline(begun.mono);
        let meter = self.meter(&request);
        let measured = Measured::begin(meter, &*shared.node.runtime, begun.mono);
        meter.sent(request.len());
        let (at, response) = if self.is_watched() {
            // Boxed, so that calls which nobody watches do not carry the room for it.
            Box::pin(self.transfer_watched(begun, deadline, request, waiting)).await
        } else if shared.node.is_at(self.peer) {
            self.call_locally(begun, &request, deadline).await
        } else {
            self.call_remotely(begun, &request, deadline, waiting).await
        };
        measured.end(response.error(), at);
        meter.received(response.len());
        if response.result.is_err() || shared.node.is_at(self.peer) {
            shared.node.quick_calls.extend().await;
        }
        let (headers, attachments, body) = response.into_parts()?;
        Ok(ReplyParts { headers, body, attachments })
    }

    /// Makes the call inside of interceptors and a span.
    async fn transfer_watched(
        &self,
        begun: Now,
        deadline: Option<Instant>,
        mut request: OutboundRequest,
        waiting: WhileWaiting<'_>,
    ) -> Ended {
        let (entered, deadline) = match self.enter(begun.mono, &mut request, deadline, false) {
            Ok(entered) => entered,
            Err(status) => return self.failed(status),
        };
        let transfer = async {
            match self.shared.node.is_at(self.peer) {
                true => self.call_locally(begun, &request, deadline).await,
                false => self.call_remotely(begun, &request, deadline, waiting).await,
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
    fn failed(&self, status: Status) -> Ended {
        (self.shared.node.runtime.now().mono, status.into())
    }

    /// One call, over as many connections as it takes while it is certain that no handler has seen
    /// it.
    pub(super) async fn call_remotely(
        &self,
        mut now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        mut waiting: WhileWaiting<'_>,
    ) -> Ended {
        let _outstanding = self.shared.board.outstanding(self.peer);
        let mut turned_away = 0;
        loop {
            let place = |cx: &mut Context<'_>| {
                Poll::Ready(self.place(now, request, deadline, Streams::NONE, Some(cx.waker())))
            };
            let mut call = match poll_fn(place).await {
                Ok(call) => call,
                Err(status) => return self.failed(status),
            };
            let answer = |cx: &mut Context<'_>| {
                let polled = Pin::new(&mut call).poll(cx);
                if let Some(waiting) = waiting.as_mut().filter(|_| call.may_wait)
                    && polled.is_pending()
                {
                    waiting(&call, cx);
                }
                polled
            };
            let (at, response) = poll_fn(answer).await;
            // Whether another connection would take a call that has certainly not run.
            let is_turned_away = |status: &Status| match status.code {
                // The peer refused it because this connection is going away.
                Code::Unavailable => !status.may_have_run() && call.is_leaving(),
                // It waited for a run that is over, and another one is there.
                Code::PeerGone => {
                    status.never_sent() && self.shared.board.members().get(self.peer).is_some()
                }
                _ => false,
            };
            match &response.result {
                Err(status) if turned_away < CALL_ATTEMPTS_MAX && is_turned_away(status) => {
                    // One that has waited for room on a connection that worked is in no loop.
                    let has_waited = status.never_sent()
                        && call.link().peer().is_some()
                        && now.mono + WORKED_AFTER <= at;
                    turned_away += usize::from(!has_waited);
                }
                // The call was made before the peer's hello, which says what it takes.
                Err(status) if status.code == Code::TooLarge && status.never_sent() => {
                    return (at, self.too_large(call.link(), request).into());
                }
                _ => return (at, response),
            }
            now = self.shared.node.runtime.now();
        }
    }

    /// Hands a call to a connection, which sends it when there is room for it. `waker` is that of
    /// the caller, if it waits for the answer at once.
    pub(crate) fn place(
        &self,
        mut now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        Streams { shape, chunk_len_max, port }: Streams<'_>,
        waker: Option<&Waker>,
    ) -> Result<Call, Status> {
        for _ in 0..CALL_ATTEMPTS_MAX {
            let link = self.link(now)?;
            let wire =
                Request { shape, chunk_len_max, ..self.wire_request(now, request, deadline) };
            match link.begin(now, wire, port, waker) {
                Ok(begun) => return Ok(Call::new(link, begun)),
                Err(RequestError::GoingAway | RequestError::Closed) => link.retire(),
                Err(error) => return Err(self.refused(Some(&link), request, error)),
            }
            now = self.shared.node.runtime.now();
        }
        Err(self.no_connection())
    }

    pub(super) fn wire_request<'a>(
        &self,
        now: Now,
        request: &'a OutboundRequest,
        deadline: Option<Instant>,
    ) -> Request<'a> {
        Request {
            service: request.service,
            method: request.method,
            fingerprint: request.fingerprint,
            headers: request.headers.clone(),
            deadline: deadline.map(|deadline| deadline.since(now.mono)),
            // A short one is copied anyway.
            body: match request.body.len() {
                0..=COPY_LEN_MAX => Body::Borrowed(&request.body),
                _ => Body::Owned(request.body.clone()),
            },
            attachments: &request.attachments,
            shape: Shape::UNARY,
            chunk_len_max: 0,
            depth: self.depth_now(),
            caller: self.caller,
        }
    }

    /// The connection to the peer: the one there is, or a new one to where membership says it is.
    pub(super) fn link(&self, now: Now) -> Result<Arc<Link>, Status> {
        if self.shared.node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, self.shared.node.life.why_closed()));
        }
        if let Some(link) = self.shared.links.find(self.peer) {
            return Ok(link);
        }
        let members = self.shared.board.members();
        let Some(member) = members.get(self.peer) else {
            return Err(self.not_a_member(members.members().len()));
        };
        let to = Destination::new(member.addr, Some(self.peer));
        if self.shared.node.life.is_leaving() && self.shared.links.is_backing_off(now, to) {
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
    async fn call_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Ended {
        let LocalHandler { mut future, meter, is_long } =
            match self.begin_locally(now, request, deadline, (Shape::UNARY, None)) {
                Ok(handler) => handler,
                Err(status) => return self.failed(status),
            };
        let runtime = &*self.shared.node.runtime;
        let measured = Measured::begin(&meter, runtime, now.mono);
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
            return (at, response);
        }
        let begun = measured.go_on();
        let call = LocalCall::new(&self.shared.node, 0);
        call.go_on(future, meter, deadline, begun);
        Waiting(call).await
    }

    pub(crate) fn begin_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        (shape, end): (Shape, Option<End>),
    ) -> Result<LocalHandler, Status> {
        let Letter { endpoint, caller, request, body } =
            self.arrive_locally(now, request, deadline, shape)?;
        let (meter, is_long) =
            (endpoint.about().meter.clone(), endpoint.about().is_long(body.len()));
        let future = begin::begin(&self.shared, endpoint, caller, request, body, end);
        Ok(LocalHandler { future, meter, is_long })
    }

    /// Checks a request to this node, and finds its method.
    pub(super) fn arrive_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        shape: Shape,
    ) -> Result<Letter, Status> {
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
        Ok(Letter { endpoint, caller, request: inbound, body: request.body.clone() })
    }
}
