//! Whether a quorum grants leases, for `Leases::ready`, the node's readiness and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::cluster::{Cause, Epoch};
use chinwag::error::MetricError;
use chinwag::monitoring::{Condition, Gauge};
use chinwag::protocol::time::Instant;
use chinwag::{Code, Node, NodeId, Status, Watch};
use futures_lite::future::or;
use tracing::{error, warn};

use crate::machine::{Voter, VoterState};
use crate::service::{AskSettings, vote};
use crate::shared::{LOG, Shared, ended, lock};

/// The words that follow "voter 1" in a message about a voter that has not started.
pub(crate) const NO_MAJORITY: &str = "has not yet reached a majority of its own list of voters";

/// The answer of each voter in force to one question.
pub(crate) struct VoterPoll(BTreeMap<NodeId, Result<VoterState, Status>>);

/// The questions that a [`VoterPoll`] asks each voter.
#[derive(Clone, Copy)]
pub(crate) enum Questions {
    /// The voter is only asked for its state.
    State,
    /// The voter is also asked whether it accepts the count of each name that this node competes
    /// for.
    StateAndCounts,
}

impl VoterPoll {
    /// Asks every voter the `questions`.
    pub(crate) async fn take(shared: &Arc<Shared>, questions: Questions) -> Self {
        let checks_counts = matches!(questions, Questions::StateAndCounts);
        let sets = lock(&shared.sets).clone().into_values();
        let sets = sets.filter(|set| checks_counts && set.state().placement.is_some());
        let names: Vec<_> = sets.map(|set| (set.name.clone(), set.count)).collect();

        let mut answers = BTreeMap::new();
        // An answer can bring further voters into force, and those bring none.
        for _ in 0..2 {
            let voters: Vec<_> = lock(&shared.quorum).voters().collect();
            let mut calls = Vec::new();
            for id in voters {
                if !answers.contains_key(&id) {
                    let call = shared.runtime.spawn(ask(shared.clone(), id, names.clone()));
                    calls.push((id, call));
                }
            }

            for (id, call) in calls {
                answers.insert(id, call.await.unwrap_or_else(|_| Err(ended())));
            }
        }

        // The answers may also have taken voters out of force.
        let quorum = lock(&shared.quorum);
        answers.retain(|id, _| quorum.voters().any(|voter| voter == *id));
        Self(answers)
    }

    /// Returns the error of a voter that refuses this node, its settings or a count, if any does.
    pub(crate) fn refusal(&self) -> Option<Status> {
        self.0.values().find_map(refusal).cloned()
    }

    /// Returns `None` if a quorum grants new leases, with this node in it if it is a voter.
    /// Otherwise returns the state of each voter that does not.
    pub(crate) fn missing(&self, shared: &Shared) -> Option<String> {
        let is_ready = |id| matches!(self.0.get(&id), Some(Ok(VoterState::Ready)));
        let local = shared.runtime.id();
        let has_quorum = lock(&shared.quorum).agreed(is_ready);
        let is_voter = self.0.contains_key(&local);
        if has_quorum && (is_ready(local) || !is_voter) {
            return None;
        }

        let lists = lock(&shared.quorum).lists().clone();
        let mut missing = Vec::new();
        for (id, answer) in &self.0 {
            if !is_ready(*id) {
                missing.push(describe_missing(shared, *id, answer));
            }
        }
        if lists.len() > 1 {
            missing.push(format!("the nodes have different voters, {lists:?}, and need each list"));
        }
        Some(missing.join("; "))
    }
}

/// Returns the reason why the voter `id`, which has given `answer`, grants no new leases.
fn describe_missing(shared: &Shared, id: NodeId, answer: &Result<VoterState, Status>) -> String {
    match answer {
        Ok(state) => format!("voter {id} {}", describe(*state)),
        Err(status) if status.code == Code::UnknownService => {
            format!("voter {id}: it has not added the extension `Leases`")
        }
        Err(_) if id != shared.runtime.id() && shared.member(id).is_none() => {
            format!("voter {id}: it is not a live member")
        }
        Err(status) => format!("voter {id}: {status}"),
    }
}

fn refusal(answer: &Result<VoterState, Status>) -> Option<&Status> {
    answer.as_ref().err().filter(|it| matches!(it.code, Code::AppError | Code::PermissionDenied))
}

/// Returns the words that follow "voter 1" in a message about a voter in `state`.
pub(crate) fn describe(state: VoterState) -> &'static str {
    match state {
        VoterState::Starting => "has just started",
        VoterState::Ready => "answers",
        VoterState::ClockSetBack => {
            "has started with its wall clock ahead, or that clock is behind the fencing tokens"
        }
    }
}

/// Sends `voter` an empty request for each of `names`, or one without a name if there is none.
async fn ask(
    shared: Arc<Shared>,
    voter: NodeId,
    mut names: Vec<(String, u32)>,
) -> Result<VoterState, Status> {
    if lock(&shared.voter).is_none() {
        reach(&shared, voter).await?;
    }

    loop {
        let (name, count) = names.pop().unwrap_or_default();
        let asked = shared.runtime.now().mono;
        let request = lock(&shared.quorum).request(asked, voter, Vec::new());
        let answer = vote(&shared, voter, (&name, count), request).await?;

        let is_valid =
            lock(&shared.quorum).handle_answer(shared.runtime.now().mono, (voter, asked), &answer);
        if !is_valid {
            return Err(Status::new(Code::AppError, "its list of voters is invalid"));
        }
        if names.is_empty() {
            return Ok(answer.state);
        }
    }
}

/// Checks that the node `id` has leases. Starts this node's voter once a majority has (rule 13).
async fn reach(shared: &Shared, id: NodeId) -> Result<(), Status> {
    shared.urgent(id, 2)?.call(&AskSettings).await?;
    lock(&shared.reached).insert(id);

    if shared.voters.agreed(&|id| lock(&shared.reached).contains(&id)) {
        let Shared { runtime, voter, term, .. } = shared;
        lock(voter).get_or_insert_with(|| Voter::new(runtime.now(), *term, runtime.seed()));
    }
    Ok(())
}

/// Tells the quorum of the evicted nodes (rule 14). One that was live gets time to end its leases.
fn note_evictions(Shared { node, quorum, term, runtime, .. }: &Shared) {
    let Some(view) = node.upgrade().map(|node| node.members()) else { return };
    let gone = |id| view.gone().iter().find(|gone| gone.member.id == id);
    let is_evicted = |id| {
        let Some(gone) = gone(id) else { return false };
        let has_had_time = gone.age(runtime.now()) >= term.ending_max() * 2;
        let death = gone.member.death.as_ref();
        has_had_time && death.is_some_and(|death| death.cause == Cause::Evicted)
    };

    lock(quorum).retire(is_evicted, |id| view.get(id).is_some() || gone(id).is_some());
}

/// Returns the description of a conflict with other competitors' settings, if there is one.
pub(crate) fn conflict(shared: &Shared) -> Option<String> {
    lock(&shared.sets).values().find_map(|set| {
        let state = set.state();
        if state.placement.is_some() { state.conflicts.first() } else { None }
    })
}

/// The background task that asks the voters twice per term. That keeps the node stable, and its
/// lists of voters, its condition `leases` and its gauges up to date.
pub(crate) struct VoterMonitor {
    shared: Arc<Shared>,
    voters: Gauge,
    answering: Gauge,
    ready: Gauge,
    margin: Gauge,
    lists: Gauge,
    /// The voters that have a problem.
    problems: BTreeMap<NodeId, Problem>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Problem {
    /// The voter has not answered since this time, which was not logged yet.
    SilentSince(Instant),
    Silent,
    Refuses,
    ClockSetBack,
}

impl VoterMonitor {
    pub(crate) fn new(node: &Node, shared: Arc<Shared>) -> Result<Self, MetricError> {
        Ok(Self {
            shared,
            voters: node.gauge("chinwag_leases_voters", "Voters in the lists in force.")?,
            answering: node.gauge("chinwag_leases_voters_answering", "Voters that answer.")?,
            ready: node.gauge("chinwag_leases_voters_ready", "Voters that grant new leases.")?,
            margin: node.gauge(
                "chinwag_leases_voters_margin",
                "The fewest voters whose loss stops new leases, or 0 without a majority.",
            )?,
            lists: node.gauge("chinwag_leases_voter_lists", "Lists of voters in force.")?,
            problems: BTreeMap::new(),
        })
    }

    /// Runs until the node leaves.
    pub(crate) async fn run(mut self, condition: Condition, mut watch: Watch) {
        let shared = self.shared.clone();
        let mut questions = Questions::StateAndCounts;
        let runtime = &shared.runtime;
        let term = shared.term;

        while let Some(runs) = voter_runs(&shared) {
            let began = runtime.now().mono;
            note_evictions(&shared);
            let poll = VoterPoll::take(&shared, questions).await;
            self.record(&poll);

            let missing = conflict(&shared).or_else(|| poll.missing(&shared));
            let missing = missing.or_else(|| stalled(&shared));

            // While the node is ready, the next poll is due within half a term of its contact.
            let contact_at =
                if missing.is_none() { lock(&shared.quorum).contact_at() } else { None };
            let due = contact_at.map(|at| at.min(began) + term.0 / 2).unwrap_or_default();

            let has_problem = missing.is_some() || poll.refusal().is_some();
            questions = if has_problem { Questions::StateAndCounts } else { Questions::State };
            match missing {
                Some(why) => condition.set_waiting(why),
                None => condition.set_ready(),
            }

            let timer = runtime.sleep_until(due.max(runtime.now().mono + term.window() / 2));
            let change_of_voters = async {
                while voter_runs(&shared).as_ref() == Some(&runs) && watch.next().await.is_some() {}
            };
            let change_of_sets = async {
                shared.recheck.notified().await;
                questions = Questions::StateAndCounts;
            };
            or(change_of_sets, or(change_of_voters, timer)).await;
        }

        // The process may outlive its membership, and old values would hide a later outage.
        for gauge in [&self.voters, &self.answering, &self.ready, &self.margin, &self.lists] {
            gauge.set(0);
        }
    }

    /// Sets the gauges, and logs each new problem of a voter.
    fn record(&mut self, poll: &VoterPoll) {
        let now = self.shared.runtime.now().mono;
        self.record_lists(poll);

        let before = std::mem::take(&mut self.problems);
        for (id, answer) in &poll.0 {
            let known = before.get(id).copied();
            if let Some(problem) = self.diagnose(now, *id, answer, known) {
                self.problems.insert(*id, problem);
            }
        }
    }

    /// Sets the gauges and the granting voters, and warns when the nodes' lists begin to differ.
    fn record_lists(&self, VoterPoll(answers): &VoterPoll) {
        let lists = lock(&self.shared.quorum).lists().clone();
        if lists.len() > 1 && self.lists.get() <= 1 {
            let local = self.shared.runtime.id();
            let why = "a lease needs a majority of each until all nodes have the same";
            warn!(target: LOG, %local, "the nodes have different voters, {lists:?}: {why}");
        }

        // A lease needs a majority of every list, so the weakest list sets the margin.
        let granting = answers.iter().filter(|(_, answer)| matches!(answer, Ok(VoterState::Ready)));
        let margins = lists.iter().map(|list| {
            let ready = granting.clone().filter(|(id, _)| list.0.contains(id));
            ready.count().saturating_sub(list.0.len() / 2)
        });
        self.margin.set(margins.min().unwrap_or(0) as u64);

        self.lists.set(lists.len() as u64);
        self.voters.set(answers.len() as u64);
        self.answering.set(answers.values().flatten().count() as u64);
        self.ready.set(granting.clone().count() as u64);
        *lock(&self.shared.granting) = granting.map(|(id, _)| *id).collect();
    }

    /// Returns the problem that `answer` shows for the voter `id`, if any, and logs it once.
    /// `known` is the voter's problem in the poll before.
    fn diagnose(
        &self,
        now: Instant,
        id: NodeId,
        answer: &Result<VoterState, Status>,
        known: Option<Problem>,
    ) -> Option<Problem> {
        let local = self.shared.runtime.id();
        let term = self.shared.term;

        match (answer, known) {
            (Ok(VoterState::Starting | VoterState::Ready), _) => None,
            (Ok(state @ VoterState::ClockSetBack), _) => {
                if known != Some(Problem::ClockSetBack) {
                    warn!(target: LOG, %local, "voter {id} {}", describe(*state));
                }
                Some(Problem::ClockSetBack)
            }
            (Err(status), _) if refusal(answer).is_some() => {
                if known != Some(Problem::Refuses) {
                    let status = status.to_string();
                    error!(target: LOG, %local, status, "voter {id} refuses this node");
                }
                Some(Problem::Refuses)
            }
            (Err(status), Some(Problem::SilentSince(at))) if now.since(at) >= term.0 * 3 => {
                let why = "so fewer of the others may fail";
                let status = status.to_string();
                warn!(
                    target: LOG, %local, status, "voter {id} has been silent for three terms, {why}"
                );
                Some(Problem::Silent)
            }
            // The silence is too short for a warning, or has had one.
            (Err(_), Some(Problem::SilentSince(_) | Problem::Silent)) => known,
            (Err(_), _) => Some(Problem::SilentSince(now)),
        }
    }
}

/// Returns the description of a name for which this node is cut off from the voters, if any.
fn stalled(shared: &Shared) -> Option<String> {
    let sets = lock(&shared.sets);
    let name = &sets.values().find(|set| set.state().holder.is_stalled())?.name;
    Some(format!("no majority of the voters answers the requests for {name:?} in time"))
}

/// Returns the run of each other listed voter that is live, or `None` once this node leaves.
fn voter_runs(shared: &Shared) -> Option<Vec<Option<Epoch>>> {
    let view = shared.node.upgrade().filter(|node| !node.is_leaving())?.members();
    Some(shared.voters.0.iter().map(|id| view.get(*id).map(|voter| voter.epoch)).collect())
}
