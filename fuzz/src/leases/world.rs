//! [`World`]: the nodes, the network between them, and the oracle.

use std::mem;
use std::time::Duration;

use chinwag_core::time::nanos;
use chinwag_leases::machine::{Answer, Event, LeaseId, Request, Takeover};

use super::node::{Clock, Node, id};
use super::{NODES, SLOTS, T, TERM, W};
use crate::log;

/// The most late messages and old offers that are kept for repetition.
const KEPT_MAX: usize = 32;

/// Counts of the events in one run, so that a test can check that its inputs reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Leases on vacant slots.
    pub won: u64,
    /// Leases of heirs.
    pub inherited: u64,
    /// Leases that were not renewed in time.
    pub lapsed: u64,
    /// Offers that were refused because of a later lease.
    pub superseded: u64,
}

/// A set of links, with one bit for each pair of a caller and a voter.
#[derive(Clone, Copy, Debug)]
pub struct Links(pub u32);

impl Links {
    /// All links.
    pub const ALL: Self = Self(u32::MAX);

    /// Returns the links from each of `callers` to each of `voters`.
    pub fn between(callers: &[usize], voters: &[usize]) -> Self {
        let bits = callers.iter().flat_map(|a| voters.iter().map(move |v| 1 << (a * NODES + v)));
        Self(bits.fold(0, |all, bit| all | bit))
    }

    /// Returns the links from `caller` to all voters.
    pub fn from_node(caller: usize) -> Self {
        Self(((1 << NODES) - 1) << (caller * NODES))
    }

    /// Returns these links without those between `some` and `others`, in both directions. A node
    /// still reaches itself.
    #[must_use]
    pub fn cut(self, some: &[usize], others: &[usize]) -> Self {
        let own = (0..NODES).fold(0, |all, it| all | Self::between(&[it], &[it]).0);
        Self(self.0 & (own | !(Self::between(some, others).0 | Self::between(others, some).0)))
    }

    /// Returns these links without any of the nodes `paused`, which then do not run.
    #[must_use]
    pub fn pause(self, paused: &[usize]) -> Self {
        let all: Vec<_> = (0..NODES).collect();
        Self(self.0 & !Self::between(paused, &all).0 & !Self::between(&all, paused).0)
    }

    fn has(self, caller: usize, voter: usize) -> bool {
        self.0 >> (caller * NODES + voter) & 1 == 1
    }

    fn runs(self, node: usize) -> bool {
        self.0 & Self::from_node(node).0 != 0
    }
}

/// Five nodes that vote and compete. Every method panics if the machines break their promise.
pub struct World {
    pub(super) nodes: [Node; NODES],
    /// Requests whose callers have given up, or that arrive again, with their callers and voters.
    strays: Vec<(usize, usize, Request)>,
    /// Leases that were passed on, and can be offered at any later time.
    offered: Vec<LeaseId>,
    latest: [Option<LeaseId>; SLOTS as usize],
    /// The last lease of each slot that has lapsed.
    lapsed: [Option<LeaseId>; SLOTS as usize],
    starts: u64,
    pub(super) reached: Reached,
    /// Whether every request says that its sender is stable.
    pub(super) claims_stability: bool,
    /// The competing nodes in the order of their rank, for [`World::run_for`].
    pub ranking: Vec<usize>,
    /// Whether programs keep using a lease that is ending, in [`World::run_for`].
    pub ignores_endings: bool,
    /// Whether a lease may begin without the state of the one before.
    pub may_lose: bool,
}

impl World {
    /// Starts all nodes with the same `voters`. None competes yet.
    pub fn new(clocks: [Clock; NODES], voters: &[usize]) -> Self {
        Self {
            nodes: std::array::from_fn(|host| Node::new(clocks[host], voters, host as u64)),
            strays: Vec::new(),
            offered: Vec::new(),
            latest: Default::default(),
            lapsed: Default::default(),
            starts: NODES as u64,
            reached: Reached::default(),
            claims_stability: false,
            ranking: Vec::new(),
            ignores_endings: false,
            may_lose: true,
        }
    }

    /// Lets `time` pass, in which no node runs.
    pub fn wait(&mut self, time: Duration) {
        self.nodes.iter_mut().for_each(|node| node.clock.advance(time, false));
    }

    /// Suspends `host` for `time`, in which the others run as in [`World::run_for`].
    pub fn suspend(&mut self, host: usize, time: Duration) {
        let mut clock = self.nodes[host].clock;
        clock.advance(time, true);
        let (mut left, links) = (time, Links::ALL.pause(&[host]));
        while !left.is_zero() {
            let step = left.min(W);
            left -= step;
            self.wait(step);
            self.nodes[host].clock = clock;
            self.tick(links);
        }
    }

    /// Restarts the process on `host` with `voters`. Calls go to one run of a node.
    pub fn restart(&mut self, host: usize, voters: &[usize]) {
        for node in &mut self.nodes {
            let lost = node.calls.extract_if(.., |call| call.to == host && call.answer.is_none());
            lost.collect::<Vec<_>>().iter().for_each(|call| node.finish(call, None));
        }
        (0..NODES).for_each(|voter| self.fail_calls(host, voter));
        self.strays.retain(|(_, to, _)| *to != host);
        self.starts += 1;
        self.nodes[host] = Node::new(self.nodes[host].clock, voters, self.starts);
    }

    /// Fails the open calls from `caller` to `voter`. Their requests can still arrive later.
    pub(super) fn fail_calls(&mut self, caller: usize, voter: usize) {
        let node = &mut self.nodes[caller];
        for call in node.calls.extract_if(.., |call| call.to == voter).collect::<Vec<_>>() {
            node.finish(&call, None);
            if call.answer.is_none() && !call.request.asks.is_empty() {
                keep(&mut self.strays, (caller, voter, call.request));
            }
        }
    }

    /// Delivers one of the requests whose calls have failed, also if it has arrived before.
    pub(super) fn deliver_stray(&mut self, choice: usize) {
        if let Some((caller, voter, request)) = pick(&self.strays, choice).cloned() {
            self.vote(caller, voter, request);
        }
    }

    fn vote(&mut self, caller: usize, voter: usize, mut request: Request) -> Answer {
        request.is_stable |= self.claims_stability;
        let (node, from) = (&mut self.nodes[voter], id(caller));
        let answer = node.voter.handle_request(
            node.clock.now,
            &node.quorum,
            from,
            ("slots", SLOTS),
            &request,
        );
        log(|| format!("  {caller} asks {voter}: {request:?} -> {answer:?}"));
        answer.expect("the name is within the limits")
    }

    /// Delivers the requests on the links `asks`, and then the answers on the links `answers`. A
    /// node without any link in `asks` is paused.
    pub fn exchange(&mut self, asks: Links, answers: Links) {
        for a in (0..NODES).filter(|a| asks.runs(*a)) {
            // After a pause, a node can read an answer before it looks at its timers.
            self.deliver(a, Links(0), answers);
            self.advance(a);
            if self.deliver(a, asks, answers) {
                self.advance(a);
            }
        }
    }

    /// Moves the calls of node `a` on. Returns whether any has ended.
    fn deliver(&mut self, a: usize, asks: Links, answers: Links) -> bool {
        let mut has_answer = false;
        for mut call in mem::take(&mut self.nodes[a].calls) {
            if call.answer.is_none() && asks.has(a, call.to) {
                call.answer = Some(self.vote(a, call.to, call.request.clone()));
            }
            if call.answer.is_some() && answers.has(a, call.to) {
                self.nodes[a].finish(&call, call.answer.as_ref());
                has_answer = true;
            } else {
                self.nodes[a].calls.push(call);
            }
        }
        has_answer
    }

    /// Lets a node do what is due, and judges the result.
    fn advance(&mut self, a: usize) {
        self.nodes[a].advance();
        while let Some(event) = self.nodes[a].holder.poll_event() {
            log(|| format!("  node {a}: {event:?}"));
            match event {
                Event::Won(lease_id) | Event::Inherited(lease_id) => self.begin(a, lease_id, event),
                Event::Superseded(slot) => self.supersede(self.nodes[a].heir_of[slot as usize]),
                Event::Lapsed(lease_id) => {
                    self.lapsed[lease_id.slot as usize] = Some(lease_id);
                    self.reached.lapsed += 1;
                }
                Event::NotInherited(_) | Event::Ending(_) | Event::Overdue(_) => {}
            }
        }
        for slot in 0..SLOTS {
            let (latest, lapsed) = (self.latest[slot as usize], self.lapsed[slot as usize]);
            for (_, held) in self.held(slot) {
                assert!(Some(held) == latest, "slot {slot} is held twice");
                assert!(Some(held) != lapsed, "a lease is held again after its lapse");
            }
        }
    }

    fn begin(&mut self, a: usize, lease_id: LeaseId, event: Event) {
        let before = self.latest[lease_id.slot as usize].replace(lease_id);
        assert!(before.is_none_or(|it| it.token < lease_id.token), "a token has not risen");
        if event == Event::Inherited(lease_id) {
            let giver = self.nodes[a].heir_of[lease_id.slot as usize];
            assert_eq!(giver, before, "an heir has stale state");
            self.reached.inherited += 1;
        } else {
            assert!(self.may_lose || before.is_none(), "state was lost without need");
            self.reached.won += 1;
        }
        self.nodes[a].leases.push(lease_id);
    }

    fn supersede(&mut self, offered: Option<LeaseId>) {
        assert!(!self.latest.contains(&offered), "the latest state was refused as outdated");
        self.reached.superseded += 1;
    }

    fn held(&mut self, slot: u32) -> impl Iterator<Item = (usize, LeaseId)> {
        let nodes = self.nodes.iter_mut().enumerate();
        nodes.filter_map(move |(host, it)| Some((host, it.holder.held(it.clock.now, slot)?)))
    }

    /// Returns the node that holds the first slot, if any.
    pub fn holder(&mut self) -> Option<usize> {
        self.held(0).next().map(|(host, _)| host)
    }

    /// Releases one of the leases that `host` has or has passed on.
    pub(super) fn release(&mut self, host: usize, choice: usize) {
        let node = &mut self.nodes[host];
        let all: Vec<_> = node.passed.iter().map(|it| it.0).chain(node.leases.clone()).collect();
        if let Some(&lease_id) = pick(&all, choice) {
            node.leases.retain(|it| *it != lease_id);
            node.passed.retain(|it| it.0 != lease_id);
            node.holder.release(node.clock.now.mono, lease_id);
        }
    }

    /// Passes the newest lease of `giver` on, and offers it to `heir`.
    pub fn pass(&mut self, giver: usize, heir: usize) {
        let node = &mut self.nodes[giver];
        let Some(lease_id) = node.leases.pop() else { return };
        node.holder.pass(lease_id);
        node.passed.push((lease_id, node.clock.now.mono));
        keep(&mut self.offered, lease_id);
        self.offer(heir, lease_id);
    }

    /// Stops renewing the leases that `host` has passed on.
    pub(super) fn unreserve(&mut self, host: usize) {
        let node = &mut self.nodes[host];
        node.passed.iter().for_each(|(lease_id, _)| node.holder.unreserve(*lease_id));
    }

    /// Offers `heir` one of the leases that were ever passed on, counted from the newest.
    pub fn repeat_offer(&mut self, heir: usize, choice: usize) {
        if let Some(&lease_id) = pick(&self.offered, choice) {
            self.offer(heir, lease_id);
        }
    }

    fn offer(&mut self, heir: usize, lease_id: LeaseId) {
        self.advance(heir);
        let node = &mut self.nodes[heir];
        match node.holder.inherit(node.clock.now.mono, lease_id) {
            Takeover::Begun => node.heir_of[lease_id.slot as usize] = Some(lease_id),
            Takeover::Done | Takeover::Superseded => self.supersede(Some(lease_id)),
            Takeover::Busy => {}
        }
    }

    /// Runs all nodes for `time` with only `links`. The nodes of [`World::ranking`] compete, and
    /// their programs hand each ending lease over.
    pub fn run_for(&mut self, time: Duration, links: Links) {
        for _ in 0..time.as_nanos().div_ceil((W / 4).as_nanos()) {
            self.wait(W / 4);
            self.tick(links);
        }
    }

    fn tick(&mut self, links: Links) {
        for a in (0..NODES).filter(|a| links.runs(*a)) {
            if self.ranking.contains(&a) {
                self.run_program(a, links);
            }
            let (now, calls) = (self.nodes[a].clock.now.mono, &self.nodes[a].calls);
            let late = calls.iter().filter(|call| now >= call.sent + 3 * W).map(|call| call.to);
            late.collect::<Vec<_>>().into_iter().for_each(|voter| self.fail_calls(a, voter));
        }
        self.exchange(links, links);
    }

    /// Does what the task of a set and the hand-overs do on node `a`.
    fn run_program(&mut self, a: usize, links: Links) {
        let is_candidate = |b: &usize| links.has(a, *b) && !self.nodes[*b].holder.is_stalled();
        let owners: Vec<_> = self.ranking.iter().copied().filter(is_candidate).collect();
        let is_stable = |it: &Node| it.quorum.is_stable(it.clock.now.mono);
        let heir = owners.iter().copied().find(|b| *b == a || is_stable(&self.nodes[*b]));
        let (node, latest) = (&mut self.nodes[a], self.latest);
        let now = node.clock.now;
        node.holder.compete(|_| owners.first() == Some(&a));
        if heir.is_some_and(|heir| heir != a) {
            (0..SLOTS).for_each(|slot| node.holder.vacate(now.mono, slot));
        }
        if !self.ignores_endings {
            let ending = node.leases.extract_if(.., |it| node.holder.is_ending(now, *it));
            node.passed.extend(ending.map(|lease_id| (lease_id, now.mono)));
        }
        for (lease_id, since) in mem::take(&mut node.passed) {
            let node = &mut self.nodes[a];
            if !latest.contains(&Some(lease_id)) {
                node.holder.release(now.mono, lease_id);
                continue;
            }
            node.passed.push((lease_id, since));
            if now.mono < since + TERM.ending_max() {
                node.holder.pass(lease_id);
            } else {
                node.holder.unreserve(lease_id);
            }
            // Between two offers, the heir has time for an attempt of its own.
            let is_due = (now.mono.as_nanos() / nanos(W)).is_multiple_of(4) || now.mono == since;
            heir.into_iter().filter(|_| is_due).for_each(|heir| self.offer(heir, lease_id));
        }
    }

    /// Ends the faults, and waits until every slot has had one lease for longer than a term.
    pub fn settle(&mut self) {
        let latest_wall = self.nodes.iter().map(|node| node.clock.now.wall).max();
        for node in &mut self.nodes {
            (node.clock.now.wall, node.clock.rates) = (latest_wall.unwrap_or_default(), (100, 100));
        }
        if self.ranking.is_empty() {
            self.ranking = (0..NODES).collect();
        }
        (self.ignores_endings, self.claims_stability) = (false, false);
        let (mut steady, mut lasted) = (Vec::new(), Duration::ZERO);
        for _ in 0..400 {
            self.wait(W / 2);
            self.tick(Links::ALL);
            let held: Vec<_> = (0..SLOTS).filter_map(|slot| self.held(slot).next()).collect();
            lasted += W / 2;
            if held.len() < SLOTS as usize || held != steady {
                (steady, lasted) = (held, Duration::ZERO);
            } else if lasted > T + W {
                return;
            }
        }
        panic!("slots have no lasting holder");
    }
}

fn keep<T>(kept: &mut Vec<T>, new: T) {
    if kept.len() == KEPT_MAX {
        kept.remove(0);
    }
    kept.push(new);
}

/// Returns one of `items`, counted from the newest, unless there is none.
fn pick<T>(items: &[T], choice: usize) -> Option<&T> {
    items.iter().nth_back(choice.checked_rem(items.len())?)
}
