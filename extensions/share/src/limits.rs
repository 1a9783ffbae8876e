//! The size limits and timeouts of the registry and the topics.

use std::time::Duration;

/// The maximum size of one registry entry's key and value together, in bytes. An entry fits into
/// one chunk of a stream.
pub const ENTRY_LEN_MAX: usize = 32 * 1024;

/// The default limit on the total size of one member's registry keys and values, in bytes; see
/// [`member_len_max`](crate::RegistryExtension::member_len_max).
pub const MEMBER_LEN_DEFAULT: usize = 4 * 1024 * 1024;

/// The most bytes of keys and values that one watch keeps of members that have left, until it has
/// reported them. Beyond that, it skips to the entries' removal.
pub const LAST_VALUES_LEN_MAX: usize = 1024 * 1024;

/// The maximum size of an encoded topic message, in bytes. A message and its topic's name fit into
/// one chunk of a stream.
pub const MESSAGE_LEN_MAX: usize = 60 * 1024;

/// The maximum length of a topic's name, in bytes.
pub const TOPIC_LEN_MAX: usize = 255;

/// The maximum number of topics that one node subscribes to. Every publisher stores their names.
pub const TOPICS_MAX: usize = 100_000;

/// The default capacity of one subscription's queue, in bytes; see
/// [`queue_len_max`](crate::TopicsExtension::queue_len_max). It is twice the largest flow-control
/// window of a stream.
pub const QUEUE_LEN_DEFAULT: usize = 8 * 1024 * 1024;

/// The size of one member's queue of unsent messages, in bytes, at which `publish` begins to wait.
pub const BACKLOG_LEN_MAX: usize = 1024 * 1024;

/// The default number of bytes by which a member may fall behind `publish_now` without a gap; see
/// [`lag_len_max`](crate::TopicsExtension::lag_len_max).
pub const LAG_LEN_DEFAULT: usize = 8 * 1024 * 1024;

/// The longest time for which `subscribe` and the first `publish` wait for other members. It is
/// also the default of [`stall_timeout`](crate::TopicsExtension::stall_timeout).
pub const MEMBER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The default time limit of `ready` and `flush`, which an extension's `timeout` changes. On a LAN,
/// an unresponsive member is declared dead before this time has passed.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
