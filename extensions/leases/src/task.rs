//! The background task of a [`Set`]. It drives the `Holder`, calls the voters, and delays the
//! node's leave until the leases are given up.

use std::mem;
use std::sync::{Arc, Mutex};

use chinwag::protocol::time::Instant;
use chinwag::{Client, Code, Node, NodeId, Status, Watch, WorkGuard};
use futures_lite::future::or;
use tracing::warn;

use crate::hand_over::Passing;
use crate::machine::{Answer, Event, Ticket, Verdict};
use crate::service::{Cargo, Vote, Voting, vote};
use crate::set::{Set, Signal, State};
use crate::shared::{LOG, announce, lock};

struct Task {
    set: Arc<Set>,
    voters: Vec<Client<Voting>>,
    /// A description of each voter's latest reply, for use in log warnings.
    news: Arc<Mutex<Vec<String>>>,
    /// The number of held leases that this task has added to the node-wide `held` gauge.
    held: usize,
    /// The time since which this node has requested slots without winning one. It is moved into the
    /// future after a warning, to delay the next warning.
    asking_since: Option<Instant>,
}

/// Actions that are deferred until the state is unlocked.
#[derive(Default)]
struct Effects {
    signals: Vec<(Arc<Signal>, Option<NodeId>)>,
    /// Ending or expired leases that the application never took, and that the task must give up.
    unused: Vec<Ticket>,
    lapsed: Vec<u32>,
    overdue: Vec<u32>,
    votes: Vec<(usize, Vote)>,
}

/// Returns the background task that acquires and renews the leases of `set`. It ends when the set
/// has no handle and no lease left, or when the node ends.
pub(crate) fn run(
    node: &Node,
    set: Arc<Set>,
    mut watch: Watch,
    guard: WorkGuard,
) -> impl Future<Output = ()> + use<> {
    let voters: Vec<_> = set.shared.voters.iter().map(|id| node.client(*id)).collect();
    let news = Arc::new(Mutex::new(vec!["has not answered".to_owned(); voters.len()]));
    let mut task = Task { set: set.clone(), voters, news, held: 0, asking_since: None };
    async move {
        let (mut leaving, mut guard) = (Some(guard.leaving()), Some(guard));
        let mut alarm = set.shared.runtime.sleep_until(Instant::FAR_FUTURE);
        loop {
            alarm.reset(task.step().unwrap_or(Instant::FAR_FUTURE));
            if set.read(|state, _| !state.is_open && state.holder.is_settled()) {
                guard.take_if(|_| leaving.is_none());
                let mut sets = lock(&set.shared.sets);
                if set.state().users == 0 {
                    sets.remove(&set.name);
                    return;
                }
            }
            let leave = async {
                let Some(begun) = &mut leaving else { return std::future::pending().await };
                begun.await;
                leaving = None;
                set.withdraw_if(|_| true);
                true
            };
            let view = async {
                let is_alive = watch.next().await.is_some();
                while watch.try_next().is_some() {}
                is_alive && set.shared.node.upgrade().map(|node| set.follow(&node)).is_some()
            };
            let work = async {
                or(set.bell.notified(), &mut alarm).await;
                true
            };
            if !or(leave, or(view, work)).await {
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
        let is_leaving = set.shared.is_leaving();
        let mut state = set.state();
        let now = set.shared.runtime.now();
        if is_leaving {
            // The node's `drain_timeout` bounds the users that prepare a hand-over.
            let State { holder, seen_ending, .. } = &mut *state;
            seen_ending.iter().for_each(|ticket| holder.extend(now.mono, *ticket));
        }
        let was_candidate = state.is_candidate();
        state.holder.handle_timeout(now);
        let is_candidate = state.is_candidate();
        if is_candidate != was_candidate {
            let others: Vec<_> = state.candidates.iter().collect();
            set.rank(&mut state, &others);
        }
        state.is_open = state.is_competing;
        while let Some(event) = state.holder.poll_event() {
            self.apply(&mut state, event, &mut effects);
        }
        for voter in 0..self.voters.len() {
            let asks = state.holder.poll_asks(now.mono, voter);
            effects.votes.extend(asks.map(|asks| (voter, set.vote(asks))));
        }
        let (deadline, (held, asking)) =
            (state.holder.poll_timeout(), state.holder.counts(now.mono));
        drop(state);
        if is_candidate != was_candidate {
            self.announce(is_candidate);
        }
        self.set_held(held);
        self.warn_of_vacancies(now.mono, asking);
        self.perform(effects);
        deadline
    }

    fn apply(&mut self, state: &mut State, event: Event, effects: &mut Effects) {
        match event {
            Event::Won(ticket) | Event::Inherited(ticket) => {
                let is_heir = matches!(event, Event::Inherited(_));
                let offer = is_heir.then(|| state.offers.remove(&ticket.slot)).flatten();
                let (cargo, won) = offer.unzip();
                state.untaken.insert(ticket, cargo.unwrap_or(Cargo::Nothing));
                won.map(|won| won.send(()));
                self.set.shared.won.add(1);
                self.asking_since = None;
            }
            Event::NotInherited(slot) => _ = state.offers.remove(&slot),
            Event::Ending(ticket) => {
                let next = self.set.next_owner(state, ticket.slot);
                effects.signals.extend(state.signals.remove(&ticket).map(|signal| (signal, next)));
                // A lease with handed-over state stays queued, so that the application can pass the
                // state on.
                if matches!(state.untaken.get(&ticket), Some(Cargo::Nothing)) {
                    state.untaken.remove(&ticket);
                    effects.unused.push(ticket);
                }
            }
            Event::Lapsed(ticket) => {
                effects.lapsed.push(ticket.slot);
                effects.unused.extend(state.untaken.remove(&ticket).map(|_| ticket));
            }
            Event::Overdue(ticket) => {
                effects.overdue.push(ticket.slot);
                state.untaken.remove(&ticket);
            }
        }
    }

    fn perform(&self, effects: Effects) {
        let Set { shared, name, arrivals, .. } = &*self.set;
        arrivals.notify_waiters();
        effects.signals.into_iter().for_each(|(signal, next)| signal.raise(next));
        for ticket in effects.unused {
            Passing::new(self.set.clone(), ticket).finish(None);
        }
        for (voter, request) in effects.votes {
            let (set, news) = (self.set.clone(), self.news.clone());
            let call = vote(self.voters[voter].clone(), shared.term, request);
            shared.runtime.spawn(async move {
                let answer = call.await;
                set.update(|state, now| {
                    state.holder.handle_answer(now, voter, answer.as_ref().ok());
                });
                note(&set, &news, voter, &answer);
            });
        }
        for (slots, how) in [
            (effects.lapsed, "no majority of the voters has renewed them"),
            (effects.overdue, "they were ending, and were neither dropped nor handed over in time"),
        ] {
            let Some(first) = slots.first() else { continue };
            let (local, count) = (shared.runtime.id(), slots.len());
            shared.lost.add(count as u64);
            warn!(target: LOG, %local, name, count, first, "leases are lost: {how}");
        }
    }

    fn set_held(&mut self, held: usize) {
        let gauge = lock(&self.set.shared.held);
        gauge.set(gauge.get() + held as u64 - mem::replace(&mut self.held, held) as u64);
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

    /// Updates this node's metadata after it has lost (`is_back` is `false`) or regained contact
    /// with a majority of the voters, so that the other nodes reassign its slots. Logs a loss.
    fn announce(&self, is_back: bool) {
        let Set { shared, name, bell, .. } = &*self.set;
        let Some(node) = shared.node.upgrade() else { return };
        _ = announce(&node, &lock(&shared.sets), None); // cannot overflow: same entry length
        shared.recheck.notify_one();
        bell.notify_one(); // the slots that this node should request have changed
        if !is_back {
            let (local, why) = (node.id(), self.news());
            warn!(target: LOG, %local, name, "this node reaches no majority of the voters: {why}");
        }
    }

    fn news(&self) -> String {
        let news = self.set.shared.voters.iter().zip(lock(&self.news).clone());
        news.map(|(id, said)| format!("voter {id} {said}")).collect::<Vec<_>>().join("; ")
    }
}

impl Drop for Task {
    /// Unregisters the set, and wakes the callers of `Slots::next` and `Lease::ending`, because
    /// their tasks can outlive the node.
    fn drop(&mut self) {
        lock(&self.set.shared.sets).retain(|_, set| !Arc::ptr_eq(set, &self.set));
        let signals = self.set.read(|state, _| {
            (state.is_competing, state.is_open) = (false, false);
            state.untaken.clear();
            mem::take(&mut state.signals)
        });
        signals.values().for_each(|signal| signal.raise(None));
        self.set.arrivals.notify_waiters();
        self.set_held(0);
    }
}

/// Stores a description of a voter's `answer` in `news`, for later warnings. Logs it at once if the
/// voter has newly refused the whole message, for example because its settings differ.
fn note(set: &Set, news: &Mutex<Vec<String>>, voter: usize, answer: &Result<Answer, Status>) {
    let has = |answer: &Answer, is_so: fn(&Verdict) -> bool| answer.verdicts.iter().any(is_so);
    let said = match answer {
        Err(status) => format!("fails: {status}"),
        Ok(answer) if !answer.is_ready => "has just started".to_owned(),
        Ok(answer) if has(answer, |it| matches!(it, Verdict::Token(_))) => {
            "refuses the token, so compare the wall clocks".to_owned()
        }
        Ok(answer) if has(answer, |it| *it == Verdict::Refused) => "has another holder".to_owned(),
        Ok(_) => "answers".to_owned(),
    };
    let is_new = mem::replace(&mut lock(news)[voter], said.clone()) != said;
    if is_new && answer.as_ref().is_err_and(|status| status.code == Code::AppError) {
        let (local, id) = (set.shared.runtime.id(), set.shared.voters[voter]);
        warn!(target: LOG, %local, name = set.name, "voter {id} {said}");
    }
}
