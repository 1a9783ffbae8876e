//! [`Reports`]: the `Room` frames in which each side tells the other what it has released
//! (`docs/protocol.md` §5.12.11).

use core::time::Duration;

use super::budget::Budget;
use super::receipts::{Heard, Owed};
use crate::rpc::types::stats::Stats;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::hello::Offer;
use crate::rpc::wire::outbox::Outbox;
use crate::time::Instant;
use crate::wire::Reader;

/// How often a sender that waits for request budget asks. A view may be dropped anywhere, and
/// that wakes nobody at the peer.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// The totals of a `Room` frame, since the connection began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// Bytes of the request budget that were released, or never drawn.
    released: u64,
    /// One-way messages that have begun or were dropped.
    pub(crate) settled: u64,
    /// Those of them that were dropped.
    pub(crate) dropped: u64,
}

/// Both directions of the reports.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// What this side's hello offers, if it offers reports.
    pub(crate) offered: Option<Offer>,
    /// The peer's offer, if both have made one. Without it, no report travels.
    pub(crate) agreed: Option<Offer>,
    /// What the large requests and one-way messages of the peer were charged, refused ones too.
    pub(crate) arrived: u64,
    /// The peer has gone away. It needs no request budget any more, and may be about to close.
    pub(crate) has_peer_gone: bool,
    /// One-way messages that the driver has got and not settled.
    unsettled: u64,
    /// The next report, but for `released`.
    next: Report,
    /// The last report that was sent.
    told: Report,
    /// What this side's large requests and one-way messages are charged at the peer.
    pub(crate) sent: u64,
    /// The last report of the peer.
    heard: Report,
    /// When the peer is next asked for a report.
    pub(crate) ask_at: Option<Instant>,
    /// The receipts of the peer's channels, and of this side's. They follow the totals of a report.
    pub(crate) owed: Owed,
    pub(crate) heard_of: Heard,
}

impl Report {
    pub(crate) const LEN: usize = 24;

    pub(crate) fn encode(self) -> [[u8; 8]; 3] {
        [self.released, self.settled, self.dropped].map(u64::to_le_bytes)
    }

    /// The report at the front of `body`. What follows it belongs to later versions.
    fn decode(body: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(body);
        Some(Self { released: rest.u64()?, settled: rest.u64()?, dropped: rest.u64()? })
    }
}

impl Reports {
    // ---- as the receiver ----

    /// A one-way message was handed to the driver.
    pub(crate) fn deliver(&mut self) {
        self.unsettled += u64::from(self.agreed.is_some());
    }

    /// A one-way message is not handed to the driver.
    pub(crate) fn drop_one_way(&mut self, stats: &mut Stats) {
        stats.one_way_dropped += 1;
        self.deliver();
        self.settle(0, 1);
    }

    /// The driver has begun, and has dropped, so many of the messages that it got.
    pub(crate) fn settle(&mut self, begun: u64, dropped: u64) {
        let settled = begun.saturating_add(dropped).min(self.unsettled);
        self.unsettled -= settled;
        self.next.settled += settled;
        self.next.dropped += dropped.min(settled);
    }

    /// Whether the peer has not been told of some of its one-way messages.
    pub(crate) fn owes(&self) -> bool {
        self.unsettled > 0 || self.next.settled != self.told.settled
    }

    /// Whether anything has changed since the last report. `requests` is the request budget.
    #[inline]
    pub(crate) fn is_due(&self, requests: &Budget) -> bool {
        self.next.settled != self.told.settled
            || self.owed.is_due()
            || self.arrived != self.told.released
                && self.agreed.is_some()
                && !self.has_peer_gone
                && self.released(requests) != self.told.released
    }

    /// Sends the report, if one is due.
    pub(crate) fn send(&mut self, requests: &Budget, outbox: &mut Outbox) {
        if self.is_due(requests) {
            self.told = Report { released: self.released(requests), ..self.next };
            let mut body = self.told.encode().as_flattened().to_vec();
            self.owed.encode(&mut body);
            outbox.plain(FrameHeader::new(Kind::Room, 0), &body);
        }
    }

    fn released(&self, requests: &Budget) -> u64 {
        self.arrived - requests.held() as u64
    }

    // ---- as the sender ----

    /// Bytes of its request budget that the peer holds at most.
    pub(crate) fn held(&self) -> u64 {
        self.sent.saturating_sub(self.heard.released)
    }

    /// Takes in a report of the peer. Returns what it adds to the last one, or the rule that it
    /// breaks.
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

    /// Starts or stops the timer by which the peer is asked.
    pub(crate) fn want(&mut self, now: Instant, is_wanted: bool) {
        let is_asked = is_wanted && self.agreed.is_some();
        self.ask_at = is_asked.then(|| self.ask_at.unwrap_or(now + ASK_INTERVAL));
    }
}

/// A rule of §5.12.11.
pub(crate) const TOO_MUCH: &str = "no more is reported than was sent";
