//! [`GoAway`]: which of the two sides make no new calls, and how long the open ones may take
//! (`docs/protocol.md` §5.9).

use core::fmt;

use super::config::Config;
use super::connection::{Connection, Phase};
use super::event::{CloseReason, Event};
use super::frame::{FrameHeader, Kind};
use super::status::Code;
use crate::time::{Instant, Now};

/// Of a `GoAway`: another connection takes this one's place, and open calls go on (§5.9.3).
const FLAG_REPLACED: u8 = 0x01;

/// The reason why one end of a connection no longer trusts the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Distrust {
    /// The key of the connection was removed from the keyring.
    KeyRemoved,
    /// The certificate of the connection is revoked.
    Revoked,
    /// The certificate of the connection has expired.
    Expired,
    /// Another reason: a root was removed, or encryption or certificates are required.
    Other,
}

#[derive(Debug, Default)]
pub(super) struct GoAway {
    /// When this side went away.
    pub(super) since: Option<Instant>,
    /// When the time of the open calls began to run. Never, on a connection that is only replaced.
    drains_since: Option<Instant>,
    /// Whether the peer has gone away.
    pub(super) has_peer: bool,
    /// Whether the peer is no longer trusted (§5.9.6).
    pub(super) is_shut_out: bool,
    /// Why this side does not trust the peer.
    of_peer: Option<Distrust>,
    /// Why the peer does not trust this side, as it says.
    of_local: Option<Distrust>,
    /// This side's frame is not sent yet, because requests wait that were made before.
    is_owed: bool,
}

impl GoAway {
    /// Whether new calls and one-way messages of the peer are refused (§5.9.1, §5.9.6).
    pub(super) const fn refuses(&self) -> bool {
        self.has_peer || self.is_shut_out
    }

    /// Whether both sides have sent their frame.
    pub(super) fn has_both(&self) -> bool {
        self.since.is_some() && self.has_peer && !self.is_owed
    }

    /// When this side waits no longer for the calls that are open (§5.9.3).
    pub(super) fn ends_at(&self, config: &Config) -> Option<Instant> {
        self.drains_since.map(|at| at + config.drain_timeout)
    }

    /// A one-way message was settled. The time of a drain counts from now, so that a slow receiver
    /// loses none (§5.9.3).
    pub(super) fn prolong(&mut self, now: Instant) {
        if let Some(since) = self.drains_since.as_mut().filter(|_| !self.is_shut_out) {
            *since = now;
        }
    }

    /// Names the loss of trust, if that is why the time is over here or at the peer (§5.9.6).
    pub(super) fn explain(&self, reason: CloseReason) -> CloseReason {
        if !matches!(reason, CloseReason::DrainTimeout | CloseReason::Lost) {
            return reason;
        }
        let of_peer = self.of_peer.map(CloseReason::PeerUntrusted);
        of_peer.or(self.of_local.map(CloseReason::LocalUntrusted)).unwrap_or(reason)
    }
}

impl Connection {
    /// Makes no new calls, asks the peer to do the same, gives the open ones
    /// [`drain_timeout`](Config::drain_timeout) to finish, then closes (§5.9). Calls that the peer
    /// has sent meanwhile are handled. A second call changes nothing.
    pub fn go_away(&mut self, now: Now) {
        self.away.drains_since.get_or_insert(now.mono);
        self.give_way(now);
    }

    /// Goes away for another connection to the same peer. Open calls go on for as long as they
    /// like, unless [`go_away`](Self::go_away) follows (§5.9.3).
    pub fn give_way(&mut self, now: Now) {
        if self.is_closed() {
            return;
        }
        // Calls that wait are safe to be made elsewhere. Whoever has opened a stream holds it on
        // this connection, so it goes on waiting if it has the time.
        let keeps_streams = self.away.drains_since.is_none();
        while let Some(call) = self.room.pop(&self.calls, keeps_streams) {
            self.end_call(call, Code::Unavailable, "the connection is going away");
        }
        if self.away.since.is_none() {
            self.away.since = Some(now.mono);
            self.stats.gossip_dropped += self.room.take_gossip().len() as u64;
            self.send_go_away();
        }
    }

    /// Goes away, and accepts no further call, one-way message or gossip of the peer from this
    /// moment on (§5.9.6). Use it for a peer whose key or certificate is no longer accepted.
    /// One-way messages that wait for it are lost.
    pub fn shut_out(&mut self, now: Now) {
        self.away.is_shut_out = true;
        self.stats.one_way_dropped += self.mailbox.end_waiting(&mut self.outbox.trash);
        self.go_away(now);
        self.send_owed_go_away();
    }

    /// [`shut_out`](Self::shut_out), with a reason. Calls that do not finish in time name it, at
    /// both ends. The first reason stays.
    pub fn shut_out_for(&mut self, now: Now, why: Distrust) {
        if self.away.of_peer.is_some() {
            return;
        }
        self.away.of_peer = Some(why);
        let has_gone_away = self.away.since.is_some() && !self.away.is_owed;
        self.shut_out(now);
        if has_gone_away {
            self.send_go_away();
        }
    }

    /// Sends the frame, unless requests or one-way messages wait: small frames overtake them, and
    /// none may come after it (§5.9.1).
    pub(super) fn send_go_away(&mut self) {
        if !matches!(self.phase, Phase::Open(_)) {
            return;
        }
        self.away.is_owed =
            self.mailbox.has_waiting() || self.room.has_calls() || self.flows.has_new_calls();
        if !self.away.is_owed {
            let flags = if self.away.drains_since.is_none() { FLAG_REPLACED } else { 0 };
            let code = self.away.of_peer.map_or(0, Distrust::code);
            let header = FrameHeader { flags, code, ..FrameHeader::new(Kind::GoAway, 0) };
            self.outbox.plain(header, &[]);
        }
    }

    /// Something waits no more: sends the frame if it was that which kept it.
    #[inline]
    pub(super) fn send_owed_go_away(&mut self) {
        if self.away.is_owed {
            self.send_go_away();
        }
    }

    /// The peer's `GoAway` has come. A second one follows if the peer withdraws its trust.
    pub(super) fn on_go_away(&mut self, now: Now, header: FrameHeader) {
        if !core::mem::replace(&mut self.away.has_peer, true) {
            self.events.push_back(Event::GoAway);
        }
        self.reports.has_peer_gone = true;
        self.away.of_local = self.away.of_local.or(Distrust::from_code(header.code));
        if header.flags & FLAG_REPLACED == 0 { self.go_away(now) } else { self.give_way(now) }
    }
}

impl Distrust {
    const fn code(self) -> u16 {
        match self {
            Self::Other => 1,
            Self::KeyRemoved => 2,
            Self::Revoked => 3,
            Self::Expired => 4,
        }
    }

    const fn from_code(code: u16) -> Option<Self> {
        match code {
            0 => None,
            2 => Some(Self::KeyRemoved),
            3 => Some(Self::Revoked),
            4 => Some(Self::Expired),
            _ => Some(Self::Other),
        }
    }
}

impl fmt::Display for Distrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KeyRemoved => "the key of the connection was removed",
            Self::Revoked => "the certificate of the connection is revoked",
            Self::Expired => "the certificate of the connection has expired",
            Self::Other => "what the connection was authenticated with is no longer accepted",
        })
    }
}
