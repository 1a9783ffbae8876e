//! Handlers of calls that had to wait: each is a task of its own, which its connection can cancel.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use chinwag_core::rpc::{Code, InboundId, Status};
use chinwag_core::time::Instant;

use crate::base::life::Alive;

use crate::base::sync::Bell;
use crate::link::gate::Entrant;
use crate::link::handle::Link;
use crate::message::answer::{HandlerFuture, Response};
use crate::serve::registry::Endpoint;
use crate::serve::shared::SharedRef;

/// A handler's task as its connection sees it.
#[derive(Default)]
pub(crate) struct Running {
    is_cancelled: AtomicBool,
    bell: Bell,
}

impl Running {
    /// Has the task drop the handler, soon.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::SeqCst);
        self.bell.ring();
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::SeqCst)
    }
}

/// The handler of a call.
pub(super) struct Begun {
    pub(super) future: HandlerFuture,
    pub(super) id: InboundId,
    pub(super) endpoint: Arc<dyn Endpoint>,
    pub(super) at: Instant,
    /// Whether anything of it has run.
    pub(super) is_polled: bool,
    pub(super) entrant: Entrant,
}

/// What the handlers of one connection share. A task counts one reference to it, in place of
/// one to each part.
pub(super) struct Home {
    link: Arc<Link>,
    shared: SharedRef,
    _alive: Alive,
}

impl Home {
    pub(super) fn new(shared: SharedRef, link: Arc<Link>) -> Arc<Self> {
        Arc::new(Self { _alive: Alive::new(&shared.node.life), link, shared })
    }
}

/// Runs a handler to its end, or until it is cancelled, and puts the result on the link.
pub(super) struct HandlerTask {
    begun: Begun,
    has_ended: bool,
    running: Arc<Running>,
    home: Arc<Home>,
}

impl HandlerTask {
    /// `spare` is what an earlier task had. It is used again if that task is gone.
    pub(super) fn spawn(
        home: &Arc<Home>,
        begun: Begun,
        spare: Option<Arc<Running>>,
    ) -> Arc<Running> {
        // Nothing rings the bell of a task that is not cancelled, so it is as good as new.
        let running = spare.filter(|spare| Arc::strong_count(spare) == 1).unwrap_or_default();
        let shared = &home.shared;
        shared.node.begin_handler();
        let task = Self { begun, has_ended: false, running: running.clone(), home: home.clone() };
        shared.node.tasks.spawn_driver(task);
        running
    }

    /// The first poll of the handler, which shows how long the method's handlers take.
    fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<Response> {
        let endpoint = &*self.begun.endpoint;
        if endpoint.about().pace.answers_large() {
            ready!(self.home.link.gate.poll(cx, &mut self.begun.entrant, &self.home.link.bell));
        }
        self.begun.is_polled = true;
        let service = endpoint.about().service;
        if !self.home.shared.registry.has(service) {
            // It was removed meanwhile, so the call is refused like one that came after that.
            let why = format!("the service {service:?} was removed before the call began");
            return Poll::Ready(Status::never_ran(Code::UnknownService, why).into());
        }
        // A call of a short method is here for the length of its request alone, which says nothing
        // of the method.
        if endpoint.about().pace.is_short() {
            return Pin::new(&mut self.begun.future).poll(cx);
        }
        let began = self.home.shared.node.runtime.now().mono;
        let polled = Pin::new(&mut self.begun.future).poll(cx);
        endpoint.about().pace.polled(self.home.shared.node.runtime.now().mono.since(began));
        polled
    }
}

impl Future for HandlerTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.running.is_cancelled() {
            return Poll::Ready(());
        }
        let polled = match self.begun.is_polled {
            true => Pin::new(&mut self.begun.future).poll(cx),
            false => self.poll_first(cx),
        };
        let Poll::Ready(response) = polled else {
            // Only a task that waits has to be woken by a cancellation.
            self.running.bell.begin(cx.waker());
            return if self.running.is_cancelled() { Poll::Ready(()) } else { Poll::Pending };
        };
        let now = self.home.shared.node.runtime.now();
        self.has_ended = true;
        let Begun { id, endpoint, at, .. } = &self.begun;
        let about = endpoint.about();
        let len = response.len();
        about.meter.end_all([(response.error(), len)].into_iter(), now.mono.since(*at));
        about.pace.answered(len);
        self.home.link.respond(now, *id, response);
        Poll::Ready(())
    }
}

/// Done, cancelled, or its runtime is gone.
impl Drop for HandlerTask {
    fn drop(&mut self) {
        self.home.shared.node.end_handler();
        self.home.link.gate.leave(&self.begun.entrant);
        if !self.has_ended {
            let took = self.home.shared.node.runtime.now().mono.since(self.begun.at);
            self.begun.endpoint.about().meter.end(Some(Code::Cancelled), took);
        }
    }
}
