//! The wait of a call by key for the first answer of the node's seeds (`docs/protocol.md` §4.8.6).
//!
//! Until that answer, a node knows few members or none. It would send keys elsewhere than all other
//! nodes do, mostly to itself.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::time::Instant;

use crate::base::runtime::Alarm;
use crate::base::sync::lock;
use crate::serve::shared::Shared;

/// The time after the node's start until which calls wait. It is enough for TCP, TLS, the hello and
/// the seed's answer between continents.
const SEED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Returns whether a call by key that begins at `now` must wait for the seeds.
#[inline]
pub(super) fn is_open(shared: &Shared, now: Instant) -> bool {
    now < shared.node.started_at + SEED_WAIT_MAX && may_get_first_answer(shared)
}

/// Waits until a seed has answered, all have failed, or the time for that is over.
pub(super) async fn await_end(shared: &Shared, deadline: Option<Instant>) {
    let node = &shared.node;
    let now = node.runtime.now().mono;

    // Leave at least half of the remaining time for the call itself.
    let half = deadline.map_or(Duration::MAX, |deadline| deadline.since(now) / 2);
    let until = now + half.min((node.started_at + SEED_WAIT_MAX).since(now));

    let mut registration = node.seed_waiters.registration();
    let ended = poll_fn(|cx| {
        // Register before reading the state, so that no change is missed.
        registration.register(cx.waker());
        if may_get_first_answer(shared) { Poll::Pending } else { Poll::Ready(()) }
    });
    Alarm::new(&*node.runtime).race(until, ended).await;
}

#[cold]
fn may_get_first_answer(Shared { node, .. }: &Shared) -> bool {
    // A guest has the answer before it can make a call.
    !node.is_guest && !node.life.is_closed() && lock(&node.seeds).awaits_first_answer()
}
