//! Decides from refused connections whether a member's process has ended (`docs/protocol.md`
//! §4.15).
//!
//! ```text
//! connection lost ──dial──> refused ──pings──> silent ──> all vote, and two accuse ──> dead
//!                             │                  │                   │
//!                 connected ──┴──── an answer ───┴───── a veto ──────┴──> it lives
//! ```
//!
//! The kernel closes a killed process's connections and refuses new ones within a millisecond. It
//! does neither for a paused or overloaded process, but firewalls and proxies can do both for a
//! healthy one. So a refusal alone proves nothing. An observer that is refused opens a *case* (a
//! crash check): it pings the member, and asks the other observers to vote. If the votes bring no
//! verdict, [`outage`](super::outage) takes over.
//!
//! Rejected alternatives:
//!
//! - Two refusals are enough. Where one zone's firewall rejects a host, that kills 41 to 69 % of
//!   the rejected members.
//! - Every member may accuse. Then two members behind one broken firewall confirm each other.
//!
//! [`Refusals`] does not know its parent. It takes inputs, and returns [`Effect`]s.

mod case;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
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

/// The delay between scans of the table that choose which members watch which for a crash, for up
/// to 256 members. It grows with the cluster beyond that, so that the scans cost the same at any
/// size.
pub(crate) const WALK_INTERVAL: Duration = Duration::from_millis(200);
/// The number of pings that a member must leave unanswered before it is accused of a crash. At 20 %
/// loss each way, all four are lost once in 60 times, and at two accusers once in 3,500.
const PINGS: u32 = 4;
/// The minimum time between the two refused dials that prove a crash when no other member exists to
/// confirm it.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// The first delay before a possibly crashed member is dialled again after an accepted dial. An
/// ending process may still have its listener after its connections have closed.
const ACCEPTED_AGAIN: Duration = Duration::from_millis(10);
/// The limit up to which the delay between dials to a possibly crashed member doubles, while it
/// accepts them but answers no ping. A verdict takes up to 50 ms more, so it comes within 100 ms
/// after the listener closes.
const ACCEPTED_AGAIN_MAX: Duration = Duration::from_millis(30);
/// The maximum duration of a crash check. It covers a dial whose first packet is lost, which
/// completes after one second.
pub(crate) const CASE_LIFETIME: Duration = Duration::from_secs(3);
/// The maximum number of concurrent crash checks. Further members are left to the regular probes.
/// It is far above the number that one node watches, and small in memory.
pub(crate) const CASES_MAX: usize = 64;
/// How long a member's datagram counts as proof that datagrams from it get through. Without that
/// proof, unanswered pings are no evidence of a crash.
const HEARD_FOR: Duration = Duration::from_secs(30);
/// The time without a datagram after which this node pings a member that it watches for a crash, so
/// that the ack arrives before `HEARD_FOR` runs out.
const PING_AFTER: Duration = Duration::from_secs(25);
/// The delay before the first ping to a member that this node begins to watch for a crash. Its ack
/// carries rumours, and each rumour is sent a limited number of times. An earlier ping would use up
/// transmissions of a new member's news.
pub(crate) const PING_FIRST: Duration = Duration::from_secs(1);
/// The interval between pings to a quiet member that this node watches for a crash. They repeat
/// until a datagram from the member proves that its datagrams get through.
const PING_AGAIN: Duration = Duration::from_secs(2);
/// The time window of the rate limit on believing that members have crashed. The limit counts
/// hosts, not members.
const DEATHS_FOR: Duration = Duration::from_secs(10);
/// The number of hosts whose reported crashes are believed within [`DEATHS_FOR`], however small the
/// cluster is.
const DEATHS_MIN: usize = 3;
/// The divisor that scales the rate limit on believing reported crashes: one of the cluster's hosts
/// in this many per `DEATHS_FOR`, if that exceeds `DEATHS_MIN`.
const DEATHS_SHARE: usize = 20;
/// The minimum time between two `Unreachable` events about one run, which refuses connections but
/// answers pings.
const UNREACHABLE_QUIET: Duration = Duration::from_mins(10);

/// The outcome of a dial that a [`Stack`](crate::stack::Stack) or
/// [`poll_dial`](crate::membership::Membership::poll_dial) requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialed {
    /// The connection was established.
    Connected,
    /// The host refused the connection with ECONNREFUSED. No other error counts as this.
    Refused,
    /// Any other failure, such as a timeout, no route, or no free file descriptor.
    Failed,
}

/// The current time, timeouts and local identity, passed with each input to the crash checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RefusalInputs {
    pub(crate) now: Instant,
    /// The time that a member has to answer the last ping of a crash check.
    pub(crate) ping_wait: Duration,
    /// The time from this node's accusation until the lack of a verdict is reported.
    pub(crate) vote_wait: Duration,
    /// The local node's id and IP address.
    pub(crate) own: Observer,
}

/// A node that watches a member for a crash: its id and IP address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observer {
    pub(crate) id: NodeId,
    pub(crate) host: IpAddr,
}

/// The other nodes that watch a member for a crash, and so vote on it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "there is one for a moment when a connection breaks")]
pub(crate) enum Observers {
    /// There are none: the local node and the accused member are the whole cluster.
    Nobody,
    Members(SmallVec<Observer, 8>),
}

/// An action that the crash checks ask their caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Dial this address, to learn whether it refuses connections.
    Dial(SocketAddr),
    /// Ping this member's process at this address.
    Ping(Run, SocketAddr),
    /// Send this fellow watcher the local node's vote on whether this process has crashed.
    Vote(NodeId, Run, Vote),
    /// Declare this member's process dead, with this cause and these accusers.
    DeclareDead(Run, Arc<Death>),
    /// Send this dead member's record over connections, because receivers accept a crash report
    /// from a connection without checking it.
    PassOn(NodeId),
    /// A member looks killed, but its watchers have no verdict. They may have been killed too.
    Undecided,
    /// Report that this member's process refuses connections but is alive.
    Unreachable(Run),
}

/// A member that the local node watches for a crash.
#[derive(Clone, Copy, Debug)]
struct Subject {
    run: Run,
    addr: SocketAddr,
    /// The arrival time of the last datagram from the watched member.
    heard: Option<Instant>,
    ping_at: Instant,
}

/// The evidence for crash detection by refused connections: the members that this node watches, the
/// open crash checks, and the recent deaths and reports.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    subjects: SmallVec<Subject, 8>,
    cases: Vec<CrashCheck>,
    deaths: VecDeque<(Instant, IpAddr)>,
    /// The members whose connections have broken lately, oldest first.
    broken: VecDeque<(Instant, NodeId)>,
    reported: VecDeque<(Instant, Run)>,
    due: Option<Instant>,
}

impl Refusals {
    /// Returns the time at which [`pass`](Self::pass) must next be called.
    #[inline]
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the number of open crash checks.
    pub(crate) fn len(&self) -> usize {
        self.cases.len()
    }

    /// Replaces the members that this node watches for a crash with `wanted`. New ones get their
    /// first ping after `ping_first`, and the others keep their state.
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

    /// Returns whether the local node watches the process `run` for a crash.
    pub(crate) fn is_observed(&self, run: Run) -> bool {
        self.subjects.iter().any(|subject| subject.run == run)
    }

    /// Records that a payload from `run` has arrived. That ends its crash check as alive, unless
    /// the payload may have been sent before the crash.
    #[inline(always)]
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
            // Skip recomputing `due`, which would be too costly for each datagram. `ping_at` only
            // moves later, so at worst `pass` runs early.
            subject.heard = Some(now);
            subject.ping_at = now + PING_AFTER;
        }
        if !self.cases.is_empty() {
            self.lives(now, run, out);
        }
    }

    /// Ends the crash check of `run` if a payload arriving now proves that it is alive. Votes
    /// `Alive`, and reports the member as unreachable if it refused a connection (§4.15.8).
    #[cold]
    fn lives(&mut self, now: Instant, run: Run, out: &mut Vec<Effect>) {
        let is_disproved = |case: &CrashCheck| case.subject == run && case.is_heard();
        let Some(at) = self.cases.iter().position(is_disproved) else { return };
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

    /// Records an ack of `run` in its crash check, if the ping was `sent` after that check began.
    pub(crate) fn acked(&mut self, run: Run, sent: Instant) {
        for case in self.cases.iter_mut().filter(|case| case.subject == run) {
            case.has_acked |= sent + CASE_LIFETIME >= case.ends;
        }
    }

    /// Starts or continues a crash check of `run`, a member that this node watches, whose
    /// connection ended without a graceful close (§4.15.2). Does nothing unless a datagram from it
    /// arrived within `HEARD_FOR`.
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
            case.lose(inputs, observers);
        }
        self.judge(inputs, out);
    }

    /// Starts or continues a crash check of the suspect `run`. The check declares it dead with
    /// `death` if a dial is refused and no ping is answered (§4.15.5, §4.15.10).
    pub(crate) fn reported(
        &mut self,
        inputs: RefusalInputs,
        run: Run,
        addr: SocketAddr,
        death: Arc<Death>,
        out: &mut Vec<Effect>,
    ) {
        // Restart a check whose pings are all over, because its evidence may be seconds old.
        self.cases.retain(|case| case.subject != run || !case.is_silent());
        if let Some(case) = self.case(inputs, run, addr, out) {
            case.reported.get_or_insert(death);
        }
        self.refresh();
    }

    /// Records another watcher's vote on whether `run` has crashed, and reaches a verdict if
    /// possible (§4.15.3). Only a `Dead` vote opens a new crash check.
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

    /// Returns the crash check of `run`. If there is none, opens one and requests a dial to `addr`.
    /// Returns `None` if `CASES_MAX` are already open.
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

    /// Passes the outcome of a dial to the crash checks of `addr`, and ends those that are now
    /// decided.
    pub(crate) fn dialed(
        &mut self,
        inputs: RefusalInputs,
        addr: SocketAddr,
        dialed: Dialed,
        out: &mut Vec<Effect>,
    ) {
        self.cases.retain_mut(|case| case.addr != addr || case.take_dial(inputs, dialed, out));
        self.judge(inputs, out);
    }

    /// Drops the crash checks of the member `id`, whose record has changed, except the one about
    /// `live`, its current process.
    pub(crate) fn changed(&mut self, id: NodeId, live: Option<Run>) {
        if !self.cases.is_empty() {
            self.cases.retain(|case| case.subject.id != id || Some(case.subject) == live);
            self.refresh();
        }
    }

    /// Drops all crash checks after a pause of the local node, during which answers may have
    /// arrived unread. Returns the processes whose checks are to be repeated.
    pub(crate) fn forget_cases(&mut self) -> Vec<Run> {
        let cases = self.cases.drain(..);
        let runs = cases.filter(CrashCheck::may_repeat).map(|case| case.subject).collect();
        self.refresh();
        runs
    }

    /// Records that the crash check of `run` repeats one that a pause has ended.
    pub(crate) fn mark_repeated(&mut self, run: Run) {
        if let Some(case) = self.cases.iter_mut().find(|case| case.subject == run) {
            case.is_repeated = true;
        }
    }

    /// Handles due timers: pings the quiet members that this node watches for a crash, advances the
    /// crash checks, and ends those that are decided or expired.
    pub(crate) fn pass(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        for subject in &mut self.subjects {
            if subject.ping_at <= inputs.now {
                subject.ping_at = inputs.now + PING_AGAIN;
                out.push(Effect::Ping(subject.run, subject.addr));
            }
        }
        // Only the timer removes expired checks, so that a long pause is noticed first.
        self.cases.retain(|case| inputs.now < case.ends);
        self.cases.iter_mut().for_each(|case| case.pass(inputs, out));
        self.judge(inputs, out);
    }

    /// Lets each unexpired crash check reach its verdict, and removes those that are decided.
    fn judge(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        self.cases.retain_mut(|case| case.ends <= inputs.now || !case.judge(inputs, out));
        self.refresh();
    }

    /// Records that the connection to the member `id` has broken.
    pub(crate) fn note_broken(&mut self, now: Instant, id: NodeId) {
        self.broken.retain(|&(_, known)| known != id);
        if self.broken.len() >= CASES_MAX {
            self.broken.pop_front();
        }
        self.broken.push_back((now, id));
    }

    /// Returns whether the connection to the member `id` has broken within `DEATHS_FOR`.
    pub(crate) fn has_broken(&self, now: Instant, id: NodeId) -> bool {
        self.broken.iter().any(|&(at, known)| known == id && now.since(at) < DEATHS_FOR)
    }

    /// Returns whether the rate limit allows believing now that a member on `host` has crashed, and
    /// if so counts that host. `hosts` is the number of hosts in the cluster, which scales the
    /// limit (§4.15.6).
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
