//! [`Tasks`]: a connection's pool of tasks for call handlers. Each task runs one handler at a time.
//!
//! A task is reused after its handler ends, because a spawn costs a quarter of a call. A handler's
//! first poll, in the connection's task, uses the waker of an idle task. If the handler is pending,
//! it is handed to that task, which need not wake until the handler can continue.

use std::future::Future;
use std::mem::{swap, take};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use chinwag_core::rpc::{Code, InboundId, Status};
use chinwag_core::time::Instant;

use crate::base::limits::{IDLE_TASKS_INTERVAL, IDLE_TASKS_MAX};
use crate::base::sync::lock;
use crate::life::lifecycle::Alive;
use crate::link::backlog_gate::Entrant;
use crate::link::handle::Link;
use crate::message::answer::{Answer, HandlerFuture};
use crate::serve::registry::RegisteredMethod;
use crate::shared::SharedRef;

/// One connection's pool of reusable tasks, which run the handlers that do not finish inline.
pub(super) struct Tasks {
    home: Arc<Home>,
    /// Idle tasks that were taken from the [`Home`]. The last one is used next.
    spares: Vec<Idle>,
    /// For each inbound call slot, the latest call that needed a task, and that task. Used for
    /// cancellation. The call may have ended.
    running: Vec<Option<(InboundId, Arc<Seat>)>>,
    /// The next time at which all idle tasks are stopped.
    dismiss_at: Instant,
}

/// The handler future of an inbound call, with the data that a task needs to run it and answer.
pub(super) struct Begun {
    pub(super) future: HandlerFuture,
    pub(super) id: InboundId,
    pub(super) registered: Arc<dyn RegisteredMethod>,
    pub(super) at: Instant,
    /// Whether the future has been polled already. That poll must have used [`Tasks::waker`].
    pub(super) is_polled: bool,
    pub(super) entrant: Entrant,
}

/// The state that all tasks of one connection share.
struct Home {
    link: Arc<Link>,
    shared: SharedRef,
    /// Tasks that have become idle; `None` once the connection has ended.
    idle: Mutex<Option<Vec<Idle>>>,
    /// Whether `idle` is non-empty. Written under that lock, and read without it.
    has_idle: AtomicBool,
    _alive: Alive,
}

/// A pooled task that has no handler to run, with the waker from its last poll.
struct Idle {
    seat: Arc<Seat>,
    waker: Waker,
}

/// The slot through which a connection gives handlers to one pooled task, or stops it. Wakers and
/// handlers are user code, so under the lock they are only moved, never run or dropped.
struct Seat(Mutex<SeatState>);

struct SeatState {
    /// The id of the latest call given to the task.
    call: InboundId,
    /// The handler given to the task, until the task takes it.
    begun: Option<Begun>,
    /// Whether the task was polled while idle. That wake-up may have been meant for its next
    /// handler, so the task must be woken again when it gets one.
    was_woken: bool,
    /// Whether the task has ended or must end. It then accepts no further handler.
    is_ended: bool,
    waker: Option<Waker>,
}

impl Tasks {
    pub(super) fn new(shared: SharedRef, link: Arc<Link>) -> Self {
        let home = Arc::new(Home {
            _alive: Alive::new(&shared.node.life),
            link,
            shared,
            idle: Mutex::new(Some(Vec::new())),
            has_idle: AtomicBool::new(false),
        });
        Self { home, spares: Vec::new(), running: Vec::new(), dismiss_at: Instant::ZERO }
    }

    /// Returns the waker of the idle task that will get the next handler. If none is idle, returns
    /// a no-op waker: a new task polls its handler at once anyway.
    #[inline]
    pub(super) fn waker(&mut self) -> &Waker {
        if self.spares.is_empty() && self.home.has_idle.load(Relaxed) {
            self.take_idle();
        }
        self.spares.last().map_or(Waker::noop(), |idle| &idle.waker)
    }

    fn take_idle(&mut self) {
        if let Some(idle) = &mut *lock(&self.home.idle) {
            swap(idle, &mut self.spares);
            self.home.has_idle.store(false, Relaxed);
        }
    }

    /// Gives a handler to an idle task, or to a new one.
    #[inline(always)]
    pub(super) fn start(&mut self, begun: Begun) {
        let id = begun.id;
        if !begun.is_polled {
            // This refills `spares`. For a handler that was polled, it has happened already.
            self.waker();
        }
        let is_background = begun.registered.about().is_background;
        self.home.shared.node.begin_handler(is_background, self.home.link.proof());

        let seat = match self.spares.pop() {
            Some(idle) => idle.give(begun).unwrap_or_else(|begun| self.spawn(begun)),
            None => self.spawn(begun),
        };

        if self.running.len() <= id.slot() {
            self.running.resize_with(id.slot() + 1, || None);
        }
        self.running[id.slot()] = Some((id, seat));
    }

    #[inline(never)]
    fn spawn(&self, begun: Begun) -> Arc<Seat> {
        let state = SeatState {
            call: begun.id,
            begun: None,
            was_woken: false,
            is_ended: false,
            waker: None,
        };
        let seat = Arc::new(Seat(Mutex::new(state)));
        let task = HandlerTask { begun: Some(begun), seat: seat.clone(), home: self.home.clone() };
        self.home.shared.node.tasks.spawn_driver(task);
        seat
    }

    /// Tells the task that runs the handler of the cancelled call `id` to drop it and end. Does
    /// nothing if no task has that call.
    pub(super) fn cancel(&mut self, id: InboundId) {
        let slot = self.running.get_mut(id.slot());
        if let Some((_, seat)) = slot.and_then(|slot| slot.take_if(|(call, _)| *call == id)) {
            seat.end_if(|state| state.call == id);
        }
    }

    /// Stops all idle tasks, at most once per `IDLE_TASKS_INTERVAL`, to free the memory left by a
    /// burst of calls.
    #[inline]
    pub(super) fn trim(&mut self, now: Instant) {
        if now >= self.dismiss_at {
            self.dismiss_at = now + IDLE_TASKS_INTERVAL;
            dismiss(take(&mut self.spares));
            self.take_idle();
            dismiss(take(&mut self.spares));
        }
    }

    /// Stops all tasks and their handlers, because the connection has closed.
    pub(super) fn finish(&mut self) {
        self.running.drain(..).flatten().for_each(|(_, seat)| seat.end_if(|_| true));
        dismiss(take(&mut self.spares));
        let idle = lock(&self.home.idle).take();
        dismiss(idle.unwrap_or_default());
    }
}

fn dismiss(tasks: Vec<Idle>) {
    tasks.into_iter().for_each(|idle| idle.seat.end_if(|_| true));
}

impl Idle {
    /// Gives a handler to this idle task, and wakes the task if it must poll. Returns the handler
    /// as the error if the task has ended.
    #[inline(always)]
    fn give(self, begun: Begun) -> Result<Arc<Seat>, Begun> {
        let needs_poll = {
            let mut state = lock(&self.seat.0);
            if state.is_ended {
                return Err(begun);
            }
            let needs_poll = take(&mut state.was_woken) || !begun.is_polled;
            state.call = begun.id;
            state.begun = Some(begun);
            needs_poll
        };
        if needs_poll {
            self.waker.wake();
        }
        Ok(self.seat)
    }
}

impl Seat {
    fn end_if(&self, is_meant: impl FnOnce(&SeatState) -> bool) {
        let waker = {
            let mut state = lock(&self.0);
            if !is_meant(&state) {
                return;
            }
            state.is_ended = true;
            state.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Home {
    /// Adds an idle task to the pool. Returns `false` if the pool is full or the connection has
    /// closed.
    fn keep(&self, task: Idle) -> bool {
        let mut idle = lock(&self.idle);
        let Some(tasks) = idle.as_mut().filter(|tasks| tasks.len() < IDLE_TASKS_MAX) else {
            return false;
        };
        tasks.push(task);
        self.has_idle.store(true, Relaxed);
        true
    }

    /// Polls a handler for the first time, and times the poll to learn whether its method may run
    /// inline. A method with large answers first waits while the link has a backlog of answers. The
    /// call is refused if its service has been removed.
    #[inline(never)]
    fn poll_first(&self, cx: &mut Context<'_>, begun: &mut Begun) -> Poll<Answer> {
        let about = begun.registered.about();
        if about.pace.answers_large() {
            let gate = self.link.gates.of(begun.id.priority());
            ready!(gate.poll(cx, &mut begun.entrant, &self.link.task_waker));
        }
        begun.is_polled = true;

        let service = about.service;
        if !self.shared.registry.has(service) {
            // The service was removed meanwhile, so refuse the call like one that arrives now.
            let why = format!("the service {service:?} was removed before the call began");
            return Poll::Ready(Status::never_ran(Code::UnknownService, why).into());
        }

        // A method that is known to be fast got a task for a reason specific to this call, such as
        // a large request. Timing this poll would say nothing about the method. One that is
        // declared `long` never runs inline, whatever its times.
        if about.pace.is_long || about.pace.is_short() {
            return Pin::new(&mut begun.future).poll(cx);
        }

        let began = self.shared.node.runtime.now().mono;
        let polled = Pin::new(&mut begun.future).poll(cx);
        about.pace.polled(self.shared.node.runtime.now().mono.since(began));
        polled
    }

    /// Removes a finished or cancelled handler from the node's handler count, and from the link's
    /// queue of handlers that wait to start.
    #[inline]
    fn release(&self, begun: &Begun) {
        self.shared.node.end_handler(begun.registered.about().is_background, self.link.proof());
        self.link.gates.of(begun.id.priority()).leave(&begun.entrant);
    }
}

/// A pooled task that runs call handlers one at a time, and queues their answers on the link. It
/// ends if its call is cancelled or the pool no longer needs it.
struct HandlerTask {
    begun: Option<Begun>,
    seat: Arc<Seat>,
    home: Arc<Home>,
}

impl HandlerTask {
    /// Takes the next handler from the shared slot if the task has none, and stores `waker` there.
    /// Returns whether the task must end.
    #[inline]
    fn look(&mut self, waker: &Waker) -> bool {
        {
            let mut state = lock(&self.seat.0);
            let is_known = state.waker.as_ref().is_some_and(|known| known.will_wake(waker));
            if self.begun.is_none() {
                self.begun = state.begun.take();
                state.was_woken = self.begun.is_none();
                // The pool holds an older waker, which may no longer work, so end this idle task.
                state.is_ended |= state.was_woken && !is_known;
            }
            if is_known || state.is_ended {
                return state.is_ended;
            }
        }
        let mut waker = Some(waker.clone());
        let mut state = lock(&self.seat.0);
        swap(&mut state.waker, &mut waker);
        state.is_ended
    }
}

impl Future for HandlerTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.look(cx.waker()) {
            return Poll::Ready(());
        }

        let Self { begun: current, seat, home } = &mut *self;
        // An idle task waits until the pool gives it a handler.
        let Some(begun) = current else { return Poll::Pending };
        let response = ready!(match begun.is_polled {
            true => Pin::new(&mut begun.future).poll(cx),
            false => home.poll_first(cx, begun),
        });

        let now = home.shared.node.runtime.now();
        let id = begun.id;
        let about = begun.registered.about();
        let len = response.len();
        about.meter.answered(1, len, now.mono.since(begun.at));
        response.error().into_iter().for_each(|code| about.meter.failed(code));
        about.pace.answered(len);

        home.release(begun);
        // The finished handler is dropped at the end of this poll, after its answer is queued.
        let _ended = current.take();

        // Rejoin the pool before answering, because the answer may trigger the next call.
        let is_kept = home.keep(Idle { seat: seat.clone(), waker: cx.waker().clone() });
        home.link.respond(now, id, &response);
        home.link.task_waker.wake_after_unlock();
        if is_kept { Poll::Pending } else { Poll::Ready(()) }
    }
}

/// Counts any unfinished handler as cancelled, and frees its capacity. The task is dropped when the
/// pool stops it, its call is cancelled, or the runtime shuts down.
impl Drop for HandlerTask {
    fn drop(&mut self) {
        let (given, _waker) = {
            let mut state = lock(&self.seat.0);
            state.is_ended = true;
            (state.begun.take(), state.waker.take())
        };
        for begun in self.begun.iter().chain(&given) {
            self.home.release(begun);
            let took = self.home.shared.node.runtime.now().mono.since(begun.at);
            begun.registered.about().meter.end(Some(Code::Cancelled), took);
        }
    }
}
