//! The background task of a [`Set`]. It drives the `Holder`, and calls the voters.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use chinwag::extension::NodeExt;
use chinwag::protocol::time::{Instant, Now};
use chinwag::{NodeId, Status, Watch};
use futures_lite::future::or;
use tracing::{info, warn};

use crate::hand_over::PendingHandOver;
use crate::machine::{Answer, Event, LeaseId, Request, Verdict, VoterState};
use crate::marks::Participation;
use crate::needs::NeedsChange;
use crate::peers;
use crate::readiness::describe;
use crate::service::{Candidacy, HandedState, Inheritance, Outcome, vote};
use crate::set::{Placement, Set, Signal, State};
use crate::shared::{LOG, lock};

struct Task {
    set: Arc<Set>,
    /// A description of each voter's latest reply, for use in log warnings.
    replies: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// This node's role at the end of the last step.
    role: Option<Participation>,
    /// The number of held leases that this task has added to the node-wide `held` gauge.
    held: usize,
    /// The time since which this node has requested slots without winning one. It is moved into the
    /// future after a warning, to delay the next warning.
    asking_since: Option<Instant>,
    /// Whether a lease was waiting for an inactive program at the last step.
    was_unused: bool,
}

/// Actions that are deferred until the state is unlocked.
#[derive(Default)]
struct Effects {
    signals: Vec<(Arc<Signal>, Option<NodeId>)>,
    /// Ending leases that the application never took, and that the task must pass on.
    unused: Vec<(LeaseId, Inheritance)>,
    lapsed: Vec<u32>,
    overdue: Vec<u32>,
    requests: Vec<(NodeId, Request)>,
    /// The slots that this node holds and another one should, each with that node.
    misplaced: Vec<(u32, NodeId)>,
    has_new_role: bool,
    has_stalled: bool,
    has_unused_lease: bool,
}

/// Returns the background task that acquires and renews the leases of `set`. It ends when the set
/// has no handle and no lease left, or when the node ends.
pub(crate) fn run(set: Arc<Set>, mut watch: Watch) -> impl Future<Output = ()> {
    let role = set.state().role();
    let mut task = Task {
        set: set.clone(),
        replies: Arc::default(),
        role,
        held: 0,
        asking_since: None,
        was_unused: false,
    };

    async move {
        let mut alarm = set.shared.runtime.sleep_until(Instant::FAR_FUTURE);
        loop {
            let due = task.step().unwrap_or(Instant::FAR_FUTURE);
            alarm.reset(due);

            if set.is_settled(&set.state()) {
                // `Leases::open` adds a user under this lock, so it cannot get a removed set.
                let mut sets = lock(&set.shared.sets);
                if set.state().users == 0 {
                    sets.remove(&set.name);
                    return;
                }
            }

            // Only `view` notices the end of the node, and returns `false` then.
            let view = async {
                let is_alive = watch.next().await.is_some();
                while watch.try_next().is_some() {}
                if !is_alive {
                    return false;
                }

                let Some(node) = set.shared.node.upgrade() else { return false };
                set.follow(&node);
                true
            };
            let work = async {
                or(or(set.task_waker.notified(), &mut alarm), lacking_need_met(&set)).await;
                true
            };
            let is_node_alive = or(view, work).await;
            if !is_node_alive {
                return;
            }
        }
    }
}

/// Waits until the condition that `set` lacks is met. The next check would be too late: a rollout
/// stops the previous holder once this node is ready, and that holder needs an heir.
async fn lacking_need_met(set: &Set) {
    let lacking = set.state().needs.lacking.clone();
    let met = lacking.and_then(|name| Some(set.shared.node.upgrade()?.need_met(name)));
    match met {
        Some(met) => met.await,
        None => std::future::pending().await,
    }
}

impl Task {
    /// Advances the `Holder`, handles its events, and sends its requests to the voters. Returns the
    /// time at which the next step is due.
    fn step(&mut self) -> Option<Instant> {
        self.check_needs();

        let set = self.set.clone();
        let shared = &set.shared;
        let is_leaving = shared.is_leaving();
        let mut effects = Effects::default();

        // The clock is read under the lock, for the reason given at `Set::read`.
        let mut state = set.state();
        let now = shared.runtime.now();

        if is_leaving {
            self.extend_ending_leases(&mut state, now.mono);
        }
        self.update_activity(&mut state, now.mono, &mut effects);
        self.advance_holder(&mut state, now, &mut effects);
        self.update_role(&mut state, now, &mut effects);
        state.is_open = state.placement.is_some();

        while let Some(event) = state.holder.poll_event() {
            self.apply(&mut state, event, &mut effects);
        }
        for slot in state.holder.misplaced(now.mono) {
            if let Some(owner) = set.next_owner(&state, slot) {
                effects.misplaced.push((slot, owner));
            }
        }

        let due = self.next_step_at(&state, now.mono);
        let (held, asking) = state.holder.counts();
        drop(state);

        self.set_held(held);
        self.warn_of_vacancies(now.mono, asking);
        self.warn_of(&effects);
        self.perform(effects);
        due
    }

    /// Stops or resumes competing if the conditions that the slots need have changed.
    fn check_needs(&self) {
        let Some(node) = self.set.shared.node.upgrade() else { return };
        let mut state = self.set.state();
        let name = &self.set.name;
        if state.needs.check_store(&node) && state.has_held {
            info!(target: LOG, name, "the slots go to other nodes, if their stores are ready");
        }

        let Some(change) = state.needs.check(&node) else { return };
        if state.placement.is_none() {
            return;
        }

        self.set.rank(&mut state);
        drop(state);

        match change {
            NeedsChange::Met => info!(target: LOG, name, "this node competes for its slots again"),
            NeedsChange::Starting(reason) => {
                info!(target: LOG, name, reason = reason.to_string(), "the slots wait");
            }
            NeedsChange::Unmet(error) => {
                warn!(target: LOG, name, error = error.to_string(), "this node gives up its slots");
            }
        }
    }

    /// Keeps the ending leases of a leaving node from becoming overdue while they may be in use.
    fn extend_ending_leases(&self, state: &mut State, now: Instant) {
        let shared = &self.set.shared;
        let State { holder, signals, .. } = state;

        // A program that has seen its lease ending may prepare a hand-over without a guard.
        let is_seen =
            |lease_id| signals.get(&lease_id).is_some_and(|signal| signal.is_seen.load(Relaxed));
        holder.extend(now, |lease_id| !shared.is_drained.load(Relaxed) || is_seen(lease_id));
    }

    /// Updates whether the program asks for leases, and notes when a lease begins to wait in vain.
    fn update_activity(&mut self, state: &mut State, now: Instant, effects: &mut Effects) {
        state.update_activity(now, self.set.shared.term);

        let is_unused = state.active_until.is_none() && !state.untaken.is_empty();
        effects.has_unused_lease = is_unused && !self.was_unused;
        self.was_unused = is_unused;
    }

    /// Runs the timers of the `Holder`, and collects its requests to the voters.
    fn advance_holder(&self, state: &mut State, now: Now, effects: &mut Effects) {
        let was_stalled = state.holder.is_stalled();

        let quorum = lock(&self.set.shared.quorum);
        state.holder.handle_timeout(now, &quorum);
        while let Some(request) = state.holder.poll_request(now, &quorum) {
            effects.requests.push(request);
        }
        drop(quorum);

        effects.has_stalled = state.holder.is_stalled() && !was_stalled;
    }

    /// Updates whether this node leads, and ranks the candidates anew if its role has changed.
    fn update_role(&mut self, state: &mut State, now: Now, effects: &mut Effects) {
        let is_election = state.placement == Some(Placement::Election);
        let holder = &mut state.holder;
        state.leads = is_election
            && holder.held(now, 0).is_some_and(|lease_id| !holder.is_ending(now, lease_id));

        let role = state.role();
        effects.has_new_role = role != self.role;
        self.role = role;
        if effects.has_new_role {
            self.set.rank(state);
        }
    }

    fn apply(&mut self, state: &mut State, event: Event, effects: &mut Effects) {
        match event {
            Event::Won(lease_id) => self.queue_lease(state, lease_id, Inheritance::NONE),
            Event::Inherited(lease_id) => match state.offers.remove(&lease_id.slot) {
                Some((inheritance, outcome)) => {
                    self.queue_lease(state, lease_id, inheritance);
                    _ = outcome.send(Outcome::Taken);
                }
                None => self.queue_lease(state, lease_id, Inheritance::NONE),
            },
            Event::NotInherited(slot) => _ = state.offers.remove(&slot),
            Event::Superseded(slot) => {
                if let Some((_, outcome)) = state.offers.remove(&slot) {
                    _ = outcome.send(Outcome::Superseded);
                }
            }
            Event::Ending(lease_id) => self.handle_ending(state, lease_id, effects),
            Event::Lapsed(lease_id) => {
                effects.lapsed.push(lease_id.slot);
                if !state.is_kept && state.untaken.remove(&lease_id).is_some() {
                    effects.unused.push((lease_id, Inheritance::NONE));
                }
            }
            Event::Overdue(lease_id) => {
                effects.overdue.push(lease_id.slot);
                state.untaken.remove(&lease_id);
            }
        }
    }

    /// Queues a newly acquired lease until the application takes it with `Slots::next`.
    fn queue_lease(&mut self, state: &mut State, lease_id: LeaseId, inheritance: Inheritance) {
        state.untaken.insert(lease_id, inheritance);
        state.has_held = true;
        self.set.shared.won.add(1);
        self.asking_since = None;
    }

    /// Signals to the application that a lease is ending. A lease that it has not taken yet is
    /// passed on instead, unless the application needs it for the slot's state.
    fn handle_ending(&self, state: &mut State, lease_id: LeaseId, effects: &mut Effects) {
        let next = self.set.next_owner(state, lease_id.slot);
        if let Some(signal) = state.signals.get(&lease_id) {
            effects.signals.push((signal.clone(), next));
        }

        let Some(inheritance) = state.untaken.get(&lease_id) else { return };
        let stays_queued = match inheritance.handed {
            HandedState::Nothing => false,
            // The state is with the application, which must get the lease for it.
            HandedState::Pushed => !state.is_idle(),
            HandedState::State { .. } if state.is_kept => true,
            // If no node is left to take the state, the application may want to save it.
            HandedState::State { .. } => {
                let has_withdrawn = state.placement.is_none() || !state.needs.are_met();
                next.is_none() && has_withdrawn && state.users > 0
            }
        };
        if !stays_queued && let Some(inheritance) = state.untaken.remove(&lease_id) {
            effects.unused.push((lease_id, inheritance));
        }
    }

    /// Returns the time at which the step after the one at `now` is due, if any is.
    fn next_step_at(&self, state: &State, now: Instant) -> Option<Instant> {
        let deadline = state.holder.poll_timeout();
        // Each step makes a waiting `Slots::next` renew `active_until`.
        let renewal = state.active_until.map(|at| at.min(now + self.set.shared.term.0 / 2));
        let next_check = state.needs.next_check(now);

        [deadline, renewal, next_check].into_iter().flatten().min()
    }

    /// Carries out the actions of a step. The state must be unlocked, because they lock it again.
    fn perform(&self, effects: Effects) {
        let Set { shared, arrivals, task_waker, .. } = &*self.set;
        if effects.has_new_role
            && let Some(node) = shared.node.upgrade()
        {
            _ = shared.announce(&node, &lock(&shared.sets), None); // its shortest form still fits
            shared.recheck.notify_one();
            task_waker.notify_one(); // the slots that this node should request have changed
        }

        arrivals.notify_waiters();
        for (signal, next) in effects.signals {
            signal.raise(next);
        }
        for (lease_id, inheritance) in effects.unused {
            PendingHandOver::new(self.set.clone(), lease_id, inheritance).finish(None);
        }

        for (voter, request) in effects.requests {
            self.call_voter(voter, request);
        }

        for (slot, owner) in effects.misplaced {
            // The view alone moves no slot: the new owner may be unreachable, or may crash again.
            let answer = peers::poll(&self.set, owner).and_then(Result::ok);
            if answer == Some(Candidacy::Stable) {
                self.set.update(|state, now| state.holder.vacate(now.mono, slot));
            }
        }
    }

    /// Spawns a task that sends `request` to `voter`, and gives the result to the `Holder`.
    fn call_voter(&self, voter: NodeId, request: Request) {
        let set = self.set.clone();
        let replies = self.replies.clone();

        self.set.shared.runtime.spawn(async move {
            let answer = vote(&set.shared, voter, (&set.name, set.count), request).await;
            lock(&replies).insert(voter, describe_reply(&answer));
            set.update(|state, now| {
                let quorum = &mut lock(&set.shared.quorum);
                state.holder.handle_answer(now, quorum, voter, answer.as_ref().ok());
            });
        });
    }

    fn set_held(&mut self, held: usize) {
        let gauge = lock(&self.set.shared.held);
        gauge.set(gauge.get() + held as u64 - self.held as u64);
        self.held = held;
    }

    /// Counts and logs the problems among `effects`.
    fn warn_of(&self, effects: &Effects) {
        let Set { shared, name, .. } = &*self.set;
        let local = shared.runtime.id();

        let losses = [
            (&effects.lapsed, "no majority of the voters has renewed them"),
            (
                &effects.overdue,
                "they were ending, and were neither dropped nor handed over in time",
            ),
        ];
        for (slots, how) in losses {
            let Some(first) = slots.first() else { continue };
            let count = slots.len();
            shared.lost.add(count as u64);
            warn!(target: LOG, %local, name, count, first, "leases are lost: {how}");
        }

        if effects.has_stalled {
            let why = self.describe_replies();
            warn!(target: LOG, %local, name, "this node reaches no majority of the voters: {why}");
        }
        if effects.has_unused_lease {
            warn!(target: LOG, %local, name, "a lease has waited a whole term for `Slots::next`");
        }
    }

    /// Logs a warning after three terms of requesting slots without winning one, and then every
    /// fifteen terms. `count` is the number of slots being requested.
    fn warn_of_vacancies(&mut self, now: Instant, count: usize) {
        let Set { shared, name, .. } = &*self.set;
        if count == 0 {
            self.asking_since = None;
            return;
        }

        let since = *self.asking_since.get_or_insert(now);
        if now.since(since) >= shared.term.0 * 3 {
            self.asking_since = Some(now + shared.term.0 * 12);
            let local = shared.runtime.id();
            let why = self.describe_replies();
            warn!(target: LOG, %local, name, count, "no lease is granted: {why}");
        }
    }

    fn describe_replies(&self) -> String {
        let quorum = lock(&self.set.shared.quorum);
        let replies = lock(&self.replies);
        let said = |id| replies.get(&id).map_or("has not answered", String::as_str);

        let parts: Vec<_> = quorum.voters().map(|id| format!("voter {id} {}", said(id))).collect();
        chinwag::extension::printable(&parts.join("; "))
    }
}

impl Drop for Task {
    /// Unregisters the set, and wakes the callers of `Slots::next`, `Lease::ending` and
    /// `Lease::hand_over`, because their tasks can outlive the node.
    fn drop(&mut self) {
        lock(&self.set.shared.sets).retain(|_, set| !Arc::ptr_eq(set, &self.set));

        let (signals, _offers) = self.set.read(|state, _| {
            state.placement = None;
            state.is_open = false;
            state.untaken.clear();
            (mem::take(&mut state.signals), mem::take(&mut state.offers))
        });

        signals.values().for_each(|signal| signal.raise(None));
        self.set.arrivals.notify_waiters();
        self.set_held(0);
    }
}

/// Returns the words that follow "voter 1" in a warning about the voter's `answer`.
fn describe_reply(answer: &Result<Answer, Status>) -> String {
    let refusal = |verdict: &Verdict| match verdict {
        Verdict::Token(_) => Some("refuses the token, so compare the wall clocks".to_owned()),
        Verdict::HeldBy(holder) => Some(format!("has another holder, node {holder}")),
        Verdict::Refused => Some("keeps the slot for another holder".to_owned()),
        Verdict::Granted | Verdict::Outranked | Verdict::Superseded => None,
    };

    match answer {
        Err(status) => format!("fails: {status}"),
        Ok(Answer { state, verdicts, .. }) => {
            if *state == VoterState::Ready
                && let Some(refusal) = verdicts.iter().find_map(refusal)
            {
                return refusal;
            }
            describe(*state).to_owned()
        }
    }
}
