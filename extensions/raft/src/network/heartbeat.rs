//! The heartbeats of a replica, whose answers count even if a full link delays them.
//!
//! openraft has one heartbeat in flight for each follower. So an unanswered one is repeated at the
//! usual interval, and the answer to any copy counts. That is safe for reads, because each copy
//! leaves after the time that openraft has recorded. An earlier heartbeat's answer would be unsafe.
//!
//! An answer counts for 2 s, so a leader that is cut off believes for 2 s that it leads. That is
//! safe, because each read waits for an answer to a later heartbeat. Once openraft's lease has
//! ended, the leader answers a probe only after the next answer of a majority, so that handles find
//! its successor first.

use std::time::Duration;

use futures_lite::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::AppendEntriesRequest;

use super::batch::AppendBatch;
use super::{Answer, Peer, ReplicaHooks};
use crate::group::RaftGroup;
use crate::member::Fsm;

/// Sends `heartbeat` at each `interval`, and returns the first answer.
pub(super) async fn send<C: RaftGroup, M: Fsm<C>>(
    peer: &Peer<C, M>,
    hooks: &dyn ReplicaHooks<C>,
    heartbeat: AppendEntriesRequest<C>,
    interval: Duration,
) -> Answer<C> {
    let last = heartbeat.prev_log_id.clone();
    let heartbeat = AppendBatch { request: heartbeat, encoded: Vec::new() };
    let call = || peer.append_all(heartbeat.emptied(), 0);

    let mut calls = FuturesUnordered::from_iter([call()]);
    loop {
        if let Ok(Some(reply)) = peer.runtime.timeout(interval, calls.next()).await {
            return Ok(reply?.into_result(last.clone(), last.clone()));
        }
        if !hooks.withholds_heartbeats() {
            calls.push(call());
        }
    }
}
