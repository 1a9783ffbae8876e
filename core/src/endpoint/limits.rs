//! The limits and timers of the connection table.

use core::time::Duration;

/// Connections that an [`Endpoint::new`](super::Endpoint::new) may have.
pub const CONNECTIONS_MAX: usize = 4_096;

/// Addresses whose failures to connect are remembered. Forgetting one costs one early dial.
pub const BACKOFFS_MAX: usize = 1_024;

/// The wait after the first failure to connect; it doubles with each further one, less up to half
/// as jitter. A peer that restarts is back within a second.
pub const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest wait before another attempt to connect. With it an attempt still has 3 s of the 5 s
/// that `rpc::Config::hello_timeout` gives it, the wait included.
pub const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// How long a connection has to last to count as one that has worked, if no call over it has
/// succeeded. One dial a second is no burden.
pub const WORKED_AFTER: Duration = Duration::from_secs(1);

/// Connections in a row that may end before they have worked, without a wait before the next dial.
/// Honest peers cause one or two, when both change their keys or one of them leaves.
pub const EARLY_ENDS_FREE: u32 = 3;

/// How long a stranger's connection must have been idle before a newcomer may take its place. Nodes
/// that join together are strangers for less, so they do not close each other's connections.
pub const STRANGER_IDLE_MIN: Duration = Duration::from_secs(1);

/// How long after one has broken the node dials the members that it observes again. Long enough for
/// a process that has ended to be known as dead.
pub const LIFELINE_AGAIN: Duration = Duration::from_millis(200);

/// How often the node looks whether it is connected to all of them.
pub const LIFELINE_INTERVAL: Duration = Duration::from_secs(5);

/// How far apart the hellos of two connections to one peer may be, for the dials to count as
/// simultaneous. Of two that are further apart, the newer one stays.
pub const DIALS_CROSS_WITHIN: Duration = Duration::from_secs(2);
