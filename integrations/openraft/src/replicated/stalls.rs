//! Finds the replicas that have work and make no progress. Such a replica still answers heartbeats,
//! because they are small and need no disk.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_util::future::{join, join_all};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::erased::AnyTypes;
use super::leader::behind;
use super::lock;
use super::peers::Peers;
use super::service::RaftMember;
use super::wire::{Activity, Ids, LogId, Standing};
use crate::RedbLog;
use crate::runtime::grid;

/// The number of times that a leader looks at its followers within `stall_max`.
const LOOKS: u32 = 5;

/// The progress of one replica's disk, and of its followers while it leads.
pub(super) struct Stalls {
    /// See [`Settings::stall_max`](super::Settings::stall_max).
    pub(super) stall_max: Duration,
    /// The number of the log's running transaction, and the time at which it was first seen.
    transaction: Mutex<Option<(u64, Instant)>>,
    /// The followers that lack entries.
    laggards: Mutex<BTreeMap<u64, Laggard>>,
}

/// A follower that lacks entries.
struct Laggard {
    confirmed: Option<LogId>,
    /// The follower's run, and the most that this run has reported since `confirmed`.
    activity: Option<(u64, Activity)>,
    /// The time of its last progress, or at which it was first seen to have work.
    since: Instant,
}

impl Stalls {
    pub(super) fn new(stall_max: Duration) -> Self {
        Self { stall_max, transaction: Mutex::default(), laggards: Mutex::default() }
    }

    /// Returns whether every call for `stall_max` has found `log` in the same transaction.
    pub(super) fn is_disk_hung(&self, log: &RedbLog, now: Instant) -> bool {
        let running = log.running_transaction();
        let mut seen = lock(&self.transaction);
        if seen.map(|(number, _)| number) != running {
            *seen = running.map(|number| (number, now));
        }
        seen.is_some_and(|(_, since)| now.since(since) >= self.stall_max)
    }

    /// Returns the followers of `leader` that have lacked entries for `stall_max` without progress.
    /// They need not be voters.
    pub(super) fn followers(&self, leader: &RaftMetrics<AnyTypes>, now: Instant) -> Ids {
        let is_stalled = |(id, laggard): &(&u64, &Laggard)| {
            laggard.confirmed == confirmed(leader, **id)
                && now.since(laggard.since) >= self.stall_max
        };
        lock(&self.laggards).iter().filter(is_stalled).map(|(id, _)| *id).collect()
    }

    /// Records the progress of the followers whenever `member` leads.
    pub(super) async fn track(&self, member: &RaftMember) -> Infallible {
        let peers = &Peers::of(member);
        let interval = self.stall_max / LOOKS;
        let mut role = member.raft.server_metrics();
        while let Ok(elected) = role.wait_until(|it| it.state.is_leader()).await {
            let mut links_due = peers.runtime.now().mono;
            loop {
                let now = peers.runtime.now().mono;
                let metrics = member.raft.metrics().borrow_watched().clone();
                let has_not_confirmed = self.note_confirmed(&metrics, now);
                let probe = |id| async move {
                    if let Ok(answer) = peers.probe(id, interval).await {
                        self.note_activity(id, &answer, peers.runtime.now().mono);
                    }
                };
                let try_links = async {
                    if now >= links_due && peers.sees_any(&self.followers(&metrics, now)) {
                        links_due = now + self.stall_max;
                        send_large_packets(peers, &metrics, interval).await;
                    }
                };
                join(join_all(has_not_confirmed.into_iter().map(probe)), try_links).await;
                grid::sleep_until(&peers.runtime, now + interval).await;
                let current = role.borrow_watched();
                if !current.state.is_leader() || current.vote != elected.vote {
                    break;
                }
            }
            lock(&self.laggards).clear();
        }
        pending().await
    }

    /// Starts the clock of each follower that has new work, or has confirmed entries. Returns the
    /// others that lack entries.
    fn note_confirmed(&self, leader: &RaftMetrics<AnyTypes>, now: Instant) -> Ids {
        let mut lacking = behind(leader);
        lacking.retain(|id, count| *count > 0 && *id != leader.id);
        let mut laggards = lock(&self.laggards);
        laggards
            .retain(|id, it| lacking.contains_key(id) && it.confirmed == confirmed(leader, *id));
        let unchanged = laggards.keys().copied().collect();
        for id in lacking.into_keys() {
            let laggard = Laggard { confirmed: confirmed(leader, id), activity: None, since: now };
            laggards.entry(id).or_insert(laggard);
        }
        unchanged
    }

    /// Counts a part of a snapshot or a transaction as progress, although it confirms no entry. A
    /// transfer that begins again counts only once it gets further than before.
    fn note_activity(&self, id: u64, answer: &Standing, now: Instant) {
        let mut laggards = lock(&self.laggards);
        let Some((laggard, activity)) = laggards.get_mut(&id).zip(answer.activity) else { return };
        if let Some((run, most)) = laggard.activity
            && run == answer.run
        {
            if activity <= most {
                return;
            }
            laggard.since = now;
        }
        laggard.activity = Some((answer.run, activity));
    }
}

/// Sends a large probe to every other voter, because a stalled follower may mean that the leader's
/// own link drops large packets. Such a leader would otherwise stay while its entries are small.
///
/// The answers do not matter. A lost probe holds up the heartbeats behind it, so the voters elect
/// another leader. A link that is merely slow suffers nothing.
async fn send_large_packets(peers: &Peers, leader: &RaftMetrics<AnyTypes>, timeout: Duration) {
    let others = leader.membership_config.voter_ids().filter(|id| *id != leader.id);
    join_all(others.map(|id| peers.loses_large_probe(id, timeout))).await;
}

/// Returns the last entry that the replica `id` has confirmed to `leader`.
fn confirmed(leader: &RaftMetrics<AnyTypes>, id: u64) -> Option<LogId> {
    *leader.replication.as_ref()?.get(&id)?
}
