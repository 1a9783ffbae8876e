//! Stops openraft's timer while openraft waits for a disk or for the state machine.
//!
//! The ticks would fill a queue of 65,536 notifications, by default in 66 minutes. openraft and its
//! state machine both send to that queue before it is read again, so they would wait for ever.

use std::convert::Infallible;
use std::time::Duration;

use super::service::RaftMember;

/// The interval and the timeout of a check, in heartbeat intervals. Each has up to nine ticks.
const CHECK_HEARTBEATS: u64 = 200;

/// Checks again and again that openraft takes requests, and pauses its timer until it does.
pub(crate) async fn pause_ticks(member: &RaftMember) -> Infallible {
    let runtime = member.node.runtime();
    let interval = CHECK_HEARTBEATS * member.raft.config().heartbeat_interval;
    let interval = Duration::from_millis(interval);

    loop {
        runtime.sleep(interval).await;

        // openraft answers this empty request only when it reads its queue.
        let is_stuck = runtime.timeout(interval, member.with_state(|_| ())).await.is_err();
        if is_stuck {
            member.raft.runtime_config().tick(false);
            let _may_have_ended = member.with_state(|_| ()).await;
            member.raft.runtime_config().tick(true);
        }
    }
}
