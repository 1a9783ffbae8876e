//! [`GoAway`]: which of the two sides make no new calls (`docs/protocol.md` §5.9).

use super::config::Config;
use super::flows::Flows;
use super::frame::{FrameHeader, Kind};
use super::outbox::Outbox;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct GoAway {
    /// When this side went away.
    pub(super) since: Option<Instant>,
    /// Whether the peer has.
    pub(super) has_peer: bool,
    /// Whether the peer is no longer trusted (§5.9.6).
    pub(super) is_shut_out: bool,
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
        self.since.map(|at| at + config.drain_timeout)
    }

    /// Sends the frame, unless requests or one-way messages wait: small frames overtake them, and
    /// none may come after it (§5.9.1).
    pub(super) fn send(&mut self, flows: &Flows, outbox: &mut Outbox) {
        self.is_owed = flows.has_new_calls();
        if !self.is_owed {
            outbox.plain(FrameHeader::new(Kind::GoAway, 0), &[]);
        }
    }

    /// Something waits no more: sends the frame if it was that which kept it.
    pub(super) fn send_owed(&mut self, flows: &Flows, outbox: &mut Outbox) {
        if self.is_owed {
            self.send(flows, outbox);
        }
    }
}
