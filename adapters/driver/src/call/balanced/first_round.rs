//! The wait of a call by key for the first answer of the node's seeds (`docs/protocol.md` §4.8.6).
//!
//! Until that answer, a node knows few members or none. It would send keys elsewhere than all other
//! nodes do, mostly to itself.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::Instant;

use crate::base::runtime::Alarm;
use crate::base::sync::lock;
use crate::call::observed::CallName;
use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::shared::Shared;

/// The time after the node's start until which calls wait. It is enough for TCP, TLS, the hello and
/// the seed's answer between continents.
const SEED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Returns whether a call by key that begins at `now` must wait for the seeds.
#[inline]
pub(super) fn is_open(shared: &Shared, now: Instant) -> bool {
    now < shared.node.started_at + SEED_WAIT_MAX && may_get_first_answer(shared)
}

/// Waits until a seed has answered, all have failed, or the time for that is over. The timeout of
/// `request` begins afterwards.
///
/// # Errors
/// The fixed deadline of `target` has passed. The call must not guess its owner to meet that.
pub(super) async fn await_end(target: &Target, request: &OutboundRequest) -> Result<(), Status> {
    let shared = &*target.shared;
    let node = &shared.node;
    let deadline = target.options.deadline.unwrap_or(Instant::FAR_FUTURE);
    let until = deadline.min(node.started_at + SEED_WAIT_MAX);

    let mut registration = node.seed_waiters.registration();
    let ended = poll_fn(|cx| {
        // Register before reading the state, so that no change is missed.
        registration.register(cx.waker());
        if may_get_first_answer(shared) { Poll::Pending } else { Poll::Ready(()) }
    });
    Alarm::new(&*node.runtime).race(until, ended).await;
    if node.runtime.now().mono < deadline {
        return Ok(());
    }

    let why = "the deadline passed before this node's seeds had answered, so no owner was known";
    let status = Status::unsent(Code::DeadlineExceeded, why);
    CallName::new(request, None).report_failure(&status);
    // Yield now and then, so that a loop of failing calls does not block the thread.
    node.quick_calls.extend().await;
    Err(status)
}

#[cold]
fn may_get_first_answer(Shared { node, .. }: &Shared) -> bool {
    // A guest has the answer before it can make a call.
    !node.is_guest && !node.life.is_closed() && lock(&node.seeds).awaits_first_answer()
}
