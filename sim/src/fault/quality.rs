//! [`Quality`]: the loss, delay and damage that a link applies to payloads.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::text;

/// The loss, delay and damage that a link applies to payloads. Probabilities are in millionths per
/// payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a way of its own in which a link is ill"
)]
pub struct Quality {
    /// The probability that a payload is lost, independently of others, in millionths.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub loss: u32,
    /// The probabilities of entering a burst of losses, of leaving it, and of loss within it, in
    /// millionths (the Gilbert-Elliott model).
    #[serde(with = "text::shares", skip_serializing_if = "text::is_default")]
    pub burst: Option<[u32; 3]>,
    /// The fixed extra latency of each payload.
    #[serde(with = "text::span", skip_serializing_if = "text::is_default")]
    pub delay: Duration,
    /// The upper limit of the random extra latency of each payload.
    #[serde(with = "text::span", skip_serializing_if = "text::is_default")]
    pub jitter: Duration,
    /// The probability that a datagram arrives twice, in millionths.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub duplicate: u32,
    /// The probability that a datagram is up to 200 ms late, so that later ones overtake it, in
    /// millionths.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub reorder: u32,
    /// The probability that one bit of a datagram is flipped and UDP's checksum misses it, in
    /// millionths. Only a key (§2.6) distinguishes such a datagram from a true one.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub corrupt: u32,
    /// The probability that the end of a datagram is cut off, in millionths.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub truncate: u32,
    /// The length of the longest datagram that passes, in bytes. Longer ones are dropped silently.
    #[serde(skip_serializing_if = "text::is_default")]
    pub mtu: Option<usize>,
    /// Whether all datagrams are dropped. Streams still work.
    #[serde(skip_serializing_if = "text::is_default")]
    pub no_datagrams: bool,
    /// Whether streams are blocked, so that their data in flight waits. Datagrams still pass.
    #[serde(skip_serializing_if = "text::is_default")]
    pub no_streams: bool,
    /// Whether attempts to open a connection are dropped silently. Open connections still work. The
    /// protocol level has no connections, and treats this as `no_streams`.
    #[serde(skip_serializing_if = "text::is_default")]
    pub opens_lost: bool,
    /// Whether attempts to open a connection are refused at once, as by a firewall's `REJECT`. The
    /// protocol level refuses every stream payload.
    #[serde(skip_serializing_if = "text::is_default")]
    pub opens_refused: bool,
    /// Whether a proxy accepts connections for a host that is down, and resets them as soon as data
    /// is sent on them.
    #[serde(skip_serializing_if = "text::is_default")]
    pub proxy: bool,
    /// The link's capacity, in bytes per second. If its queue is longer than 500 ms,
    /// datagrams are dropped and stream data is delayed.
    #[serde(skip_serializing_if = "text::is_default")]
    pub bandwidth: Option<u32>,
    /// The probability that a stream becomes half-open, in millionths. The stream then silently
    /// loses all data, until the program closes it. If only the membership protocol is simulated,
    /// the sender gets an error after 8 s.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub half_open: u32,
    /// The probability that a stream is reset, in millionths. Its data in flight is lost in both
    /// directions, and the senders get an error.
    #[serde(with = "text::share", skip_serializing_if = "text::is_default")]
    pub reset: u32,
}

/// The longest time that a payload queues for a link of limited bandwidth. It models the oversized
/// buffer of a home router.
pub(crate) const QUEUE_MAX: Duration = Duration::from_millis(500);
/// The time after which a sender detects a half-open stream, as by keepalives or an unanswered
/// retransmission.
pub(crate) const HALF_OPEN_FOR: Duration = Duration::from_secs(8);

impl Quality {
    /// Returns the quality of a link that loses the fraction `share` of its datagrams, from 0 to 1.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to a million")]
    pub fn losing(share: f64) -> Self {
        Self { loss: (share.clamp(0.0, 1.0) * 1_000_000.0) as u32, ..Self::default() }
    }

    /// Combines two qualities of one link. Delays are added, and every other field takes the worse
    /// value.
    #[must_use]
    pub(crate) fn worse(self, other: &Self) -> Self {
        Self {
            loss: self.loss.max(other.loss),
            burst: self.burst.max(other.burst),
            delay: self.delay + other.delay,
            jitter: self.jitter.max(other.jitter),
            duplicate: self.duplicate.max(other.duplicate),
            reorder: self.reorder.max(other.reorder),
            corrupt: self.corrupt.max(other.corrupt),
            truncate: self.truncate.max(other.truncate),
            mtu: self.mtu.into_iter().chain(other.mtu).min(),
            no_datagrams: self.no_datagrams || other.no_datagrams,
            no_streams: self.no_streams || other.no_streams,
            opens_lost: self.opens_lost || other.opens_lost,
            opens_refused: self.opens_refused || other.opens_refused,
            proxy: self.proxy || other.proxy,
            bandwidth: self.bandwidth.into_iter().chain(other.bandwidth).min(),
            half_open: self.half_open.max(other.half_open),
            reset: self.reset.max(other.reset),
        }
    }
}
