//! Whether a member's process has ended, by what its host says (`docs/protocol.md` §4.15).
//!
//! ```text
//! connection lost ──dial──> refused ──pings, another dial──> silent ──vote──> two accuse ──> dead
//!                             │                                │                │
//!                 connected ──┴── an answer: it lives ─────────┴──── a veto ────┘
//! ```
//!
//! The kernel of a killed process closes its connections and refuses new ones within a millisecond.
//! It does neither for a process that is paused or overloaded, but firewalls and proxies do both
//! for one that is well. So a refusal alone proves nothing: whoever finds one pings, dials another
//! member to see that the fault is not its own, and asks the other observers.
//!
//! Rejected: two refusals are enough (where one zone's firewall rejects a host, that kills 41 to
//! 69 % of the members it rejects); every member may accuse (the two that share a broken firewall
//! find each other).
//!
//! [`Refusals`] does not know its parent. It is given what happened, and answers with [`Effect`]s.

mod case;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::Death;
use crate::membership::crash::refusals::case::CrashCheck;
use crate::time::Instant;
use crate::wire::datagram::{Run, Vote};

/// Time from one walk over the table that finds observers to the next, up to 256 members; grows
/// with their number beyond, so that the walks cost the same at any size.
pub(crate) const WALK_INTERVAL: Duration = Duration::from_millis(200);
/// Pings that a member has to leave unanswered: at a fifth of loss each way, all four are lost once
/// in sixty times, and at two observers once in 3,500.
const PINGS: u32 = 4;
/// The least time that a single observer lets pass between two refusals.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// A host that accepts a dial is dialled again after this: an ending process may still have its
/// listener when its connections are closed already.
const ACCEPTED_AGAIN: Duration = Duration::from_millis(10);
/// That pause doubles up to this while the member is silent. A verdict takes up to 50 ms more, so
/// it falls within 100 ms of the listener's end.
const ACCEPTED_AGAIN_MAX: Duration = Duration::from_millis(30);
/// What a case may take. A dial whose first packet is lost comes to something after a second.
pub(crate) const CASE_LIFETIME: Duration = Duration::from_secs(3);
/// Cases at once; those of further members go by silence. Far above the members that one node
/// observes, and below what would matter in memory.
pub(crate) const CASES_MAX: usize = 64;
/// Datagrams of a member prove that pings can be answered for this long.
const HEARD_FOR: Duration = Duration::from_secs(30);
/// A member of which no datagram has come for this long is pinged, so that one comes in time.
const PING_AFTER: Duration = Duration::from_secs(25);
/// A member that is observed anew is first pinged after this. Its ack carries rumours, each of
/// which is sent a bounded number of times: of what a new member brings, fewer would reach others.
pub(crate) const PING_FIRST: Duration = Duration::from_secs(1);
/// And again after this, until one has come.
const PING_AGAIN: Duration = Duration::from_secs(2);
/// For how long a dial says something of the node's own network.
const DIALS_FOR: Duration = Duration::from_secs(5);
/// Dials that are remembered for that.
const DIALS_MAX: usize = 128;
/// Dials to other members that one case makes at most.
const OTHERS_MAX: u8 = 3;
/// The span in which deaths by refusal are counted by host.
const DEATHS_FOR: Duration = Duration::from_secs(10);
/// Hosts whose members may die by refusal in [`DEATHS_FOR`], in a cluster of any size.
const DEATHS_MIN: usize = 3;
/// One in so many hosts may, if that is more.
const DEATHS_SHARE: usize = 20;
/// A member that refuses and answers pings is reported once in this time.
const UNREACHABLE_QUIET: Duration = Duration::from_secs(600);

/// What became of a dial that [`poll_dial`](crate::membership::Membership::poll_dial) asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialed {
    /// There is a connection. Drop it: that it was made is all that is wanted.
    Connected,
    /// The host refused it: ECONNREFUSED, and no other error.
    Refused,
    /// Anything else: no answer in time, no route, no descriptor left.
    Failed,
}

/// What the time is, and how long things take at present.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RefusalInputs {
    pub(crate) now: Instant,
    /// How long a member has to answer its pings.
    pub(crate) ping_wait: Duration,
    /// How long the other observers have to vote.
    pub(crate) vote_wait: Duration,
    /// The local node, as an observer.
    pub(crate) own: Observer,
}

/// Another observer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observer {
    pub(crate) id: NodeId,
    pub(crate) host: IpAddr,
}

/// The observers of a member but the local node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "there is one for a moment when a connection breaks")]
pub(crate) enum Observers {
    /// The local node and the accused are the whole cluster.
    Nobody,
    Members(SmallVec<[Observer; 8]>),
}

/// What has to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Dial this address.
    Dial(SocketAddr),
    /// Dial a live member that is not the one at this address, on another host if there is one.
    DialOther(SocketAddr),
    /// Ping this run at this address.
    Ping(Run, SocketAddr),
    /// Send an observer what is known of a run.
    Vote(NodeId, Run, Vote),
    /// The run is dead.
    DeclareDead(Run, Arc<Death>),
    /// The run refuses connections, and lives.
    Unreachable(Run),
}

/// A member that the local node observes.
#[derive(Clone, Copy, Debug)]
struct Subject {
    run: Run,
    addr: SocketAddr,
    /// When the last datagram of this run came.
    heard: Option<Instant>,
    ping_at: Instant,
}

/// The members that the local node observes, and those that may be dead.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    subjects: SmallVec<[Subject; 8]>,
    cases: Vec<CrashCheck>,
    dials: VecDeque<(Instant, IpAddr, bool)>,
    deaths: VecDeque<(Instant, IpAddr)>,
    reported: VecDeque<(Instant, Run)>,
    due: Option<Instant>,
}

impl Refusals {
    /// When [`pass`](Self::pass) is wanted.
    #[inline]
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Members that may be dead.
    pub(crate) fn len(&self) -> usize {
        self.cases.len()
    }

    /// Whether the member at `addr` may be dead.
    pub(crate) fn is_examined(&self, addr: SocketAddr) -> bool {
        self.cases.iter().any(|case| case.addr == addr)
    }

    /// The local node observes these members from now on, and pings new ones after `ping_first`.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        ping_first: Duration,
        wanted: &[(Run, SocketAddr)],
    ) {
        let known = core::mem::take(&mut self.subjects);
        self.subjects = wanted
            .iter()
            .map(|&(run, addr)| {
                let known = known.iter().find(|subject| (subject.run, subject.addr) == (run, addr));
                let ping_at = now + ping_first;
                let fresh = Subject { run, addr, heard: None, ping_at };
                known.copied().unwrap_or(fresh)
            })
            .collect();
        self.refresh();
    }

    /// Whether the local node observes this run.
    pub(crate) fn is_observed(&self, run: Run) -> bool {
        self.subjects.iter().any(|subject| subject.run == run)
    }

    /// A payload of `run` has come. It lives, unless the payload may have been under way since
    /// before its host refused.
    #[inline]
    pub(crate) fn heard(
        &mut self,
        now: Instant,
        run: Run,
        is_datagram: bool,
        out: &mut Vec<Effect>,
    ) {
        if is_datagram
            && let Some(subject) = self.subjects.iter_mut().find(|subject| subject.run == run)
        {
            // The deadline moves later only, and `pass` finds that out: this is asked for each
            // datagram.
            (subject.heard, subject.ping_at) = (Some(now), now + PING_AFTER);
        }
        if !self.cases.is_empty() {
            self.lives(now, run, out);
        }
    }

    /// (§4.15.8)
    #[cold]
    fn lives(&mut self, now: Instant, run: Run, out: &mut Vec<Effect>) {
        let is_it = |case: &CrashCheck| case.subject == run && case.is_heard();
        let Some(at) = self.cases.iter().position(is_it) else { return };
        let case = self.cases.swap_remove(at);
        case.answer(Vote::Alive, out);
        if case.is_refused() && self.is_news(now, run) {
            out.push(Effect::Unreachable(run));
        }
        self.refresh();
    }

    fn is_news(&mut self, now: Instant, run: Run) -> bool {
        self.reported.retain(|&(at, _)| now.since(at) < UNREACHABLE_QUIET);
        let is_news = !self.reported.iter().any(|&(_, reported)| reported == run);
        if is_news {
            if self.reported.len() >= CASES_MAX {
                self.reported.pop_front();
            }
            self.reported.push_back((now, run));
        }
        is_news
    }

    /// `run` has acked a ping that was `sent` then.
    pub(crate) fn acked(&mut self, run: Run, sent: Instant) {
        for case in self.cases.iter_mut().filter(|case| case.subject == run) {
            case.has_acked |= sent + CASE_LIFETIME >= case.ends;
        }
    }

    /// A connection with `run`, which is at `addr`, has ended without a goodbye (§4.15.2).
    pub(crate) fn lost(
        &mut self,
        inputs: RefusalInputs,
        run: Run,
        observers: Observers,
        out: &mut Vec<Effect>,
    ) {
        let subject = self.subjects.iter().find(|subject| subject.run == run);
        let is_heard = |subject: &&Subject| {
            subject.heard.is_some_and(|heard| inputs.now.since(heard) <= HEARD_FOR)
        };
        let Some(addr) = subject.filter(is_heard).map(|subject| subject.addr) else { return };
        if let Some(case) = self.case(inputs, run, addr, out) {
            case.lose(inputs, observers, out);
        }
        self.refresh();
    }

    /// Somebody reports that `run` has died like this, in a way that has to be looked into
    /// (§4.15.5).
    pub(crate) fn reported(
        &mut self,
        inputs: RefusalInputs,
        run: Run,
        addr: SocketAddr,
        death: Arc<Death>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(case) = self.case(inputs, run, addr, out) {
            case.reported.get_or_insert(death);
        }
        self.refresh();
    }

    /// Another observer says what it knows of `run` (§4.15.3).
    pub(crate) fn voted(
        &mut self,
        inputs: RefusalInputs,
        (run, addr): (Run, SocketAddr),
        observer: Observer,
        vote: Vote,
        out: &mut Vec<Effect>,
    ) {
        let is_known = self.cases.iter().any(|case| case.subject == run);
        if !is_known && vote != Vote::Dead {
            return;
        }
        let Some(case) = self.case(inputs, run, addr, out) else { return };
        case.take_vote(observer, vote, out);
        self.judge(inputs, out);
    }

    /// The case of `run`: a new one begins with a dial.
    fn case(
        &mut self,
        inputs: RefusalInputs,
        run: Run,
        addr: SocketAddr,
        out: &mut Vec<Effect>,
    ) -> Option<&mut CrashCheck> {
        let known = self.cases.iter().position(|case| case.subject == run);
        let at = match known {
            Some(at) => at,
            None if self.cases.len() >= CASES_MAX => return None,
            None => {
                self.cases.push(CrashCheck::new(run, addr, inputs.now + CASE_LIFETIME));
                out.push(Effect::Dial(addr));
                self.cases.len() - 1
            }
        };
        self.cases.get_mut(at)
    }

    /// What became of a dial.
    pub(crate) fn dialed(
        &mut self,
        inputs: RefusalInputs,
        addr: SocketAddr,
        dialed: Dialed,
        out: &mut Vec<Effect>,
    ) {
        if dialed != Dialed::Failed {
            if self.dials.len() >= DIALS_MAX {
                self.dials.pop_front();
            }
            self.dials.push_back((inputs.now, addr.ip(), dialed == Dialed::Connected));
        }
        let is_sound = self.is_network_sound(inputs.now);
        self.cases.retain_mut(|case| case.take_dial(inputs, (addr, dialed), is_sound, out));
        self.judge(inputs, out);
    }

    /// Whether no more hosts have refused the node lately than have not.
    fn is_network_sound(&mut self, now: Instant) -> bool {
        self.dials.retain(|&(at, ..)| now.since(at) < DIALS_FOR);
        let mut hosts: BTreeMap<IpAddr, bool> = BTreeMap::new();
        for &(_, host, is_connected) in &self.dials {
            *hosts.entry(host).or_default() |= is_connected;
        }
        let connected = hosts.values().filter(|&&is_connected| is_connected).count();
        hosts.len() <= 2 * connected
    }

    /// What is held of this member has changed: a case of another run than `live` is over.
    pub(crate) fn changed(&mut self, id: NodeId, live: Option<Run>) {
        if !self.cases.is_empty() {
            self.cases.retain(|case| case.subject.id != id || Some(case.subject) == live);
            self.refresh();
        }
    }

    /// The node was asleep: what it waited for may have come meanwhile.
    pub(crate) fn forget_cases(&mut self) {
        self.cases.clear();
        self.refresh();
    }

    /// Time has passed.
    pub(crate) fn pass(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        for subject in &mut self.subjects {
            if subject.ping_at <= inputs.now {
                subject.ping_at = inputs.now + PING_AGAIN;
                out.push(Effect::Ping(subject.run, subject.addr));
            }
        }
        self.cases.iter_mut().for_each(|case| case.pass(inputs, out));
        self.judge(inputs, out);
    }

    /// Ends what can be decided, and what has taken too long.
    fn judge(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        self.cases.retain_mut(|case| !case.judge(inputs, out) && inputs.now < case.ends);
        self.refresh();
    }

    /// Whether a member on `host` may die by refusal now: in a cluster on `hosts` hosts, only some
    /// of them do so at once (§4.15.6). If so, it is counted.
    pub(crate) fn admits(&mut self, now: Instant, host: IpAddr, hosts: usize) -> bool {
        self.deaths.retain(|&(at, _)| now.since(at) < DEATHS_FOR);
        if self.deaths.iter().any(|&(_, known)| known == host) {
            return true;
        }
        let has_room = self.deaths.len() < DEATHS_MIN.max(hosts / DEATHS_SHARE);
        if has_room {
            self.deaths.push_back((now, host));
        }
        has_room
    }

    fn refresh(&mut self) {
        let pings = self.subjects.iter().map(|subject| subject.ping_at);
        self.due = pings.chain(self.cases.iter().map(CrashCheck::due)).min();
    }
}
