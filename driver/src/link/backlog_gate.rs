//! [`BacklogGate`]: delays the start of handlers while too many answers are queued for the socket
//! (`docs/protocol.md` §5.12.7).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Waker};

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::rpc::{Connection, Priority};
use chinwag_core::time::Instant;

use crate::base::sync::{TaskWaker, lock};

/// One gate for each priority, so that neither waits for the answers of the other
/// (`docs/protocol.md` §5.16.4).
#[derive(Default)]
pub(crate) struct BacklogGates {
    normal: BacklogGate,
    background: BacklogGate,
}

/// Back-pressure on the handlers of one link that give large answers: they do not start while the
/// gate is closed. Queuing too many answers closes it, and the link's task opens it again. Wakers
/// are user code, so they are cloned, dropped and woken with no lock held.
#[derive(Default)]
pub(crate) struct BacklogGate {
    is_closed: AtomicBool,
    has_waiting: AtomicBool,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// The deadline and waker of each waiting handler, keyed in order of arrival.
    handlers: BTreeMap<u64, (Instant, Waker)>,
    next_place: u64,
    /// The number of wake-ups so far. It selects whether the oldest, the newest or the most urgent
    /// handler is next.
    admitted: u64,
}

/// One handler's deadline and queue position, for waiting at the `BacklogGate` until the link's
/// backlog of answers has shrunk.
pub(crate) struct Entrant {
    deadline: Instant,
    /// The handler's key in the gate's queue; `None` if it has never had to wait.
    place: Option<u64>,
}

impl Entrant {
    pub(crate) fn new(deadline: Option<Instant>) -> Self {
        Self { deadline: deadline.unwrap_or(Instant::FAR_FUTURE), place: None }
    }
}

impl BacklogGates {
    #[inline]
    pub(crate) fn of(&self, priority: Priority) -> &BacklogGate {
        match priority {
            Priority::Normal => &self.normal,
            Priority::Background => &self.background,
        }
    }

    #[inline]
    pub(super) fn is_any_closed(&self) -> bool {
        self.normal.is_closed() || self.background.is_closed()
    }

    /// Closes or opens the gate of `priority`, by the answers that `machine` has queued. Call it
    /// under the link's lock.
    #[inline]
    pub(super) fn update(&self, priority: Priority, machine: &Connection) {
        self.of(priority).set(machine.are_answers_behind(priority));
    }

    #[inline]
    pub(super) fn update_both(&self, machine: &Connection) {
        self.update(Priority::Normal, machine);
        self.update(Priority::Background, machine);
    }

    /// Lets each open gate [admit](BacklogGate::admit) one handler.
    #[inline]
    pub(super) fn admit(&self, task_waker: &TaskWaker) {
        self.normal.admit(task_waker);
        self.background.admit(task_waker);
    }
}

impl BacklogGate {
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    #[inline]
    fn set(&self, is_closed: bool) {
        if self.is_closed() != is_closed {
            self.is_closed.store(is_closed, SeqCst);
        }
    }

    /// Returns `Ready` if the gate is open, and otherwise queues the handler. Pass `entrant` to
    /// [`BacklogGate::leave`] when the handler ends. `task_waker` wakes the link's task.
    pub(crate) fn poll(
        &self,
        cx: &Context<'_>,
        entrant: &mut Entrant,
        task_waker: &TaskWaker,
    ) -> Poll<()> {
        if !self.is_closed() {
            return Poll::Ready(());
        }

        // A handler that is polled again keeps its place. Its old waker is dropped after the lock
        // is released.
        let waker = cx.waker().clone();
        let _replaced = {
            let mut waiting = lock(&self.waiting);
            waiting.next_place += 1;
            let place = *entrant.place.get_or_insert(waiting.next_place);
            self.has_waiting.store(true, SeqCst);
            waiting.handlers.insert(place, (entrant.deadline, waker))
        };

        // The link's task may have opened the gate meanwhile, and found no handler to admit.
        if !self.is_closed() {
            task_waker.wake();
        }
        Poll::Pending
    }

    #[inline]
    pub(crate) fn leave(&self, entrant: &Entrant) {
        if let Some(place) = entrant.place {
            let _removed = { lock(&self.waiting).handlers.remove(&place) };
        }
    }

    /// Wakes one waiting handler if the gate is open, and then the link's task through
    /// `task_waker`, so that it admits the next. It rotates between the oldest, the newest and the
    /// earliest deadline, so that a single call does not wait behind a whole burst.
    #[inline]
    fn admit(&self, task_waker: &TaskWaker) {
        if !self.has_waiting.load(SeqCst) || self.is_closed() {
            return;
        }

        let handler = {
            let Waiting { handlers, admitted, .. } = &mut *lock(&self.waiting);
            *admitted += 1;
            let next = match *admitted % 3 {
                0 => handlers.first_key_value(),
                1 => handlers.last_key_value(),
                _ => handlers.iter().min_by_key(|(_, (deadline, _))| *deadline),
            };
            let place = next.map(|(&place, _)| place);
            let handler = place.and_then(|place| handlers.remove(&place));
            self.has_waiting.store(!handlers.is_empty(), SeqCst);
            handler
        };

        if let Some((_, waker)) = handler {
            waker.wake();
            task_waker.wake();
        }
    }
}
