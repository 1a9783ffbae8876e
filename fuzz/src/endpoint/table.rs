//! Checks one connection table against a model built only from its inputs and actions.
//!
//! Calls go only to the held run (the process lifetime that the view has for a member), and do so
//! whenever a connection to it is usable. No peer is dialled twice or during a backoff. Only idle
//! connections of non-members are closed to make room, and each host has a limit on those. A
//! departed run loses its connections, but not before the view is published.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag_core::__driver::TableExt;
use chinwag_core::__driver::endpoint::{BACKOFF_MAX, BACKOFF_MIN, STRANGER_IDLE_MIN};
use chinwag_core::endpoint::{Action, Close, ConnectionId, NoConnection, Table};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::{Destination, Event, Member};
use chinwag_core::rpc::{Hello, PeerHello};
use chinwag_core::time::Instant;

use super::{Reached, addr};
use crate::input::Input;
use crate::log;
use crate::stream::any_peer_hello;

const LOCAL: NodeId = NodeId::new(1);
const IDS: [NodeId; 3] = [NodeId::new(0), LOCAL, NodeId::new(2)];
/// The connections of non-members that one host may have, under each `connections_max` used here
/// (§5.7.8).
const HOST_SHARE: usize = 8;

#[derive(Debug, Default)]
struct Known {
    target: Option<Destination>,
    from: Option<SocketAddr>,
    peer: Option<PeerHello>,
    used_at: Option<Instant>,
    is_retired: bool,
    is_closing: bool,
}

struct Story {
    table: Table,
    connections_max: usize,
    now: Instant,
    open: BTreeMap<ConnectionId, Known>,
    last: Option<ConnectionId>,
    routes: BTreeMap<NodeId, ConnectionId>,
    /// The members according to all events so far. `held` also has the departed ones until the view
    /// is published.
    view: BTreeMap<NodeId, Member>,
    held: BTreeMap<NodeId, Member>,
    gone: Vec<Member>,
    failed_at: BTreeMap<(SocketAddr, Option<NodeId>), Instant>,
    reached: Reached,
}

pub(super) fn run(mut input: Input<'_>) -> Reached {
    let connections_max = input.one_of(&[3, 12, 24]);
    let mut story = Story {
        table: Table::new(LOCAL, connections_max, input.u8().into()),
        connections_max,
        now: Instant::ZERO,
        open: BTreeMap::new(),
        last: None,
        routes: BTreeMap::new(),
        view: BTreeMap::new(),
        held: BTreeMap::new(),
        gone: Vec::new(),
        failed_at: BTreeMap::new(),
        reached: Reached::default(),
    };
    while !input.is_empty() {
        story.step(&mut input);
        story.take_actions(false);
        story.check();
    }
    for id in std::mem::take(&mut story.open).into_keys() {
        story.table.handle_closed(story.now, id, None);
    }
    story.take_actions(false);
    story.check();
    story.reached
}

impl Story {
    fn step(&mut self, input: &mut Input<'_>) {
        let (kind, id, at) = (input.below(12), input.one_of(&IDS), addr(input.below(3)));
        let epoch = Epoch::new(input.one_of(&[1, 2, 3]));
        let chosen = self.open.keys().rev().nth(input.below(self.open.len().max(1))).copied();
        log(|| format!("{kind}: node {id} run {epoch} at {at}, {chosen:?}"));
        match (kind, chosen) {
            (0, _) => self.now = self.now + Duration::from_millis(input.one_of(&[10, 400, 3_000])),
            (1, _) => {
                let (id, epoch) = (input.bit().then_some(id), input.bit().then_some(epoch));
                let mut to = Destination::new(at, id);
                to.epoch = epoch;
                self.connect(to);
            }
            (2, _) => _ = self.table.keep(self.now, &[Destination::new(at, Some(id))]),
            (3 | 4, _) => self.accept(at, input.bit()),
            (5 | 6, Some(chosen)) => {
                self.greet(chosen, &Member::new(id, epoch, at), input.u8() > 240);
            }
            (7, Some(chosen)) => {
                self.table.handle_retired(chosen);
                self.known(chosen).is_retired = true;
            }
            (8, Some(chosen)) => {
                let known = self.open.remove(&chosen).expect("it is open");
                let failed = known.target.filter(|_| known.peer.is_none());
                assert_eq!(self.table.handle_closed(self.now, chosen, None), failed.is_some());
                self.failed_at.extend(failed.map(|to| ((to.addr, to.id), self.now)));
            }
            (9, _) if id != LOCAL => {
                let member = Member::new(id, epoch, at);
                self.failed_at.retain(|place, _| place.0 != at);
                self.view.insert(id, member.clone());
                self.held.insert(id, member.clone());
                self.table.handle_event(&Event::Joined(member));
                // From now on, connections to earlier runs of this member take no calls.
                self.publish();
            }
            (10, _) => {
                let Some(member) = self.view.remove(&id) else { return };
                self.gone.push(member.clone());
                self.table.handle_event(&input.one_of(&[Event::Died, Event::Left])(member));
            }
            _ => self.publish(),
        }
    }

    fn known(&mut self, id: ConnectionId) -> &mut Known {
        self.open.get_mut(&id).expect("only open connections are named")
    }

    fn add(&mut self, id: ConnectionId, known: Known) {
        assert!(self.last.replace(id) < Some(id), "handles rise");
        self.open.insert(id, known);
    }

    fn connect(&mut self, to: Destination) {
        let (route, len) = (to.id.and_then(|id| self.table.route(id)), self.open.len());
        let Ok(id) = self.table.connect(self.now, to) else {
            return assert!(len == self.connections_max && route.is_none());
        };
        self.take_actions(false);
        assert!(!self.known(id).is_retired, "{id:?} is usable");
        assert!(route.is_none() || self.open.len() == len, "nothing is dialled twice");
        let Known { peer, target, .. } = &self.open[&id];
        let reached = peer.as_ref().map(|peer| peer.id).or_else(|| target.as_ref()?.id);
        assert!(to.id.is_none() || reached == to.id, "{id:?} leads to {to:?}");
    }

    fn is_stranger(&self, known: &Known) -> bool {
        let is_member = |peer: &PeerHello| self.held.contains_key(&peer.id) && self.fits(known);
        known.target.is_none() && !known.peer.as_ref().is_some_and(is_member)
    }

    fn strangers_of(&self, from: SocketAddr) -> usize {
        self.open.values().filter(|it| it.from == Some(from) && self.is_stranger(it)).count()
    }

    fn accept(&mut self, from: SocketAddr, is_busy: bool) {
        let (before, len) = (self.strangers_of(from), self.open.len());
        let accepted =
            self.table.handle_accepted(self.now, Some(from), |id| self.open[&id].used_at);
        let actions: Vec<_> = std::iter::from_fn(|| self.table.poll_action()).collect();
        for action in actions {
            let Action::Close(id, Close::Gone) = action else {
                self.act(&action, false);
                continue;
            };
            let known = self.open.remove(&id).expect("it is open");
            let is_idle = known.used_at.is_some_and(|at| at + STRANGER_IDLE_MIN <= self.now);
            assert!(is_idle && known.peer.is_some() && self.is_stranger(&known), "{known:?}");
            assert!(accepted.is_ok() && self.open.len() + 1 == len, "one gives way, for another");
            self.reached.displaced += 1;
        }
        match accepted {
            Ok(id) => {
                let used_at = (!is_busy).then_some(self.now);
                self.add(id, Known { from: Some(from), used_at, ..Known::default() });
            }
            Err(error) => {
                assert!(
                    error == NoConnection::TooMany && len >= HOST_SHARE.min(self.connections_max)
                );
            }
        }
        assert!(self.strangers_of(from) <= before.max(HOST_SHARE), "a host keeps to its share");
    }

    fn greet(&mut self, id: ConnectionId, peer: &Member, is_guest: bool) {
        if self.known(id).peer.is_some() {
            return;
        }
        let (cluster, epoch) = (String::new(), Epoch::new(1));
        let local = Hello { cluster, id: LOCAL, epoch, addr: addr(1), is_guest: false };
        let mut hello = any_peer_hello();
        hello.id = peer.id;
        hello.epoch = peer.epoch;
        hello.addr = peer.addr;
        hello.is_guest = is_guest;
        let wrong = self.table.handle_hello(self.now, id, &local, &hello).err();
        self.known(id).peer = Some(hello);
        self.known(id).is_retired |= wrong.is_some_and(|wrong| !wrong.may_gossip);
        self.reached.wrong_peers += u32::from(wrong.is_some());
        let Some(target) = self.known(id).target else { return assert_eq!(wrong, None) };
        let is_wanted = target.id.is_none_or(|it| it == peer.id && self.fits(&self.open[&id]));
        assert!(is_wanted || wrong.is_some(), "what waits goes to nobody else");
        match wrong {
            Some(_) => self.failed_at.insert((target.addr, target.id), self.now),
            None => self.failed_at.remove(&(target.addr, target.id)),
        };
    }

    fn publish(&mut self) {
        self.table.handle_published();
        self.held = self.view.clone();
        self.take_actions(true);
        for gone in std::mem::take(&mut self.gone) {
            let is_run =
                |it: &PeerHello| !it.is_guest && (it.id, it.epoch) == (gone.id, gone.epoch);
            for known in self.open.values().filter(|it| it.peer.as_ref().is_some_and(is_run)) {
                let is_wrong = known.target.is_some_and(|to| to.id.is_some_and(|id| id != gone.id));
                assert!(known.is_closing || is_wrong, "{known:?} outlives its run");
            }
        }
    }

    fn take_actions(&mut self, is_published: bool) {
        while let Some(action) = self.table.poll_action() {
            self.act(&action, is_published);
        }
    }

    fn act(&mut self, action: &Action, is_published: bool) {
        log(|| format!("  {action:?}"));
        match *action {
            Action::Dial { id, to, not_before, .. } => {
                let failed_at = self.failed_at.get(&(to.addr, to.id));
                assert!(failed_at.is_none_or(|at| not_before >= *at + BACKOFF_MIN / 2), "too soon");
                assert!(not_before <= self.now + BACKOFF_MAX, "too late");
                self.add(id, Known { target: Some(to), ..Known::default() });
            }
            Action::Route(peer, Some(id)) => assert_ne!(self.routes.insert(peer, id), Some(id)),
            Action::Route(peer, None) => assert!(self.routes.remove(&peer).is_some()),
            Action::Close(id, how) => {
                let is_superseded = how == Close::Superseded;
                assert!(is_superseded || is_published, "calls end before the view says why");
                self.reached.superseded += u32::from(is_superseded);
                let known = self.known(id);
                (known.is_retired, known.is_closing) = (true, known.is_closing || !is_superseded);
            }
        }
    }

    /// Returns whether the peer's hello names the run in the view, and the connection comes from
    /// that run's address. An unknown id fits too; a guest never does.
    fn fits(&self, known: &Known) -> bool {
        known.peer.as_ref().filter(|peer| !peer.is_guest).is_some_and(|peer| {
            self.held.get(&peer.id).is_none_or(|held| {
                held.epoch == peer.epoch && known.from.is_none_or(|from| from == held.addr)
            })
        })
    }

    fn check(&self) {
        assert!(self.table.len() == self.open.len() && self.open.len() <= self.connections_max);
        for id in IDS {
            let route = self.routes.get(&id);
            assert_eq!(self.table.route(id), route.copied(), "actions name every change");
            let is_of = |it: &Known| it.peer.as_ref().is_some_and(|peer| peer.id == id);
            let is_good = |it: &Known| is_of(it) && !it.is_retired && self.fits(it);
            let Some(known) = route.map(|route| &self.open[route]) else {
                assert!(!self.open.values().any(is_good), "node {id} has no route");
                continue;
            };
            let is_dial = known.peer.is_none() && known.target.is_some_and(|to| to.id == Some(id));
            assert!(is_good(known) && id != LOCAL || is_dial && !known.is_retired, "{known:?}");
        }
    }
}
