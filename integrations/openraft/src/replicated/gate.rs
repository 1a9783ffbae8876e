//! [`Gate`]: a queue in front of limited capacity, which keeps doing useful work under overload.
//!
//! Requests begin in the order of their arrival, so a burst that can finish in time does. But if 30
//! arrive each second and 20 finish, the oldest request is soon always one whose caller is about to
//! give up. All capacity would go to results for which no caller waits.
//!
//! So the gate *passes over* a request that has too little time left at its turn. Callers can also
//! give up before their deadlines, which shows only afterwards. Both cases are *misses*, and after
//! a few of them the gate passes over all waiting requests. It refuses none of these, since its
//! forecast may be wrong. They begin when no other request waits, the newest first. Once no
//! request has been lost for a second, they regain their places. Until then, the time after which
//! waiting callers give up counts as the timeout of every request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use tokio::sync::oneshot;

use super::lock;

/// The number of answered requests that make up for one miss.
const MISS_WEIGHT: u32 = 4;
/// The [`Queue::miss_score`] at which all waiting requests are passed over.
const MISS_SCORE_MAX: u32 = 3 * MISS_WEIGHT;
/// The time without a lost request after which an overload counts as over.
const CALM_TIME: Duration = Duration::from_secs(1);

/// The wait after which a request asks for room again, even if no other request has ended. A
/// [`Capacity`] can so limit one kind of wait to this time.
pub(super) const SHORT_WAIT: Duration = Duration::from_millis(200);

/// The start of a request's wait, and its longest duration.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) since: Instant,
    pub(super) timeout: Duration,
}

/// The requests that have begun and not ended.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) count: u32,
    /// Their size in bytes.
    pub(super) len: usize,
}

/// The capacity behind a gate.
pub(super) trait Capacity: Send + Sync {
    /// Returns whether a waiting request may begin beside `load`, which is not empty.
    fn has_room(&self, load: Load, wait: Wait, now: Instant) -> bool;
}

/// Lets requests begin as their [`Capacity`] allows.
pub(super) struct Gate {
    capacity: Arc<dyn Capacity>,
    runtime: NodeRuntime,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    load: Load,
    /// The waiting requests, by the numbers of their arrival.
    waiting: BTreeMap<u64, Waiter>,
    next_number: u64,
    /// The requests with lower numbers are passed over.
    passed_over_end: u64,
    /// The weight of the recent misses, less one for each answered request.
    miss_score: u32,
    /// The time of the latest miss, or at which a request has last ended without an answer.
    lost_at: Instant,
    /// Whether misses have made the gate pass over all requests, since it was last calm.
    is_overloaded: bool,
    /// The longest wait after which a caller has given up in that overload.
    patience: Option<Duration>,
    /// The time that the latest answered request has taken after its wait.
    latency: Duration,
}

struct Waiter {
    len: usize,
    wait: Wait,
    begin: oneshot::Sender<Start>,
}

/// The moment at which a request has begun.
#[derive(Clone, Copy, Default)]
pub(super) struct Start {
    pub(super) at: Instant,
    /// The load at that time, including the request.
    pub(super) load: Load,
}

impl Gate {
    pub(super) fn new(runtime: NodeRuntime, capacity: Arc<dyn Capacity>) -> Arc<Self> {
        Arc::new(Self { capacity, runtime, queue: Mutex::default() })
    }

    /// Waits until a request of `len` bytes may begin. Returns `None` after `timeout`.
    pub(super) async fn enter(self: &Arc<Self>, len: usize, timeout: Duration) -> Option<Permit> {
        let now = self.runtime.now().mono;
        let wait = Wait { since: now, timeout };
        let (begin, mut begun) = oneshot::channel();
        let number = {
            let mut queue = lock(&self.queue);
            let number = queue.next_number;
            queue.next_number += 1;
            queue.waiting.insert(number, Waiter { len, wait, begin });
            queue.admit(&*self.capacity, now);
            number
        };
        // The permit exists during the wait, so that a cancelled request leaves the queue.
        let mut permit =
            Permit { gate: self.clone(), number, len, start: Start::default(), is_answered: false };
        permit.start = match begun.try_recv() {
            Ok(start) => start,
            Err(_) => {
                let expired = async {
                    self.runtime.sleep_until(now + SHORT_WAIT.min(timeout)).await;
                    lock(&self.queue).admit(&*self.capacity, self.runtime.now().mono);
                    self.runtime.sleep_until(now + timeout).await;
                    None
                };
                or(async { begun.await.ok() }, expired).await?
            }
        };
        Some(permit)
    }
}

impl Queue {
    /// Lets waiting requests begin while there is room.
    fn admit(&mut self, capacity: &dyn Capacity, now: Instant) {
        if now.since(self.lost_at) >= CALM_TIME {
            self.passed_over_end = 0;
            self.is_overloaded = false;
            self.patience = None;
        }
        while let Some((&number, waiter)) = self.next() {
            let timeout = waiter.wait.timeout.min(self.patience.unwrap_or(Duration::MAX));
            let wait = Wait { timeout, ..waiter.wait };
            let deadline = wait.since + timeout;
            // The margin is for the variation of the latency.
            let is_late = deadline.since(now) < self.latency + self.latency / 4;
            if is_late && number >= self.passed_over_end {
                self.passed_over_end = number + 1;
                self.count_miss(now);
                continue;
            }
            if self.load.count > 0 && !capacity.has_room(self.load, wait, now) {
                return;
            }
            let waiter = self.waiting.remove(&number).expect("it was just found");
            self.load.count += 1;
            self.load.len += waiter.len;
            let _its_permit_ends_it = waiter.begin.send(Start { at: now, load: self.load });
        }
    }

    /// Returns the request whose turn is next.
    fn next(&self) -> Option<(&u64, &Waiter)> {
        let in_order = self.waiting.range(self.passed_over_end..).next();
        in_order.or_else(|| self.waiting.last_key_value())
    }

    fn count_miss(&mut self, now: Instant) {
        self.lost_at = now;
        self.miss_score += MISS_WEIGHT;
        if self.miss_score >= MISS_SCORE_MAX {
            self.miss_score = 0;
            self.is_overloaded = true;
            self.passed_over_end = self.next_number;
        }
    }
}

/// A request's share of the capacity. Dropping it frees the share, which counts as a miss if the
/// request has begun.
pub(super) struct Permit {
    gate: Arc<Gate>,
    number: u64,
    len: usize,
    pub(super) start: Start,
    is_answered: bool,
}

impl Permit {
    /// Frees the share of a request whose caller gets its answer.
    pub(super) fn finish(mut self) {
        self.is_answered = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let now = self.gate.runtime.now().mono;
        let mut queue = lock(&self.gate.queue);
        if let Some(waiter) = queue.waiting.remove(&self.number) {
            queue.lost_at = now;
            if queue.is_overloaded {
                queue.patience = queue.patience.max(Some(now.since(waiter.wait.since)));
            }
        } else {
            queue.load.count -= 1;
            queue.load.len -= self.len;
            if self.is_answered {
                queue.miss_score = queue.miss_score.saturating_sub(1);
                queue.latency = now.since(self.start.at);
            } else {
                queue.count_miss(now);
            }
        }
        queue.admit(&*self.gate.capacity, now);
    }
}
