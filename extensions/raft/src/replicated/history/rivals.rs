//! [`Rivals`]: notices other groups of the same name.
//!
//! Only a group that has a leader with a majority counts, because only it can accept writes:
//!
//! - A replica that such a leader calls as its follower ends. Any other caller is only refused.
//! - Groups without a common voter never call each other. So a leader probes every member of the
//!   cluster once, and fails its readiness while one of them leads such a group. The probe names
//!   the caller's group, so that a leader which has asked too early asks again.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::Code;
use chinwag::cluster::Epoch;
use chinwag::protocol::time::Instant;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;

use crate::lock;
use crate::replicated::TARGET;
use crate::replicated::peers::Peers;
use crate::replicated::replica::{RaftMember, ReplicaShared};
use crate::replicated::wire::Ids;
use crate::runtime::grid;

/// The number of members that a leader probes at once, and the pause after each such round.
const ROUND_LEN_MAX: usize = 16;
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// The other groups of its name that one replica has met.
#[derive(Default)]
pub(crate) struct Rivals {
    state: Mutex<RivalsState>,
    /// Notified when `RivalsState::callers` has grown.
    was_called: Notify,
}

#[derive(Default)]
struct RivalsState {
    /// Leaders of other groups that have called this replica as their follower.
    callers: Ids,
    /// Leaders of other groups that have probed this replica.
    probers: Ids,
    /// A node that leads another group with a majority, while this replica leads its own.
    leader: Option<u64>,
}

/// The result of probing one node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    /// The node runs no replica, or one of the caller's group.
    NoRival,
    /// The node leads another group with a majority.
    Rival,
    /// The node may become a rival.
    Open,
    /// The node has not answered, so an earlier finding stands.
    Silent,
}

/// One lifetime of a member's process: the id of the member, and its epoch.
type MemberRun = (u64, Epoch);

/// For each run of a live member, the latest finding and its time.
#[derive(Default)]
struct Findings(BTreeMap<MemberRun, (Finding, Instant)>);

impl Rivals {
    /// Records that `leader`, of another group, has sent entries, a snapshot or a heartbeat.
    pub(crate) fn called_by(&self, leader: u64) {
        lock(&self.state).callers.insert(leader);
        self.was_called.notify_one();
    }

    /// Records that `leader`, of another group, has sent a probe.
    pub(crate) fn probed_by(&self, leader: u64) {
        lock(&self.state).probers.insert(leader);
    }

    /// Returns a node that leads another group with a majority, if this replica leads and sees one.
    pub(crate) fn leader(&self) -> Option<u64> {
        lock(&self.state).leader
    }

    /// Waits until another group's leader with a majority has called, and returns its id.
    pub(crate) async fn caller_with_majority(
        &self,
        member: &RaftMember,
        shared: &ReplicaShared,
    ) -> u64 {
        let mut logged = Ids::new();
        loop {
            self.was_called.notified().await;
            let callers = take(&mut lock(&self.state).callers);
            for leader in callers {
                if examine(member, shared, leader).await == Finding::Rival {
                    return leader;
                }
                if logged.insert(leader) {
                    tracing::warn!(
                        target: TARGET, group = shared.name.machine, shard = member.shard, leader,
                        "a leader of another group of the same name is refused; it has no majority"
                    );
                }
            }
        }
    }

    /// Looks for leaders of other groups whenever this replica leads.
    pub(crate) async fn search(&self, member: &RaftMember, shared: &ReplicaShared) -> ! {
        let peers = Peers::of(member);
        let role = member.raft.server_metrics();
        let mut findings = Findings::default();
        loop {
            // Only a leader with a saved id searches. Any other replica has no member to probe,
            // and so forgets its findings.
            let leads = role.borrow_watched().state.is_leader();
            let view = if leads && shared.identity.saved().is_some() { peers.view() } else { None };
            let members = view.iter().flat_map(|view| view.members());
            let live: Vec<MemberRun> =
                members.map(|member| (member.id.get(), member.epoch)).collect();

            findings.keep_only(&live);
            let probers = take(&mut lock(&self.state).probers);
            findings.forget_probers(&probers);

            let due = findings.next_round(live);
            let results = join_all(due.iter().map(|(id, _)| examine(member, shared, *id))).await;
            let now = peers.runtime.now().mono;
            for (run, finding) in due.into_iter().zip(results) {
                findings.record(run, finding, now);
            }

            self.set_leader(member, shared, findings.rival());
            grid::sleep(&peers.runtime, ROUND_PAUSE).await;
        }
    }

    /// Records the `rival` that the search sees now, and logs it if the search saw none before.
    fn set_leader(&self, member: &RaftMember, shared: &ReplicaShared, rival: Option<u64>) {
        let before = std::mem::replace(&mut lock(&self.state).leader, rival);
        if let (None, Some(leader)) = (before, rival) {
            let shard = member.shard;
            let group = shared.name.machine;
            tracing::error!(target: TARGET, group, shard, "{}", rival_warning(leader));
        }
    }
}

impl Findings {
    /// Forgets all runs that are not `live`.
    fn keep_only(&mut self, live: &[MemberRun]) {
        self.0 = live.iter().filter_map(|run| self.0.remove_entry(run)).collect();
    }

    /// Forgets the findings about `probers`, so that they are probed again. A known rival stays.
    fn forget_probers(&mut self, probers: &Ids) {
        self.0.retain(|(id, _), (finding, _)| *finding == Finding::Rival || !probers.contains(id));
    }

    /// Returns those of the live `runs` that the next round probes.
    fn next_round(&self, mut runs: Vec<MemberRun>) -> Vec<MemberRun> {
        runs.retain(|run| self.0.get(run).is_none_or(|(finding, _)| *finding != Finding::NoRival));

        // Runs without a finding come first, and then those with the oldest ones.
        runs.sort_by_key(|run| self.0.get(run).map(|(_, at)| *at));
        runs.truncate(ROUND_LEN_MAX);
        runs
    }

    /// Records the result of a probe. Silence only renews the time of an earlier finding.
    fn record(&mut self, run: MemberRun, finding: Finding, now: Instant) {
        let finding = match self.0.get(&run) {
            Some((earlier, _)) if finding == Finding::Silent => *earlier,
            _ => finding,
        };
        self.0.insert(run, (finding, now));
    }

    /// Returns the lowest id of a member that leads another group with a majority.
    fn rival(&self) -> Option<u64> {
        let rival = self.0.iter().find(|(_, (finding, _))| *finding == Finding::Rival);
        rival.map(|((id, _), _)| *id)
    }
}

/// Returns the text for the log and the readiness of a leader that sees the rival `leader`.
pub(crate) fn rival_warning(leader: u64) -> String {
    // `chinwag status` looks for the words "leads another group of the same name".
    format!(
        "node {leader} leads another group of the same name, and both accept writes; choose one \
         group, stop all replicas of the other, and move their files away"
    )
}

/// Finds out whether the node `id` leads another group with a majority.
async fn examine(member: &RaftMember, shared: &ReplicaShared, id: u64) -> Finding {
    let mut peers = Peers::of(member);
    peers.group = shared.identity.saved();

    let leader = match peers.probe(id, shared.timing.silence_max).await {
        Ok(answer) if answer.is_in(peers.group) => return Finding::NoRival,
        Ok(answer) if answer.leads => answer,
        Err(status) if matches!(status.code, Code::UnknownService | Code::UnknownMethod) => {
            return Finding::NoRival;
        }
        Ok(_) => return Finding::Open,
        Err(_) => return Finding::Silent,
    };

    // A leader believes in its majority for a while after it has lost it, so ask its voters too.
    for voters in &leader.voters {
        let probes = join_all(voters.iter().map(|&id| peers.probe(id, shared.timing.silence_max)));
        let answers = probes.await;
        let count = answers.iter().flatten().filter(|answer| answer.is_in(leader.group())).count();
        if count <= voters.len() / 2 {
            return Finding::Open;
        }
    }
    Finding::Rival
}
