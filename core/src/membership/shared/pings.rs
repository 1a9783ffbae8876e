//! [`Pings`]: the one table of pings that wait for an ack.
//!
//! A part enters each ping that it sends, and keeps no list of its own. An ack is looked up once,
//! and the purpose of its ping says which part gets it. A ping leaves the table when its purpose is
//! served or its deadline has passed. Each purpose has a limit, so that none crowds out another.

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

/// Pings of observed members: eight for each of the crash checks that can run at once.
const OBSERVING_MAX: usize = 512;
/// Pings that ask for contact: all rounds before the verdict, and some after it.
const CONTACT_MAX: usize = 32;

/// Why a ping was sent.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// The probe round that runs (§4.3). The time to the ack is a round trip, unless the ping may
    /// have waited for a connection. Each ping has its own number, so that time is never in doubt.
    Probe { is_timed: bool },
    /// The probe of another member (§4.3.3).
    Relay(Box<Relay>),
    /// A claim is kept aside (§4.9.1). It takes its pings out of the table when it is decided.
    Check,
    /// A member was heard from an address that is not known to be its own (§4.9.6).
    Address(Box<Question>),
    /// A dead member may be back (§4.8.2).
    Reconnect,
    /// The node measures its own link (§4.16.1).
    Link,
    /// The node observes the member, or checks whether its process has ended (§4.15).
    Observe,
    /// No member has answered for long (§4.17).
    Contact,
    /// The node tests whether its datagrams get through (§4.19).
    Datagrams,
}

/// Who has asked for a relayed ping.
#[derive(Clone, Debug)]
pub(crate) struct Relay {
    pub(crate) asker: Speaker,
    pub(crate) asker_seq: u32,
    /// `None` once the nack is out, or if none is wanted.
    pub(crate) nack_at: Option<Instant>,
}

/// An address that a member was heard from, and what it has said from there until that answers.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) addr: SocketAddr,
    /// Its messages for the user.
    pub(crate) messages: Vec<Bytes>,
    pub(crate) broadcasts: Vec<Broadcast>,
    /// It accused the local node.
    pub(crate) is_accuser: bool,
}

impl Purpose {
    /// Pings of this purpose at once. One more takes the place of the oldest.
    const fn count_max(&self) -> usize {
        match self {
            // The last one goes over a connection.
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
    /// When a relayed ping is nacked or given up. No other ping has a timer of its own.
    pub(crate) fn due(&self) -> Option<Instant> {
        let Purpose::Relay(relay) = &self.purpose else { return None };
        relay.nack_at.or(Some(self.ends))
    }

    /// Whether an ack with this number about `subject` is to this ping.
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
    /// The earliest [`Ping::due`], kept so that asking for it does not walk the table.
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

    /// The purpose of the ping that an ack with this number about `subject` would answer.
    pub(crate) fn find(&self, seq: u32, subject: Run) -> Option<&Purpose> {
        self.open.iter().rfind(|ping| ping.matches(seq, subject)).map(|ping| &ping.purpose)
    }

    /// Takes an ack of `speaker`, and returns the ping that it answers. Only a probe may be
    /// answered by a third member. A ping whose ack must count only once leaves the table.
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

    /// No probe round runs: drops the pings of the last one, and others that are past their
    /// deadline. A relayed ping has its own timer, and an address may answer until the next one is
    /// asked.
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

    /// Shows `keeps` each relayed ping, and takes out those for which it returns `false`.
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

    /// The last relayed ping takes the place of one that ends. That decides the order of nacks
    /// that are due together, on which recorded runs depend.
    fn take(&mut self, at: usize) -> Ping {
        let is_relay = |ping: &Ping| ping.due().is_some();
        let last = self.open.iter().rposition(is_relay).filter(|_| is_relay(&self.open[at]));
        self.open.swap(at, last.unwrap_or(at));
        let ping = self.open.remove(last.unwrap_or(at));
        self.refresh();
        ping
    }

    /// Returns the number of relayed pings.
    pub(crate) fn relays_len(&self) -> usize {
        self.open.iter().filter_map(Ping::due).count()
    }

    /// The addresses that are being asked.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.open.iter().filter_map(|ping| match &ping.purpose {
            Purpose::Address(question) => Some(question.addr),
            _ => None,
        })
    }

    /// The question at the address that the speaker speaks from, if it is open.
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
mod tests;
