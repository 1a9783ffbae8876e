//! [`Reports`]: the `Room` frames, in which each side reports the request memory that it has freed
//! and the one-way messages that it has settled (`docs/protocol.md` §5.12.11).

use core::time::Duration;

use super::budget::Budget;
use super::receipts::Owed;
use crate::id::Epoch;
use crate::rpc::types::config::Config;
use crate::rpc::types::stats::Stats;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::hello::{Offer, PeerHello};
use crate::rpc::wire::numbered::{FLAG_NUMBERED, FLAG_OLDEST, Label, MailboxId, Origin, Receipt};
use crate::time::Instant;
use crate::wire::Reader;

/// The interval at which a sender that waits for request budget pings the peer for a report. It has
/// to poll, because dropping a request's bytes wakes no task at the peer.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// A capacity report, as a `Room` frame carries it: the request bytes freed, and the one-way
/// messages started or dropped, since the connection began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Bytes of large requests that the receiver has freed, or refused without reserving memory.
    released: u64,
    /// The number of one-way messages whose handler has started, or that were dropped.
    pub(crate) settled: u64,
    /// The number of one-way messages that the receiver dropped. They are included in `settled`.
    pub(crate) dropped: u64,
}

/// The state of the capacity reports (`Room` frames) that this side sends and receives.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// The nonce with which this side's hello offers channels, if it does.
    pub(crate) nonce: Option<u64>,
    /// Whether both hellos offer channels.
    has_channels: bool,
    /// The `stream_reserve_max` in the peer's hello.
    pub(crate) peer_reserve_max: u32,
    /// The cumulative bytes of large requests and one-way messages received from the peer, as the
    /// request budget counts them. It includes refused ones.
    pub(crate) arrived: u64,
    /// Whether the peer has sent `GoAway`. It then needs no more request budget, and may be about
    /// to close.
    pub(crate) has_peer_gone: bool,
    /// The number of one-way messages that the driver has received, and has not started or dropped
    /// yet.
    unsettled: u64,
    /// The counts of started and dropped one-way messages for the next capacity report. Its
    /// `released` is unused, and computed when sending.
    next: Report,
    /// The last capacity report that was sent, kept to detect whether there is anything new.
    told: Report,
    /// The cumulative bytes of large requests and one-way messages sent to the peer, as its request
    /// budget counts them.
    pub(crate) sent: u64,
    /// The last capacity report received from the peer.
    heard: Report,
    /// The time of the next ping that prompts the peer to report its freed request memory.
    pub(crate) ask_at: Option<Instant>,
    /// The per-mailbox acknowledgements of one-way messages that are to be sent. They travel at
    /// the end of a `Room` frame.
    pub(crate) owed: Owed,
}

impl Report {
    pub(crate) const LEN: usize = 24;

    pub(crate) fn encode(self) -> [[u8; 8]; 3] {
        [self.released, self.settled, self.dropped].map(u64::to_le_bytes)
    }

    /// Decodes a report (request bytes freed, one-way messages started or dropped, and those
    /// dropped) from the front of `body`. Ignores later bytes. Returns `None` if `body` is too
    /// short.
    fn decode(body: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(body);
        Some(Self { released: rest.u64()?, settled: rest.u64()?, dropped: rest.u64()? })
    }
}

impl Reports {
    /// Records whether both hellos offer channels, and the peer's identity as a sender of one-way
    /// messages. `epoch` is this side's, and `theirs` is the peer's offer.
    pub(crate) fn agree(&mut self, epoch: Epoch, peer: &PeerHello, theirs: Offer) {
        let nonce = self.nonce.and(theirs.nonce);
        self.has_channels = nonce.is_some();
        self.peer_reserve_max = theirs.reserve_max;
        let nonce = nonce.unwrap_or(peer.epoch.get());
        self.owed.origin = Some(Origin { id: peer.id, nonce, to: epoch });
    }

    /// Returns whether both hellos have offered numbered one-way messages.
    #[inline]
    pub(crate) fn has_channels(&self) -> bool {
        self.has_channels
    }

    // ---- as the receiver ----

    /// Returns the label (mailbox and sequence number) of a received `OneWay` frame whose extension
    /// holds `number`. Returns `None` if the message is not numbered.
    pub(crate) fn label_of(&self, header: FrameHeader, number: u64) -> Option<Label> {
        let is_oldest = header.flags & FLAG_OLDEST != 0;
        let label = Label { mailbox: MailboxId(header.call), number, is_oldest };
        self.is_numbered(header).then_some(label)
    }

    fn is_numbered(&self, header: FrameHeader) -> bool {
        header.flags & FLAG_NUMBERED != 0 && self.has_channels()
    }

    /// Records a one-way message that is passed to the driver, and must be acknowledged once it is
    /// started or dropped. `label` is `None` if it is not numbered.
    #[inline]
    pub(crate) fn deliver(&mut self, label: Option<Label>) {
        if label.is_none() {
            self.unsettled += 1;
        }
        if self.has_channels() {
            self.owed.labels.push_back(label);
        }
    }

    /// Counts a one-way message that is dropped before the driver sees it, for `stats` and for the
    /// next report. The sender resends a numbered message.
    pub(crate) fn drop_one_way(&mut self, header: FrameHeader, config: &Config, stats: &mut Stats) {
        stats.one_way_dropped += 1;
        if self.is_numbered(header) {
            let dropped = Receipt::default().dropped();
            self.owed.add(MailboxId(header.call), dropped, config.methods_max);
        } else {
            self.unsettled += 1;
            self.settle(0, 1);
        }
    }

    /// Adds one-way messages to the next report: `begun` whose handlers have started, and `dropped`
    /// that will never run.
    pub(crate) fn settle(&mut self, begun: u64, dropped: u64) {
        let settled = begun.saturating_add(dropped).min(self.unsettled);
        self.unsettled -= settled;
        self.next.settled += settled;
        self.next.dropped += dropped.min(settled);
    }

    /// Returns whether this side still has to acknowledge a one-way message: the driver has not
    /// started or dropped it yet, or that is not reported yet.
    pub(crate) fn owes(&self) -> bool {
        self.unsettled > 0 || self.next.settled != self.told.settled
    }

    /// Returns whether there are newly freed request bytes or new acknowledgements to report to the
    /// peer. `requests` is this side's request budget.
    #[inline]
    pub(crate) fn is_due(&self, requests: &Budget) -> bool {
        self.next.settled != self.told.settled
            || self.owed.is_due()
            || self.has_released_more(requests)
    }

    /// Returns whether request bytes were freed since the last report, and the peer wants to know.
    #[inline]
    fn has_released_more(&self, requests: &Budget) -> bool {
        // Once all bytes that have arrived are reported, the budget's atomic counter is not read.
        self.arrived != self.told.released
            && !self.has_peer_gone
            && self.released(requests) != self.told.released
    }

    /// Queues a `Room` frame, if there is anything new. It reports freed request bytes and
    /// acknowledges one-way messages.
    pub(crate) fn send(&mut self, requests: &Budget, frame_buffer: &mut FrameBuffer) {
        if self.is_due(requests) {
            self.told = Report { released: self.released(requests), ..self.next };
            let mut body = self.told.encode().as_flattened().to_vec();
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
        self.sent.saturating_sub(self.heard.released)
    }

    /// Applies a capacity report (`Room` frame) from the peer. Returns how many request bytes and
    /// one-way messages it adds to the previous report. The error names the violated protocol rule.
    pub(crate) fn hear(&mut self, body: &[u8]) -> Result<Report, &'static str> {
        let report = Report::decode(body).ok_or("a report of room has three numbers")?;
        let more = |now: u64, before| now.checked_sub(before).ok_or("reported totals only grow");
        let more = Report {
            released: more(report.released, self.heard.released)?,
            settled: more(report.settled, self.heard.settled)?,
            dropped: more(report.dropped, self.heard.dropped)?,
        };
        if report.released > self.sent || more.dropped > more.settled {
            return Err(TOO_MUCH);
        }
        self.heard = report;
        Ok(more)
    }

    /// Starts the timer that pings the peer for a report of freed request memory if `is_wanted`,
    /// and stops it otherwise. A running timer is not restarted.
    pub(crate) fn want(&mut self, now: Instant, is_wanted: bool) {
        self.ask_at = is_wanted.then(|| self.ask_at.unwrap_or(now + ASK_INTERVAL));
    }
}

/// The protocol error for a report of more bytes or messages than this side has sent (§5.12.11).
pub(crate) const TOO_MUCH: &str = "no more is reported than was sent";
