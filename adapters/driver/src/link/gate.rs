//! [`Gate`]: handlers that wait to begin while too many answers wait for the socket
//! (`docs/protocol.md` §5.12.7).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Waker};

use chinwag_core::time::Instant;

use crate::base::sync::{Bell, lock};

/// Closed by whoever queues an answer, and opened by the task of the link. Wakers are user code:
/// they are cloned, dropped and woken while nothing is locked.
#[derive(Default)]
pub(crate) struct Gate {
    is_closed: AtomicBool,
    has_waiting: AtomicBool,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Deadlines and wakers, by age.
    handlers: BTreeMap<u64, (Instant, Waker)>,
    next_place: u64,
    /// Handlers that were woken.
    admitted: u64,
}

/// What the gate knows of one handler.
pub(crate) struct Entrant {
    deadline: Instant,
    /// Its place among those that wait, once it has had to.
    place: Option<u64>,
}

impl Entrant {
    pub(crate) fn new(deadline: Option<Instant>) -> Self {
        Self { deadline: deadline.unwrap_or(Instant::FAR_FUTURE), place: None }
    }
}

impl Gate {
    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    /// Called under the lock of the link.
    #[inline]
    pub(super) fn set(&self, is_closed: bool) {
        if self.is_closed() != is_closed {
            self.is_closed.store(is_closed, SeqCst);
        }
    }

    /// Ready when the gate is open. `entrant` has to be given to [`Gate::leave`] in the end. `bell`
    /// is that of the link.
    pub(crate) fn poll(&self, cx: &Context<'_>, entrant: &mut Entrant, bell: &Bell) -> Poll<()> {
        if !self.is_closed() {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        let _replaced = {
            let mut waiting = lock(&self.waiting);
            waiting.next_place += 1;
            let place = *entrant.place.get_or_insert(waiting.next_place);
            self.has_waiting.store(true, SeqCst);
            waiting.handlers.insert(place, (entrant.deadline, waker))
        };
        if !self.is_closed() {
            bell.ring();
        }
        Poll::Pending
    }

    #[inline]
    pub(crate) fn leave(&self, entrant: &Entrant) {
        if let Some(place) = entrant.place {
            let _removed = { lock(&self.waiting).handlers.remove(&place) };
        }
    }

    /// Wakes one handler if the gate is open, and rings `bell` for the next. The oldest, the
    /// newest and the most urgent take turns, so that a single call does not wait for a whole bulk.
    #[inline]
    pub(super) fn admit(&self, bell: &Bell) {
        if !self.has_waiting.load(SeqCst) || self.is_closed() {
            return;
        }
        let admitted = {
            let Waiting { handlers, admitted, .. } = &mut *lock(&self.waiting);
            *admitted += 1;
            let next = match *admitted % 3 {
                0 => handlers.first_key_value(),
                1 => handlers.last_key_value(),
                _ => handlers.iter().min_by_key(|(_, (deadline, _))| *deadline),
            };
            let admitted = next.map(|(&place, _)| place).and_then(|place| handlers.remove(&place));
            self.has_waiting.store(!handlers.is_empty(), SeqCst);
            admitted
        };
        if let Some((_, waker)) = admitted {
            waker.wake();
            bell.ring();
        }
    }
}
