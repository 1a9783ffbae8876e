//! The sizes and times of the registry and the topics.

use std::time::Duration;

/// Bytes of one entry's key and value together. An entry fits one chunk of a stream.
pub const ENTRY_LEN_MAX: usize = 32 * 1024;

/// Bytes of one member's keys and values, unless
/// [`member_len_max`](crate::RegistryExtension::member_len_max) says otherwise.
pub const MEMBER_LEN_DEFAULT: usize = 4 * 1024 * 1024;

/// Bytes of an encoded message. A message fits one chunk of a stream, with its topic's name.
pub const MESSAGE_LEN_MAX: usize = 60 * 1024;

/// Bytes of a topic's name.
pub const TOPIC_LEN_MAX: usize = 255;

/// Topics that one node subscribes to. Every publisher keeps their names.
pub const TOPICS_MAX: usize = 100_000;

/// Bytes of messages that wait for one subscription, unless
/// [`queue_len_max`](crate::TopicsExtension::queue_len_max) says otherwise. It is twice the largest
/// window of a stream.
pub const QUEUE_LEN_DEFAULT: usize = 8 * 1024 * 1024;

/// Bytes of messages for one member at which `publish` begins to wait.
pub const BACKLOG_LEN_MAX: usize = 1024 * 1024;

/// The time for which `subscribe` and the first `publish` wait for a member, and the default of
/// [`stall_timeout`](crate::TopicsExtension::stall_timeout).
pub const MEMBER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The time for which `ready` and `flush` wait, unless an extension's `timeout` says otherwise. On
/// a LAN, a silent member is declared dead sooner.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
