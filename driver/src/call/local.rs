//! The methods of [`Target`] for a node's calls to itself, which use no socket.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc::{Code, MethodName, Shape, Status};
use chinwag_core::time::{Instant, Now};

use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::link::local::{Awaited, LocalCall, LocalHandler, Waiting, enter_in_place};
use crate::link::state::Ended;
use crate::link::stream_halves::End;
use crate::serve::begin;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::one_way::starter::ReceivedRequest;
use crate::serve::registry::{About, RegisteredMethod, shaped};
use crate::stats::meter::Measured;

/// The state of a call from this node to itself once it has started: already ended, or waiting for
/// its handler's task.
pub(super) enum Local {
    Ended(Ended),
    Waits(Waiting),
}

impl Target {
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
        let polled = match enter_in_place() {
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
        let proof = shared.node.proof();
        let found = shared.registry.find(name, proof).and_then(|method| shaped(method, shape));
        let registered = found
            .inspect_err(|status| shared.registry.count_refused_calls(name, status.code, 1))?;
        registered.about().meter.received(request.len());

        let node = &shared.node;
        let epoch = node.epoch();
        let addr = node.addr();
        let caller = Caller { id: node.id, epoch, addr, is_guest: node.is_guest, proof };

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
