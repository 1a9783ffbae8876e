//! [`Pings`]: the one table of pings that wait for an ack.
//!
//! The parts of the machine register their pings here, except the roll call, which tracks its own.
//! An ack is looked up once, and its ping's purpose selects the part that handles it. A ping is
//! removed when it has served its purpose or expired. Each purpose has its own limit, so that none
//! crowds out another.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem::discriminant;
use core::net::SocketAddr;

use bytes::Bytes;

use crate::membership::gossip::rumors::Broadcast;
use crate::membership::join::reconnect;
use crate::membership::probe::fallback;
use crate::membership::quarantine::link;
use crate::membership::shared::speaker::Speaker;
use crate::membership::{ADDRESSES_ASKED_MAX, CHECKS_MAX, PINGS_MAX, RELAYS_MAX};
use crate::time::Instant;
use crate::wire::datagram::Run;

/// The maximum number of open pings for crash detection: eight for each crash check that can run at
/// once.
const OBSERVING_MAX: usize = 512;
/// The maximum number of open pings that test whether the node is cut off: all rounds before the
/// verdict, and some after it.
const CONTACT_MAX: usize = 32;

/// The reason for a ping, which selects the part of the machine that handles its ack.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// A ping of the current probe (§4.3). With `is_timed`, the delay of the ack is a round-trip
    /// sample; it is unset if the ping may have waited for a connection. Each ping has its own
    /// number, so samples are unambiguous.
    Probe { is_timed: bool },
    /// A ping sent on behalf of another member's probe (§4.3.3).
    Relay(Box<Relay>),
    /// Tests an address to decide a doubtful claim about a member (§4.9.1). The check removes its
    /// pings when it is decided.
    Check,
    /// Verifies an unadvertised address from which a member has sent a datagram (§4.9.6).
    Address(Box<Question>),
    /// Tests whether a dead member is reachable again (§4.8.2).
    Reconnect,
    /// Measures the quality of the local node's own link (§4.16.1).
    Link,
    /// Keeps datagrams coming from a member that this node watches for a crash, or checks whether
    /// it has crashed (§4.15).
    Observe,
    /// Tests whether the node is cut off, after a long time without any answer (§4.17).
    Contact,
    /// Tests whether the node's datagrams are blocked (§4.19).
    Datagrams,
}

/// The state of a ping sent on behalf of another member: the requester, and its sequence number.
#[derive(Clone, Debug)]
pub(crate) struct Relay {
    pub(crate) asker: Speaker,
    pub(crate) asker_seq: u32,
    /// The time at which to tell the requester, by a nack, that the target has not acked; `None`
    /// once that is sent, or if no nack was requested.
    pub(crate) nack_at: Option<Instant>,
}

/// A member's source address under verification, and the input from there that is buffered until
/// the address answers.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) addr: SocketAddr,
    /// The user messages from this address, buffered until it is verified.
    pub(crate) messages: Vec<Bytes>,
    pub(crate) broadcasts: Vec<Broadcast>,
    /// Whether a payload from this address accused the local node, which replies after
    /// verification.
    pub(crate) is_accuser: bool,
}

impl Purpose {
    /// Returns the maximum number of open pings with this purpose. A further ping replaces the
    /// oldest.
    const fn count_max(&self) -> usize {
        match self {
            // The extra ping goes over a connection.
            Self::Probe { .. } => PINGS_MAX + 1,
            Self::Relay(_) => RELAYS_MAX,
            Self::Check => 2 * CHECKS_MAX,
            Self::Address(_) => ADDRESSES_ASKED_MAX,
            Self::Reconnect => reconnect::DRAWS_MAX,
            Self::Link => link::PINGS as usize,
            Self::Observe => OBSERVING_MAX,
            Self::Contact => CONTACT_MAX,
            Self::Datagrams => fallback::PINGS_MAX,
        }
    }
}

/// A ping that waits for its ack.
#[derive(Clone, Debug)]
pub(crate) struct Ping {
    pub(crate) seq: u32,
    pub(crate) target: Run,
    pub(crate) purpose: Purpose,
    pub(crate) sent: Instant,
    pub(crate) ends: Instant,
}

impl Ping {
    /// Returns the time at which a ping sent for another member is reported as unanswered or
    /// expires. Returns `None` for all other pings, which have no timer.
    pub(crate) fn due(&self) -> Option<Instant> {
        let Purpose::Relay(relay) = &self.purpose else { return None };
        relay.nack_at.or(Some(self.ends))
    }

    /// Returns whether an ack with the number `seq` about `subject` answers this ping. Some
    /// purposes accept any epoch of the target's id.
    fn matches(&self, seq: u32, subject: Run) -> bool {
        let takes_any_run =
            matches!(self.purpose, Purpose::Reconnect | Purpose::Link | Purpose::Contact);
        self.seq == seq
            && self.target.id == subject.id
            && (takes_any_run || self.target.epoch == subject.epoch)
    }
}

/// The pings that wait for an ack.
#[derive(Debug, Default)]
pub(crate) struct Pings {
    open: Vec<Ping>,
    /// The earliest [`Ping::due`], cached to avoid scanning the table.
    due: Option<Instant>,
}

impl Pings {
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn insert(&mut self, ping: Ping) {
        let is_alike = |other: &Ping| discriminant(&other.purpose) == discriminant(&ping.purpose);
        if self.open.iter().filter(|other| is_alike(other)).count() >= ping.purpose.count_max()
            && let Some(oldest) = self.open.iter().position(is_alike)
        {
            self.open.remove(oldest);
        }
        self.open.push(ping);
        self.refresh();
    }

    /// Returns the purpose of the open ping that an ack with the number `seq` about `subject` would
    /// answer.
    pub(crate) fn find(&self, seq: u32, subject: Run) -> Option<&Purpose> {
        self.open.iter().rfind(|ping| ping.matches(seq, subject)).map(|ping| &ping.purpose)
    }

    /// Returns the open ping that an ack from `speaker` answers, and removes it if its ack may
    /// count only once. Only a probe's ack may come from a node other than `subject`.
    pub(crate) fn answer(&mut self, speaker: &Speaker, seq: u32, subject: Run) -> Option<Ping> {
        let at = self.open.iter().rposition(|ping| ping.matches(seq, subject))?;
        let ping = &self.open[at];
        match &ping.purpose {
            Purpose::Probe { .. } => Some(ping.clone()),
            _ if speaker.run != subject => None,
            Purpose::Address(question) if question.addr != speaker.reply.addr => None,
            Purpose::Check | Purpose::Observe | Purpose::Contact => Some(ping.clone()),
            Purpose::Relay(_)
            | Purpose::Address(_)
            | Purpose::Reconnect
            | Purpose::Link
            | Purpose::Datagrams => Some(self.take(at)),
        }
    }

    /// Drops all probe pings, and the expired pings of other purposes. Call it between probes.
    ///
    /// Relayed pings stay, because they have their own timer. Address verifications stay until the
    /// next one begins.
    pub(crate) fn sweep(&mut self, now: Instant) {
        self.retain(|ping| match ping.purpose {
            Purpose::Probe { .. } => false,
            Purpose::Relay(_) | Purpose::Address(_) => true,
            _ => ping.ends > now,
        });
    }

    pub(crate) fn retain(&mut self, keeps: impl FnMut(&mut Ping) -> bool) {
        self.open.retain_mut(keeps);
        self.refresh();
    }

    /// Calls `keeps` with the state, target and deadline of each relayed ping, and removes the
    /// pings for which it returns `false`.
    pub(crate) fn pass_relays(&mut self, mut keeps: impl FnMut(&mut Relay, Run, Instant) -> bool) {
        let mut at = 0;
        while let Some(Ping { purpose, target, ends, .. }) = self.open.get_mut(at) {
            if let Purpose::Relay(relay) = purpose
                && !keeps(relay, *target, *ends)
            {
                self.take(at);
            } else {
                at += 1;
            }
        }
        self.refresh();
    }

    /// Removes and returns the ping at index `at`. If it is a relayed ping, the last relayed ping
    /// takes its place. That fixes the order of simultaneous nacks, on which recorded simulations
    /// depend.
    fn take(&mut self, at: usize) -> Ping {
        let is_relay = |ping: &Ping| ping.due().is_some();
        let last = if is_relay(&self.open[at]) {
            self.open.iter().rposition(is_relay).unwrap_or(at)
        } else {
            at
        };

        self.open.swap(at, last);
        let ping = self.open.remove(last);
        self.refresh();
        ping
    }

    /// Returns the number of open pings sent on behalf of other members.
    pub(crate) fn relays_len(&self) -> usize {
        self.open.iter().filter_map(Ping::due).count()
    }

    /// Returns the source addresses that are being verified.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.open.iter().filter_map(|ping| match &ping.purpose {
            Purpose::Address(question) => Some(question.addr),
            _ => None,
        })
    }

    /// Returns the open verification of the source address of `speaker`, if there is one.
    pub(crate) fn question(&mut self, speaker: &Speaker) -> Option<&mut Question> {
        let mut of_run = self.open.iter_mut().filter(|ping| ping.target == speaker.run);
        of_run.find_map(|ping| match &mut ping.purpose {
            Purpose::Address(asked) if asked.addr == speaker.reply.addr => Some(&mut **asked),
            _ => None,
        })
    }

    fn refresh(&mut self) {
        self.due = self.open.iter().filter_map(Ping::due).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Epoch, NodeId};
    use crate::membership::shared::outbox::{Destination, Plane};
    use crate::membership::tests::bench::Bench;

    const TARGET: Run = Run { id: NodeId::new(1), epoch: Epoch::new(5) };
    const ENDS: Instant = Instant::from_nanos(100);

    fn speaker(run: Run) -> Speaker {
        let reply = Destination::new(Bench::node(1).1, None);
        Speaker { run, reply, plane: Plane::Datagram, slot: None, is_proven: true }
    }

    fn ping(seq: u32, purpose: &Purpose) -> Ping {
        Ping { seq, target: TARGET, purpose: purpose.clone(), sent: Instant::ZERO, ends: ENDS }
    }

    /// Each purpose, and whether its ping is answered by a third member, by another run of the
    /// target, by a second ack, and after a sweep at its deadline.
    fn purposes() -> [(Purpose, [bool; 4]); 9] {
        let relay = Relay { asker: speaker(TARGET), asker_seq: 0, nack_at: None };
        let addr = Bench::node(1).1;
        let messages = Vec::new();
        let broadcasts = Vec::new();
        let question = Question { addr, messages, broadcasts, is_accuser: false };
        [
            (Purpose::Probe { is_timed: true }, [true, false, true, false]),
            (Purpose::Relay(relay.into()), [false, false, false, true]),
            (Purpose::Check, [false, false, true, false]),
            (Purpose::Address(question.into()), [false, false, false, true]),
            (Purpose::Reconnect, [false, true, false, false]),
            (Purpose::Link, [false, true, false, false]),
            (Purpose::Observe, [false, false, true, false]),
            (Purpose::Contact, [false, true, true, false]),
            (Purpose::Datagrams, [false, false, false, false]),
        ]
    }

    #[test]
    fn each_purpose_takes_the_acks_that_its_row_says() {
        let third = Run { id: NodeId::new(2), ..TARGET };
        let later = Run { epoch: Epoch::new(6), ..TARGET };
        for (purpose, expected) in purposes() {
            let fresh = || Pings { open: alloc::vec![ping(7, &purpose)], due: None };
            let takes = |pings: &mut Pings, from, subject| {
                pings.answer(&speaker(from), 7, subject).is_some()
            };
            let mut answered = fresh();
            let mut swept = fresh();
            assert!(answered.answer(&speaker(TARGET), 8, TARGET).is_none(), "another number");
            assert!(!takes(&mut answered, third, third), "another member");
            assert!(takes(&mut answered, TARGET, TARGET));
            swept.sweep(ENDS);
            let found = [
                takes(&mut fresh(), third, TARGET),
                takes(&mut fresh(), later, later),
                takes(&mut answered, TARGET, TARGET),
                takes(&mut swept, TARGET, TARGET),
            ];
            assert_eq!(found, expected, "{purpose:?}");
        }
    }

    #[test]
    fn a_purpose_at_its_limit_gives_up_its_oldest_ping_and_no_other() {
        let mut pings = Pings::default();
        let mut seqs = 0..;
        let mut kept = Vec::<u32>::new();
        for (purpose, _) in purposes() {
            let sent: Vec<u32> = seqs.by_ref().take(purpose.count_max() + 1).collect();
            sent.iter().for_each(|&seq| pings.insert(ping(seq, &purpose)));
            kept.extend(&sent[1..]);
        }
        assert_eq!(pings.open.iter().map(|ping| ping.seq).collect::<Vec<_>>(), kept);
    }
}
