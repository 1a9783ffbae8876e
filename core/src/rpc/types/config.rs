//! The limits and timers of a [`Connection`](crate::rpc::Connection). Every limit that a peer can
//! reach is here, with the reason for its value (`docs/protocol.md` §5.7, §5.8).

use core::fmt;
use core::time::Duration;

use super::sizes::{LANES, LEVELS, MESSAGE_CHARGE, charge_of, padded};

/// The multiple of bytes to which everything on a stream is padded, and the size of a frame header
/// (§5.2). It is rkyv's largest alignment.
pub(crate) const ALIGN: usize = 16;

/// The maximum bytes of a hello, without its 16-byte prefix. That is about eight times the usual
/// size, so later versions can add fields, but still cheap to buffer for an unknown peer.
pub(crate) const HELLO_LEN_MAX: usize = 1_024;

/// The maximum bytes of a service or method name, and of the cluster name in a hello. Their length
/// is encoded in one byte.
pub const NAME_LEN_MAX: usize = 255;

/// The maximum bytes of a status message on the wire. Longer ones are cut at a character boundary,
/// which is harmless because only humans read them.
pub const STATUS_MESSAGE_LEN_MAX: usize = 1_024;

/// The maximum bytes of one gossip frame's payload. That holds a 64 KiB part of a member table with
/// its framing, and delays calls on the same connection by well under a millisecond.
pub const GOSSIP_LEN_MAX: usize = 256 * 1024;

/// The largest body, in bytes, that is copied out of the read buffer or into the send queue.
/// Copying 8 KiB takes about 200 ns, less than the bookkeeping to avoid it. Larger bodies have
/// their own buffer.
pub const COPY_LEN_MAX: usize = 8 * 1024;

/// Bytes of receive buffers for large bodies that a connection keeps for reuse. That covers four
/// bodies of 1 MiB, as many as are in use at once if bodies are handled promptly. The buffers are
/// freed when only keepalives pass.
pub(crate) const POOL_LEN_MAX: usize = 4 * 1024 * 1024;

/// The maximum number of attachments of one message. They are meant for a few blobs, and this keeps
/// their table of lengths small.
pub const ATTACHMENTS_MAX: usize = 16;

/// The chunk size limit, in bytes, of a streaming call that declares none. It equals one default
/// fragment (`docs/protocol.md` §5.12.5).
pub const CHUNK_LEN_DEFAULT: u32 = 64 * 1024;

/// The minimum bytes that a receiver reserves for one direction of a stream: twice `COPY_LEN_MAX`.
pub(crate) const RESERVE_LEN_MIN: u32 = 16 * 1024;

/// Bytes of gossip that may wait to be sent: two of the largest frames.
pub(crate) const GOSSIP_OUT_LEN_MAX: usize = 2 * GOSSIP_LEN_MAX;

/// The largest body, in bytes, that a receiver skips. A header that announces more ends the
/// connection. Older versions must be able to skip unknown frames, but not endless ones.
pub(crate) const SKIP_LEN_MAX: usize = 256 * 1024 * 1024;

/// The maximum unsent bytes of automatic replies (refusals and pongs). A peer within its limits
/// causes at most one refusal per slot, which stays below this. A peer that exceeds it floods
/// without reading, and is disconnected.
pub(crate) const OWED_LEN_MAX: usize = 256 * SLOTS_MAX as usize;

/// The maximum number of concurrent calls in one direction of a connection. A call id has 14 bits
/// for its slot (§5.4).
pub const SLOTS_MAX: u32 = 1 << 14;

/// The number of slots for calls with at most 10 s left, if both ends have [`SLOTS_MAX`] slots
/// (§5.12.2). At 100 µs per call, that allows ten million calls a second.
pub const BRIEF_SLOTS: u32 = 1_024;

/// The timeout above which a call counts as long-running (*patient*), and uses the larger of two
/// pools of call slots. It is twice the default timeout.
pub(crate) const PATIENT_AFTER: Duration = Duration::from_secs(10);

/// The default of [`Config::stream_reserve_max`].
pub(crate) const STREAM_RESERVE_DEFAULT: u32 = 64 * 1024 * 1024;

/// The upper bound of `Config::message_len_max`, in bytes.
pub(crate) const MESSAGE_LEN_CEILING: u32 = 128 * 1024 * 1024;

/// The upper bound of `Config::headers_len_max`, in bytes. With it, an extension's length still
/// fits 16 bits.
pub(crate) const HEADERS_LEN_CEILING: u32 = 32 * 1024;

/// The smallest configurable flow-control window of a stream or of responses, in bytes. It is
/// larger than `COPY_LEN_MAX`.
const WINDOW_FLOOR: u32 = 16 * 1024;
/// The largest configurable initial window, in bytes.
const WINDOW_CEILING: u32 = 64 * 1024 * 1024;
/// The upper bound, in bytes, of every configurable budget and of `stream_window_max`.
const BUDGET_CEILING: u32 = 1024 * 1024 * 1024;

/// Bytes of one-way messages that may be in flight: sent, but their handlers not yet started. Each
/// counts its headers, its body up to 8 KiB, and 128 bytes. The window grows to at most four times
/// this while a far receiver keeps up.
pub(crate) const MAILBOX_WINDOW: usize = 1024 * 1024;

/// Bytes of waiting calls made by handlers that one connection may hold before it uses the budget
/// that all connections share. Detached calls (which no task awaits) have a separate limit of the
/// same size.
pub(crate) const WAITING_ALLOWANCE: usize = 128 * 1024 * 1024;

/// The maximum number of detached calls (which no task awaits) that may wait for capacity on one
/// connection.
pub(crate) const DETACHED_CALLS_MAX: usize = 16_384;

/// The multiple of `outbound_len_max` at which unsent small messages make this side refuse the
/// peer's new requests.
pub(crate) const ANSWERS_FACTOR: usize = 4;

/// Limits and timers of a connection. Some limits are sent in the hello, and bind the peer.
///
/// [`Config::validate`] refuses values outside the stated ranges.
/// [`Connection::new`](crate::rpc::Connection::new), which cannot fail, clamps them instead.
///
/// Most programs set at most the first five fields. The others tune buffers and timers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The maximum number of concurrent calls in each direction: 1..=16,384. The lower value of the
    /// two ends applies.
    ///
    /// The default, 16,384, is split into two pools. Calls with at most 10 s left have 1,024 slots,
    /// so that under overload they wait at the caller and not in handlers. Long polls,
    /// subscriptions and other calls with more time have the rest. Any other value is one pool for
    /// all calls. Long polls can then use up that pool, and delay short calls.
    ///
    /// A quarter of each pool is reserved for the calls that handlers make. So by default, other
    /// code can have 768 calls with a timeout of up to 10 s open to one peer, and 11,520 with a
    /// longer one.
    pub in_flight_max: u32,
    /// Bytes of the largest message body that is accepted: 1,024..=128 MiB. Default 16 MiB, because
    /// each connection may hold such a message in memory whole.
    pub message_len_max: u32,
    /// Bytes of the peer's requests and one-way messages over 8 KiB that may be in memory until
    /// their handlers end: ..=1 GiB, and at least twice the sum of `message_len_max` (rounded up to
    /// a multiple of 16) and 128. Default 64 MiB: four of the largest messages, or thousands of 10
    /// KB. The default is raised to that minimum if necessary. Any other value below the minimum is
    /// an error.
    ///
    /// Nested calls may exceed it by one message for each depth up to 7, so that they cannot
    /// deadlock. The same number of bytes limits the one-way messages queued for the peer.
    pub request_budget: u32,
    /// The maximum number of calls that wait for capacity: 1..=1,048,576, which is the default.
    /// Lower it to shed load. One caller may hold only as many places as are still free, so a lone
    /// caller gets half.
    pub waiting_calls_max: usize,
    /// Time that open calls have to end after a go-away. Default 30 s.
    pub drain_timeout: Duration,

    /// Bytes of the largest encoded header block that is accepted: 256..=32 KiB. Default 8 KiB, as
    /// in common web servers.
    pub headers_len_max: u32,
    /// Bytes reserved for the initial receive windows of streams: 64 KiB..=1 GiB. The peer's calls
    /// and this side's calls each have this much. Default 64 MiB: a thousand windows for chunks of
    /// 64 KiB. Unless it is lowered, further streams of this node's own calls use the node's
    /// overflow budget.
    ///
    /// By default, 894 uploads to one peer can be open with chunks of 64 KiB, and fewer with larger
    /// ones. A further upload waits. If the open ones have no timeout, it fails as `Overloaded`
    /// after `room_wait_max`.
    pub stream_reserve_max: u32,
    /// Bytes by which the receive windows of all streams together may grow beyond their initial
    /// size: ..=1 GiB. Default 16 MiB. When that is used up, a stream that is read fast grows into
    /// the node's overflow budget.
    pub stream_pool_max: u32,
    /// Bytes to which a stream's receive window grows once the stream is busy: 16 KiB..=16 MiB.
    /// Default 256 KiB, which allows 25 MB/s at a round trip of 10 ms.
    ///
    /// A window grows to this size once half of it is outstanding, from the first half of
    /// `stream_pool_max`. While a window limits its stream's speed, it grows from the whole pool,
    /// and then from half of the node's overflow budget: to this size, and then to twice its size
    /// in each round trip. A window does not limit a stream whose reader, sender or link is slower.
    pub stream_window: u32,
    /// Bytes to which the window of a stream that is read fast may grow: `stream_window`..=1 GiB.
    /// A quarter of `stream_pool_max` caps it too. Default 4 MiB.
    pub stream_window_max: u32,
    /// Bytes of responses over 8 KiB that the peer may send at first: 16 KiB..=64 MiB. Default 1
    /// MiB. One round trip after the first such response, its credit becomes unlimited.
    pub response_window: u32,

    /// The maximum bytes of calls, and of one-way messages, that wait for capacity: at least 64
    /// KiB. One caller may hold only as many bytes as are still free, so a lone caller gets half.
    ///
    /// By default a `Node` has no limit, because a task that awaits a call holds its memory anyway.
    /// Set it to shed load. A [`Stack`](crate::stack::Stack) is one caller, and its default is
    /// twice `request_budget`.
    pub waiting_len_max: usize,
    /// How long a call waits for capacity that may never be freed: capacity held by streams without
    /// a deadline, by requests that handlers have kept, or by the calls that it is nested in.
    /// Default 2 s. Any other call waits until its deadline.
    pub room_wait_max: Duration,

    /// The number of distinct methods that the peer may use on one connection: 1..=65,535. Default
    /// 1,024, which is at most half a megabyte of names.
    pub methods_max: u16,

    /// Bytes queued for the socket beyond which calls and one-way messages have to wait: at least
    /// 64 KiB. Each may overshoot by one message. Default 8 MiB, about 70 ms of a 1 Gbit/s link.
    pub outbound_len_max: usize,
    /// Bytes of unsent responses, and separately of received responses not yet taken, beyond which
    /// a connection uses the node's overflow budget: at least 64 KiB. Default 64 MiB. While more
    /// are unsent, handlers with large responses are not started, and a `Stack` holds back the
    /// peer's requests.
    pub answers_out_max: usize,
    /// The number of pending events beyond which new requests are refused, and one-way messages and
    /// gossip are dropped: at least 16. Default 8,192: as many frames as a full read buffer holds,
    /// so a driver that takes the events after each read never reaches it.
    pub events_max: usize,
    /// Bytes to which the read buffer may grow: 32 KiB..=1 MiB. Default 128 KiB, which fits a
    /// hundred 1 KiB calls into one read. With half of that, a batch of 64 such calls needs two
    /// reads. The buffer starts at 2 KiB, grows when reads fill it, and is freed when only
    /// keepalives arrive.
    pub recv_len: usize,
    /// The maximum bytes that one `poll_transmit` adds: 4 KiB..=16 MiB. Default 256 KiB: larger
    /// writes gain nothing, and smaller ones let a peer on another core start earlier. On a thin
    /// link, a write takes only about 64 KiB of chunks and large bodies.
    ///
    /// A small call cannot overtake the write that is under way. On a thin link, that write can
    /// reach 144 KiB, and encryption holds back a second one.
    pub transmit_len_max: usize,

    /// Bytes of a fragment: 16 KiB..=1 MiB, a multiple of 16. Default 64 KiB: 50 µs at 10 Gbit/s. A
    /// body over 1.25 times this length is fragmented. On a fast link, fragments are longer while
    /// only one message, or only messages over 256 KiB, are being sent.
    pub fragment_len: usize,
    /// The number of fragmented messages that may be partly sent at once: 1..=4. Default 3, with
    /// one place kept for messages of at most 256 KiB. So one long message does not block all
    /// others, and the peer buffers at most three incomplete ones.
    pub interleaved_max: u8,

    /// The time within which the peer's hello must arrive. Default 5 s: a few round trips on the
    /// worst link, but short enough that silent connections do not pile up.
    pub hello_timeout: Duration,
    /// Silence after which a ping is sent while calls are open. Default 5 s.
    pub keepalive_calls: Duration,
    /// Silence after which a ping is sent while no call is open. Default 30 s: below the idle
    /// timeout of common middleboxes.
    pub keepalive_idle: Duration,
    /// Silence after a ping that ends the connection. Default 10 s.
    pub keepalive_timeout: Duration,

    /// The lowest protocol version offered, for tests of the negotiation. Default 1.
    pub version_min: u8,
    /// The highest protocol version offered. Default
    /// [`STREAM_VERSION_MAX`](crate::rpc::STREAM_VERSION_MAX). [`Config::validate`] refuses a
    /// version that this build does not support, but `Connection::new` offers it, for tests of the
    /// negotiation.
    pub version_max: u8,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            in_flight_max: SLOTS_MAX,
            message_len_max: 16 * 1024 * 1024,
            headers_len_max: 8 * 1024,
            request_budget: 64 * 1024 * 1024,
            stream_reserve_max: STREAM_RESERVE_DEFAULT,
            stream_pool_max: 16 * 1024 * 1024,
            stream_window: 256 * 1024,
            stream_window_max: 4 * 1024 * 1024,
            response_window: 1024 * 1024,
            waiting_calls_max: 1 << 20,
            waiting_len_max: isize::MAX.unsigned_abs(),
            room_wait_max: Duration::from_secs(2),
            methods_max: 1_024,
            outbound_len_max: 8 * 1024 * 1024,
            answers_out_max: 64 * 1024 * 1024,
            events_max: 8_192,
            recv_len: 128 * 1024,
            transmit_len_max: 256 * 1024,
            fragment_len: 64 * 1024,
            interleaved_max: 3,
            hello_timeout: Duration::from_secs(5),
            keepalive_calls: Duration::from_secs(5),
            keepalive_idle: Duration::from_secs(30),
            keepalive_timeout: Duration::from_secs(10),
            drain_timeout: Duration::from_secs(30),
            version_min: super::sizes::STREAM_VERSION_MIN,
            version_max: super::sizes::STREAM_VERSION_MAX,
        }
    }
}

impl Config {
    /// Returns the bytes of unsent small frames from which a connection refuses requests.
    pub(crate) const fn backlog_max(&self) -> usize {
        self.outbound_len_max.saturating_mul(ANSWERS_FACTOR)
    }

    /// Checks that every value is in its range.
    ///
    /// # Errors
    /// Names the first field that is out of range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let clamped = self.clamped();
        let default = Self::default();
        // A field that is left at its default is never an error. If other fields raise its minimum,
        // `clamped` raises the field too.
        let wrong = RANGES
            .iter()
            .find(|range| !(range.is_equal)(self, &clamped) && !(range.is_equal)(self, &default));
        let spoken = super::sizes::STREAM_VERSION_MIN..=super::sizes::STREAM_VERSION_MAX;
        let field = match wrong {
            Some(range) => range.field,
            None if !spoken.contains(&self.version_min) => "version_min",
            None if !(self.version_min..=*spoken.end()).contains(&self.version_max) => {
                "version_max"
            }
            None => return Ok(()),
        };
        Err(ConfigError { field })
    }

    /// Returns the most bytes of memory that a peer can make a connection hold (`docs/protocol.md`
    /// §5.7.7). That excludes data that the local application sends, and memory from the node's
    /// overflow budget.
    ///
    /// ```text
    /// 4/3 * (request_budget + 7 * (message_len_max + 128))            large requests
    /// + 4/3 * (2 * stream_reserve_max + stream_pool_max)              chunks
    /// + 4/3 * max(answers_out_max, 4 * (message_len_max + 128))       untaken responses
    /// + 4 * (message_len_max + 208)                                   a message in each lane
    /// + (2 * in_flight_max + events_max) * small                      small messages
    /// + methods_max * 600 + OWED_LEN_MAX + POOL_LEN_MAX + recv_len + small
    /// ```
    ///
    /// A reused buffer may be a third longer than its body. `small` is `headers_len_max` + 17 KiB,
    /// because a small body can pin a 16 KiB block. The driver adds `1,024 * small` for one-way
    /// handlers, and 16 MiB for the mailbox. Cancelled handlers, and data that the application
    /// keeps, are not included.
    pub fn held_max(&self) -> usize {
        let of = |bytes: u32| bytes as usize;
        // A connection uses these two budgets only within their ranges.
        let Self { stream_pool_max, request_budget, .. } = self.clamped();
        let effective = Self { request_budget, ..self.clone() };
        let third_more = |bytes: usize| bytes + bytes / 3;
        let small = 16 * 1024 + of(self.headers_len_max) + 1024;
        let largest = of(self.message_len_max) + 208;
        third_more(
            effective.requests_held_max()
                + 2 * of(self.stream_reserve_max)
                + of(stream_pool_max)
                + self.untaken_max().min(BUDGET_CEILING as usize),
        ) + usize::from(LANES) * largest
            + (2 * of(self.in_flight_max) + self.events_max) * small
            + usize::from(self.methods_max) * 600
            + OWED_LEN_MAX
            + POOL_LEN_MAX
            + self.recv_len
            + small
    }

    /// Returns whether a call with this timeout uses the pool of slots for long calls. That pool
    /// exists only if the peer has `SLOTS_MAX` slots too.
    #[inline]
    pub(crate) fn is_patient(&self, timeout: Option<Duration>) -> bool {
        self.in_flight_max == SLOTS_MAX && timeout.is_none_or(|timeout| timeout > PATIENT_AFTER)
    }

    /// Returns the most bytes of large requests held for a peer: `request_budget`, plus one largest
    /// message for each level of calls nested in handlers, so that those cannot deadlock.
    pub(crate) fn requests_held_max(&self) -> usize {
        let largest = padded(self.message_len_max as usize) + MESSAGE_CHARGE;
        (self.request_budget as usize).saturating_add(largest.saturating_mul(LEVELS - 1))
    }

    /// Returns the bytes of received responses that may wait for the application before the
    /// connection uses the budget that all connections share. It covers at least as many largest
    /// messages as can arrive interleaved.
    pub(crate) fn untaken_max(&self) -> usize {
        let largest = padded(self.message_len_max as usize) + MESSAGE_CHARGE;
        self.answers_out_max.max(largest.saturating_mul(LANES.into()))
    }

    /// Returns this configuration with every value clamped to its range. Timers are at least 1 ms,
    /// so that a timer that fires always moves time forward.
    #[must_use]
    pub fn clamped(&self) -> Self {
        let at_least = |timer: Duration| timer.max(Duration::from_millis(1));

        // The first two values are also lower bounds of other fields: the request budget must hold
        // two largest messages, and a stream's window never shrinks.
        let message_len_max = self.message_len_max.clamp(1_024, MESSAGE_LEN_CEILING);
        let stream_window = self.stream_window.clamp(WINDOW_FLOOR, WINDOW_CEILING / 4);
        let response_window = self.response_window.clamp(WINDOW_FLOOR, WINDOW_CEILING);

        Self {
            in_flight_max: self.in_flight_max.clamp(1, SLOTS_MAX),
            message_len_max,
            headers_len_max: self.headers_len_max.clamp(256, HEADERS_LEN_CEILING),
            request_budget: self
                .request_budget
                .clamp(2 * charge_of(message_len_max as usize), BUDGET_CEILING),
            stream_reserve_max: self.stream_reserve_max.clamp(64 * 1024, BUDGET_CEILING),
            stream_pool_max: self.stream_pool_max.min(BUDGET_CEILING),
            stream_window,
            stream_window_max: self.stream_window_max.clamp(stream_window, BUDGET_CEILING),
            response_window,
            waiting_calls_max: self.waiting_calls_max.clamp(1, 1 << 20),
            waiting_len_max: self.waiting_len_max.max(64 * 1024),
            room_wait_max: at_least(self.room_wait_max),
            methods_max: self.methods_max.max(1),
            outbound_len_max: self.outbound_len_max.max(64 * 1024),
            answers_out_max: self.answers_out_max.max(64 * 1024),
            events_max: self.events_max.max(16),
            recv_len: self.recv_len.clamp(32 * 1024, 1024 * 1024),
            transmit_len_max: self.transmit_len_max.clamp(4 * 1024, 16 * 1024 * 1024),
            fragment_len: (self.fragment_len & !(ALIGN - 1)).clamp(2 * COPY_LEN_MAX, 1024 * 1024),
            interleaved_max: self.interleaved_max.clamp(1, LANES),
            hello_timeout: at_least(self.hello_timeout),
            keepalive_calls: at_least(self.keepalive_calls),
            keepalive_idle: at_least(self.keepalive_idle),
            keepalive_timeout: at_least(self.keepalive_timeout),
            drain_timeout: at_least(self.drain_timeout),
            version_max: self.version_max.max(self.version_min),
            ..self.clone()
        }
    }
}

/// The range to which [`Config::clamped`] limits one field.
struct FieldRange {
    field: &'static str,
    text: &'static str,
    is_equal: fn(&Config, &Config) -> bool,
}

macro_rules! ranges {
    ($($field:ident: $text:literal,)*) => {
        &[$(FieldRange {
            field: stringify!($field),
            text: $text,
            is_equal: |one, other| one.$field == other.$field,
        }),*]
    };
}

const RANGES: &[FieldRange] = ranges! {
    in_flight_max: "1 to 16,384",
    message_len_max: "1 KiB to 128 MiB",
    headers_len_max: "256 bytes to 32 KiB",
    request_budget: "at most 1 GiB, and hold two messages of `message_len_max` plus 143 bytes each",
    stream_reserve_max: "64 KiB to 1 GiB",
    stream_pool_max: "at most 1 GiB",
    stream_window: "16 KiB to 16 MiB",
    stream_window_max: "`stream_window` to 1 GiB",
    response_window: "16 KiB to 64 MiB",
    waiting_calls_max: "1 to 1,048,576",
    waiting_len_max: "at least 64 KiB",
    room_wait_max: "at least 1 ms",
    methods_max: "at least 1",
    outbound_len_max: "at least 64 KiB",
    answers_out_max: "at least 64 KiB",
    events_max: "at least 16",
    recv_len: "32 KiB to 1 MiB",
    transmit_len_max: "4 KiB to 16 MiB",
    fragment_len: "a multiple of 16, from 16 KiB to 1 MiB",
    interleaved_max: "1 to 4",
    hello_timeout: "at least 1 ms",
    keepalive_calls: "at least 1 ms",
    keepalive_idle: "at least 1 ms",
    keepalive_timeout: "at least 1 ms",
    drain_timeout: "at least 1 ms",
};

/// A value of a [`Config`] is out of its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigError {
    /// The name of the invalid field.
    pub field: &'static str,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc: `{}` is out of its range", self.field)?;
        if let Some(range) = RANGES.iter().find(|range| range.field == self.field) {
            write!(f, ": it must be {}", range.text)?;
        } else if self.field.starts_with("version_") {
            let min = super::sizes::STREAM_VERSION_MIN;
            let max = super::sizes::STREAM_VERSION_MAX;
            write!(f, ": this build speaks the versions {min} to {max}")?;
        }
        Ok(())
    }
}

impl core::error::Error for ConfigError {}
