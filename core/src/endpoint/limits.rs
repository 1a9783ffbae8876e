//! The limits and timers of the connection table.

use core::time::Duration;

/// The maximum number of connections of an endpoint made by
/// [`Endpoint::new`](super::Endpoint::new).
pub const CONNECTIONS_MAX: usize = 4_096;

/// The maximum number of destinations whose failed dials are remembered. Forgetting one costs one
/// early dial.
pub(crate) const BACKOFFS_MAX: usize = 1_024;

/// The delay before redialling after a first failure. It doubles with each further failure, and up
/// to half is subtracted as jitter. It is short, because a restarting peer is back within a second.
pub const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The maximum delay before redialling. The delay counts towards the 5 s of
/// `rpc::Config::hello_timeout`, so the dial still has 3 s.
pub const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The timeout of a dial that only tests whether a host refuses connections. It allows for one lost
/// first packet, which is resent after a second.
///
/// Windows resends the first packet after a reset too, and reports the refusal only after 2 s. The
/// timeout there still leaves half a second of a crash check for its pings and votes.
pub const PROBE_TIMEOUT: Duration =
    Duration::from_millis(if cfg!(windows) { 2_500 } else { 1_500 });

/// The default limit on the bytes that all peers together can make a node hold. It is sixteen times
/// the limit of one peer, and small for a host that serves more peers.
pub const HELD_MAX_DEFAULT: usize = 1 << 30;

/// The time that a connection without a successful call must last to count as working. The end of a
/// working connection causes no backoff, because one dial per second is cheap.
pub const WORKED_AFTER: Duration = Duration::from_secs(1);

/// The number of consecutive connections that may end before they count as working, without a delay
/// before the next dial. Honest peers cause one or two, when both change keys or one leaves.
pub const EARLY_ENDS_FREE: u32 = 3;

/// The time that a connection from a non-member must be idle before a new connection may evict it.
/// Joining takes less time, so nodes that join together do not evict each other's connections.
pub const STRANGER_IDLE_MIN: Duration = Duration::from_secs(1);

/// The delay before a node redials its lifelines (idle connections that detect a member's crash)
/// after a connection broke. It is long enough for an ended process to be declared dead.
pub(crate) const LIFELINE_AGAIN: Duration = Duration::from_millis(200);

/// The interval at which a node checks that all its lifelines (idle connections that detect a
/// member's crash) are connected.
pub(crate) const LIFELINE_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum time between the hellos of two connections to one peer for their dials to count as
/// simultaneous. If the hellos are further apart, the newer connection is kept.
pub(crate) const DIALS_CROSS_WITHIN: Duration = Duration::from_secs(2);
