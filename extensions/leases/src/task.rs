//! The background task of a [`Set`]. It drives the `Holder`, and calls the voters.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Status, Watch};
use futures_lite::future::or;
use tracing::warn;

use crate::hand_over::Passing;
use crate::machine::{Answer, Event, Request, Ticket, Verdict, VoterState};
use crate::marks::Role;
use crate::peers;
use crate::readiness::describe;
use crate::service::{Candidacy, Cargo, Inheritance, Outcome, vote};
use crate::set::{Placement, Set, Signal, State};
use crate::shared::{LOG, lock};

struct Task {
    set: Arc<Set>,
    /// A description of each voter's latest reply, for use in log warnings.
    news: Arc<Mutex<BTreeMap<NodeId, String>>>,
    /// This node's role at the end of the last step.
    role: Option<Role>,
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
    unused: Vec<(Ticket, Inheritance)>,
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
    let (role, news, asking_since) = (set.state().role(), Arc::default(), None);
    let mut task = Task { set: set.clone(), news, role, held: 0, asking_since, was_unused: false };
    async move {
        let mut alarm = set.shared.runtime.sleep_until(Instant::FAR_FUTURE);
        loop {
            alarm.reset(task.step().unwrap_or(Instant::FAR_FUTURE));
            if set.is_settled(&set.state()) {
                let mut sets = lock(&set.shared.sets);
                if set.state().users == 0 {
                    sets.remove(&set.name);
                    return;
                }
            }
            let view = async {
                let is_alive = watch.next().await.is_some();
                while watch.try_next().is_some() {}
                is_alive && set.shared.node.upgrade().map(|node| set.follow(&node)).is_some()
            };
            let work = async {
                or(set.task_waker.notified(), &mut alarm).await;
                true
            };
            if !or(view, work).await {
                return;
            }
        }
    }
}

impl Task {
    /// Advances the `Holder`, handles its events, and sends its requests to the voters. Returns the
    /// time at which the next step is due.
    fn step(&mut self) -> Option<Instant> {
        let (set, mut effects) = (self.set.clone(), Effects::default());
        let (shared, is_leaving) = (&set.shared, set.shared.is_leaving());
        let mut state = set.state();
        let (now, was_stalled) = (shared.runtime.now(), state.holder.is_stalled());
        if is_leaving {
            // A program that has seen its lease ending may prepare a hand-over without a guard.
            let State { holder, signals, .. } = &mut *state;
            let is_seen = |ticket| signals.get(&ticket).is_some_and(|it| it.is_seen.load(Relaxed));
            holder.extend(now.mono, |it| !shared.is_drained.load(Relaxed) || is_seen(it));
        }
        state.update_activity(now.mono, shared.term);
        let is_unused = state.active_until.is_none() && !state.untaken.is_empty();
        effects.has_unused_lease = !mem::replace(&mut self.was_unused, is_unused) && is_unused;

        let quorum = lock(&shared.quorum);
        state.holder.handle_timeout(now, &quorum);
        effects.requests.extend(std::iter::from_fn(|| state.holder.poll_request(now, &quorum)));
        drop(quorum);
        effects.has_stalled = state.holder.is_stalled() && !was_stalled;
        state.leads = state.placement == Some(Placement::Election)
            && state.holder.held(now, 0).is_some_and(|it| !state.holder.is_ending(now, it));
        effects.has_new_role = mem::replace(&mut self.role, state.role()) != self.role;
        if effects.has_new_role {
            set.rank(&mut state);
        }
        state.is_open = state.placement.is_some();
        while let Some(event) = state.holder.poll_event() {
            self.apply(&mut state, event, &mut effects);
        }
        let misplaced = state.holder.misplaced(now.mono).into_iter();
        effects
            .misplaced
            .extend(misplaced.filter_map(|it| Some((it, set.next_owner(&state, it)?))));
        let (deadline, (held, asking)) = (state.holder.poll_timeout(), state.holder.counts());
        // Each step makes a waiting `Slots::next` renew `active_until`.
        let renewal = state.active_until.map(|at| at.min(now.mono + shared.term.0 / 2));
        drop(state);
        self.set_held(held);
        self.warn_of_vacancies(now.mono, asking);
        self.warn_of(&effects);
        self.perform(effects);
        deadline.into_iter().chain(renewal).min()
    }

    fn apply(&mut self, state: &mut State, event: Event, effects: &mut Effects) {
        match event {
            Event::Won(ticket) | Event::Inherited(ticket) => {
                let is_heir = matches!(event, Event::Inherited(_));
                let offer = is_heir.then(|| state.offers.remove(&ticket.slot)).flatten();
                let (inheritance, outcome) = offer.unzip();
                state.untaken.insert(ticket, inheritance.unwrap_or(Inheritance::NONE));
                state.has_held = true;
                outcome.map(|outcome| outcome.send(Outcome::Taken));
                self.set.shared.won.add(1);
                self.asking_since = None;
            }
            Event::NotInherited(slot) => _ = state.offers.remove(&slot),
            Event::Superseded(slot) => {
                state.offers.remove(&slot).map(|(_, outcome)| outcome.send(Outcome::Superseded));
            }
            Event::Ending(ticket) => {
                let next = self.set.next_owner(state, ticket.slot);
                effects.signals.extend(state.signals.get(&ticket).map(|it| (it.clone(), next)));
                let is_last = next.is_none() && state.placement.is_none() && state.users > 0;
                let stays_queued = |it: &Inheritance| match it.cargo {
                    Cargo::Nothing => false,
                    // The state is with the application, which must get the lease for it.
                    Cargo::Pushed => !state.is_idle(),
                    // No node is left to take the state, but the application may want to save it.
                    Cargo::State { .. } => is_last,
                };
                if !state.untaken.get(&ticket).is_some_and(stays_queued) {
                    effects.unused.extend(state.untaken.remove(&ticket).map(|it| (ticket, it)));
                }
            }
            Event::Lapsed(ticket) => {
                effects.lapsed.push(ticket.slot);
                let queued = state.untaken.remove(&ticket);
                effects.unused.extend(queued.map(|_| (ticket, Inheritance::NONE)));
            }
            Event::Overdue(ticket) => {
                effects.overdue.push(ticket.slot);
                state.untaken.remove(&ticket);
            }
        }
    }

    fn perform(&self, effects: Effects) {
        let Set { shared, arrivals, task_waker, .. } = &*self.set;
        if let Some(node) = shared.node.upgrade().filter(|_| effects.has_new_role) {
            _ = shared.announce(&node, &lock(&shared.sets), None); // the entry keeps its length
            shared.recheck.notify_one();
            task_waker.notify_one(); // the slots that this node should request have changed
        }
        arrivals.notify_waiters();
        effects.signals.into_iter().for_each(|(signal, next)| signal.raise(next));
        for (ticket, inheritance) in effects.unused {
            Passing::new(self.set.clone(), ticket, inheritance).finish(None);
        }
        for (voter, request) in effects.requests {
            let (set, news) = (self.set.clone(), self.news.clone());
            shared.runtime.spawn(async move {
                let answer = vote(&set.shared, voter, (&set.name, set.count), request).await;
                lock(&news).insert(voter, news_of(&answer));
                set.update(|state, now| {
                    let quorum = &mut lock(&set.shared.quorum);
                    state.holder.handle_answer(now, quorum, voter, answer.as_ref().ok());
                });
            });
        }
        for (slot, owner) in effects.misplaced {
            let answer = peers::poll(&self.set, owner).and_then(Result::ok);
            if answer.is_some_and(|peer| peer.candidacy == Candidacy::Stable) {
                self.set.update(|state, now| state.holder.vacate(now.mono, slot));
            }
        }
    }

    fn set_held(&mut self, held: usize) {
        let gauge = lock(&self.set.shared.held);
        gauge.set(gauge.get() + held as u64 - mem::replace(&mut self.held, held) as u64);
    }

    /// Counts and logs the problems among `effects`.
    fn warn_of(&self, effects: &Effects) {
        let Set { shared, name, .. } = &*self.set;
        let local = shared.runtime.id();
        for (slots, how) in [
            (&effects.lapsed, "no majority of the voters has renewed them"),
            (
                &effects.overdue,
                "they were ending, and were neither dropped nor handed over in time",
            ),
        ] {
            let (Some(first), count) = (slots.first(), slots.len()) else { continue };
            shared.lost.add(count as u64);
            warn!(target: LOG, %local, name, count, first, "leases are lost: {how}");
        }
        if effects.has_stalled {
            let why = self.news();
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
        self.asking_since = self.asking_since.or(Some(now)).filter(|_| count > 0);
        if self.asking_since.is_some_and(|since| now.since(since) >= shared.term.0 * 3) {
            self.asking_since = Some(now + shared.term.0 * 12);
            let local = shared.runtime.id();
            warn!(target: LOG, %local, name, count, "no lease is granted: {}", self.news());
        }
    }

    fn news(&self) -> String {
        let (quorum, news) = (lock(&self.set.shared.quorum), lock(&self.news));
        let said = |id| news.get(&id).map_or("has not answered", String::as_str);
        quorum.voters().map(|id| format!("voter {id} {}", said(id))).collect::<Vec<_>>().join("; ")
    }
}

impl Drop for Task {
    /// Unregisters the set, and wakes the callers of `Slots::next`, `Lease::ending` and
    /// `Lease::hand_over`, because their tasks can outlive the node.
    fn drop(&mut self) {
        lock(&self.set.shared.sets).retain(|_, set| !Arc::ptr_eq(set, &self.set));
        let (signals, _offers) = self.set.read(|state, _| {
            (state.placement, state.is_open) = (None, false);
            state.untaken.clear();
            (mem::take(&mut state.signals), mem::take(&mut state.offers))
        });
        signals.values().for_each(|signal| signal.raise(None));
        self.set.arrivals.notify_waiters();
        self.set_held(0);
    }
}

/// Returns the words that follow "voter 1" in a warning about the voter's `answer`.
fn news_of(answer: &Result<Answer, Status>) -> String {
    let refusal = |verdict: &Verdict| match verdict {
        Verdict::Token(_) => Some("refuses the token, so compare the wall clocks".to_owned()),
        Verdict::HeldBy(holder) => Some(format!("has another holder, node {holder}")),
        Verdict::Refused => Some("keeps the slot for another holder".to_owned()),
        Verdict::Granted | Verdict::Outranked | Verdict::Superseded => None,
    };
    match answer {
        Err(status) => format!("fails: {status}"),
        Ok(Answer { state, verdicts, .. }) => {
            let refusal = verdicts.iter().find_map(refusal).filter(|_| *state == VoterState::Ready);
            refusal.unwrap_or_else(|| describe(*state).to_owned())
        }
    }
}
