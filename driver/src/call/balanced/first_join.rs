//! The wait of a call by key for the node's first join (`docs/protocol.md` §4.8.6).
//!
//! Until it has joined, a node knows few members or none. It would send keys elsewhere than all
//! other nodes do, mostly to itself.

use std::future::poll_fn;
use std::sync::atomic::Ordering::{Acquire, Release};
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

/// The longest wait of a call that has no time limit.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The time after the node's start in which its member file counts as a seed. The former members
/// may all be gone. A live one answers within this time, also between continents.
const MEMBER_FILE_WAIT: Duration = Duration::from_secs(1);

/// Returns whether a call by key must wait.
#[inline]
pub(super) fn is_awaited(shared: &Shared) -> bool {
    !shared.node.has_member_table.load(Acquire) && may_have_cluster(shared)
}

/// Waits until the node has joined, or has no seed left but itself.
///
/// # Errors
/// The call's `deadline` has passed, or [`WAIT_MAX`] if it has none. The message names the seeds.
pub(super) async fn wait(
    target: &Target,
    request: &OutboundRequest,
    deadline: Option<Instant>,
) -> Result<(), Status> {
    let shared = &*target.shared;
    let node = &shared.node;
    let until = deadline.unwrap_or_else(|| node.runtime.now().mono + WAIT_MAX);

    node.wants_member_table.store(true, Release);
    node.inbox.task_waker.wake();

    let mut registration = node.seed_waiters.registration();
    let mut member_file = Alarm::new(&*node.runtime);
    let joined = poll_fn(|cx| {
        // Register before reading the state, so that no change is missed.
        registration.register(cx.waker());
        _ = member_file.poll(cx, Some(node.started_at + MEMBER_FILE_WAIT));
        if is_awaited(shared) { Poll::Pending } else { Poll::Ready(()) }
    });
    if Alarm::new(&*node.runtime).race(until, joined).await.is_some() {
        return Ok(());
    }

    let seeds = lock(&node.seeds).describe();
    let why = format!("no key has an owner until this node has joined through its seeds: {seeds}");
    let code = if deadline.is_some() { Code::DeadlineExceeded } else { Code::Unavailable };
    let status = Status::unsent(code, why);
    CallName::new(request, None).report_failure(&status);

    // Yield now and then, so that a loop of failing calls does not block the thread.
    node.quick_calls.extend().await;
    Err(status)
}

/// Returns whether the node runs, and a seed or its member file may lead to other members.
fn may_have_cluster(Shared { node, .. }: &Shared) -> bool {
    // A guest has its view before it can make a call.
    if node.is_guest || node.life.is_closed() {
        return false;
    }

    let is_starting = || node.runtime.now().mono < node.started_at + MEMBER_FILE_WAIT;
    let seeds = lock(&node.seeds);
    seeds.has_foreign_seed(node.own_addresses()) || (seeds.is_trying_member_file() && is_starting())
}
