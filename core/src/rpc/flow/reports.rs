//! [`Reports`]: the `Room` frames, in which each side reports the request memory that it has freed
//! (`docs/protocol.md` §5.12.11), followed by its receipts for one-way messages (§5.6.3).

use core::time::Duration;

use super::budget::Budget;
use super::receipts::Owed;
use crate::id::Epoch;
use crate::rpc::types::config::Config;
use crate::rpc::types::stats::Stats;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::hello::{Offer, PeerHello};
use crate::rpc::wire::numbered::{MailboxId, Origin, Receipt};
use crate::time::Instant;
use crate::wire::Reader;

/// The interval at which a sender that waits for request budget pings the peer for a report. It has
/// to poll, because dropping a request's bytes wakes no task at the peer.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// Bytes of the totals with which a `Room` frame begins: the request bytes freed since the
/// connection began, and 16 bytes of zeros.
pub(crate) const TOTALS_LEN: usize = 24;

/// The state of the capacity reports (`Room` frames) that this side sends and receives.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// The `stream_reserve_max` in the peer's hello.
    pub(crate) peer_reserve_max: u32,
    /// The cumulative bytes of large requests and one-way messages received from the peer, as the
    /// request budget counts them. It includes refused ones.
    pub(crate) arrived: u64,
    /// Whether the peer has sent `GoAway`. It then needs no more request budget, and may be about
    /// to close.
    pub(crate) has_peer_gone: bool,
    /// The cumulative freed bytes in the last report that was sent.
    reported: u64,
    /// The cumulative bytes of large requests and one-way messages sent to the peer, as its request
    /// budget counts them.
    pub(crate) sent: u64,
    /// The cumulative freed bytes in the peer's last report.
    heard: u64,
    /// The time of the next ping that prompts the peer to report its freed request memory.
    pub(crate) ask_at: Option<Instant>,
    /// The per-mailbox acknowledgements of one-way messages that are to be sent. They travel at
    /// the end of a `Room` frame.
    pub(crate) owed: Owed,
}

impl Reports {
    /// Records the peer's reserve for streams, and its identity as a sender of one-way messages.
    /// `epoch` is this side's, and `theirs` is the peer's offer.
    pub(crate) fn handle_hello(&mut self, epoch: Epoch, peer: &PeerHello, theirs: Offer) {
        self.peer_reserve_max = theirs.reserve_max;
        self.owed.origin = Some(Origin { id: peer.id, nonce: theirs.nonce, to: epoch });
    }

    // ---- as the receiver ----

    /// Counts a one-way message that is dropped before the driver sees it, and asks the sender to
    /// send it again.
    pub(crate) fn drop_one_way(&mut self, header: FrameHeader, config: &Config, stats: &mut Stats) {
        stats.one_way_dropped += 1;
        self.owed.add(MailboxId(header.call), Receipt::default().dropped(), config.methods_max);
    }

    /// Returns whether there are newly freed request bytes or new acknowledgements to report to the
    /// peer. `requests` is this side's request budget.
    #[inline]
    pub(crate) fn is_due(&self, requests: &Budget) -> bool {
        self.owed.is_due() || self.has_released_more(requests)
    }

    /// Returns whether request bytes were freed since the last report, and the peer wants to know.
    #[inline]
    fn has_released_more(&self, requests: &Budget) -> bool {
        // Once all bytes that have arrived are reported, the budget's atomic counter is not read.
        self.arrived != self.reported
            && !self.has_peer_gone
            && self.released(requests) != self.reported
    }

    /// Queues a `Room` frame, if there is anything new. It reports freed request bytes and
    /// acknowledges one-way messages.
    pub(crate) fn send(&mut self, requests: &Budget, frame_buffer: &mut FrameBuffer) {
        if self.is_due(requests) {
            self.reported = self.released(requests);
            let mut body = [self.reported, 0, 0].map(u64::to_le_bytes).as_flattened().to_vec();
            self.owed.encode(&mut body);
            frame_buffer.plain(FrameHeader::new(Kind::Room, 0), &body);
        }
    }

    fn released(&self, requests: &Budget) -> u64 {
        self.arrived - requests.held() as u64
    }

    // ---- as the sender ----

    /// Returns an upper bound on the bytes that this side's requests occupy in the peer's request
    /// budget.
    pub(crate) fn held(&self) -> u64 {
        self.sent.saturating_sub(self.heard)
    }

    /// Applies the totals of a `Room` frame from the peer, and returns the rest of its `body`. The
    /// error names the violated protocol rule.
    pub(crate) fn hear<'a>(&mut self, body: &'a [u8]) -> Result<&'a [u8], &'static str> {
        let (totals, receipts) = body.split_at_checked(TOTALS_LEN).ok_or(TOO_SHORT)?;
        let released = Reader::new(totals).u64().ok_or(TOO_SHORT)?;
        if released < self.heard {
            return Err("reported totals only grow");
        }
        if released > self.sent {
            return Err("no more is reported than was sent");
        }

        self.heard = released;
        Ok(receipts)
    }

    /// Starts the timer that pings the peer for a report of freed request memory if `is_wanted`,
    /// and stops it otherwise. A running timer is not restarted.
    pub(crate) fn want(&mut self, now: Instant, is_wanted: bool) {
        self.ask_at = is_wanted.then(|| self.ask_at.unwrap_or(now + ASK_INTERVAL));
    }
}

/// The protocol error for a `Room` frame without its totals (§5.12.11).
pub(crate) const TOO_SHORT: &str = "a report of room has three numbers";
