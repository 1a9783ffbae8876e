//! Every limit of the driver, with the reason for its value. The limits of the state machines are
//! in `chinwag-core`.

use std::num::NonZeroUsize;
use std::time::Duration;

use chinwag_core::__driver::{drain, endpoint};
use chinwag_core::rpc::Connection;

/// The maximum nesting depth of pointers in an archived message. Validation recurses once per
/// level, and a peer chooses the depth. Without a limit, 1.6 MB of nested boxes overflow a 2 MiB
/// stack and abort the process. Cap'n Proto also uses 64.
pub const DEPTH_MAX: NonZeroUsize = NonZeroUsize::new(64).expect("64 is not zero");

/// The maximum number of events that a [`Watch`](crate::Watch) buffers for a slow reader. Further
/// events are counted and reported as `Lost`. It fits a thousand joins in under 200 KiB.
pub const WATCH_EVENTS_MAX: usize = 1_024;

/// The maximum number of received gossip frames queued for the node task. Membership's frames have
/// at most 32 KiB. The next anti-entropy exchange makes up for dropped frames.
pub(crate) const INBOX_FRAMES_MAX: usize = 256;

/// The maximum number of failure reports of each kind queued for the node task. Membership's own
/// timers make up for dropped reports.
pub(crate) const INBOX_FAILURES_MAX: usize = 1_024;

/// The maximum number of a node's connections, dialled and accepted, including those of
/// non-members: 4,096. It is far above what one node uses at once, and
/// below a service's usual limit of 65,536 file descriptors.
pub const CONNECTIONS_MAX: usize = endpoint::CONNECTIONS_MAX;

/// The maximum number of one-way messages from one sender to one mailbox that are handled
/// concurrently. Further messages wait.
pub const ONE_WAYS_MAX: usize = 1_024;

/// The overhead in bytes charged to a mailbox for each queued one-way message: about the size of
/// its queue entry.
pub(crate) const LETTER_HELD: usize = 256;

/// The overhead in bytes charged to a mailbox for each connection from which it has messages: about
/// the size of its task, and of what remains of a closed connection.
pub(crate) const MAILBOX_HELD: usize = 8 * 1024;

/// The maximum bytes of small one-way messages from one peer queued in one mailbox. Further
/// messages are dropped. A peer that keeps to its send window stays far below the limit.
pub const MAILBOX_LEN_MAX: usize = 16 * 1024 * 1024;

/// The time without progress in a mailbox after which the log warns, and after which a handler's
/// send to it fails if the message cannot be queued. A leave waits equally long for open calls.
pub const MAILBOX_STALL_MAX: Duration = Duration::from_secs(30);

/// The minimum time between two receipts (acknowledgements to the sender) while a mailbox runs a
/// backlog of short handlers. Every receipt lets the sender send more messages, so frequent
/// receipts would keep the mailbox from emptying. Only when the mailbox is empty can further
/// handlers start directly in the connection's task.
pub(crate) const RECEIPT_INTERVAL: Duration = Duration::from_millis(5);

/// The longest time for which [guards](crate::Node::leave_guard) delay the announcement of a leave.
/// It is one call's default timeout, and counts towards `drain_timeout`.
pub const LEAVE_GUARD_WAIT_MAX: Duration = drain::GUARD_WAIT_MAX;

/// The duration from which a handler's first poll counts as too long to run in its connection's
/// task. It is about the cost of a dozen calls, so other calls are not delayed much.
pub(crate) const LONG_POLL: Duration = Duration::from_micros(100);

/// The number of consecutive short first polls after which a method's handlers run in the
/// connection's task. Until then, each starts in a separate task, which costs a few microseconds.
pub(crate) const SHORT_POLLS: u32 = 8;

/// The maximum time that one batch of handlers may take in the connection's task. After a longer
/// batch, all its methods run in separate tasks again.
pub(crate) const LONG_BATCH: Duration = Duration::from_millis(1);

/// The maximum number of handlers that run in the connection's task between two clock readings. The
/// first handler of a batch is timed alone. A reading costs a thirtieth of a small call.
pub(crate) const UNTIMED_MAX: u32 = 8;

/// The maximum number of idle tasks that one connection keeps for reuse by later handlers. The
/// connection may hold the same number again in `Tasks::spares`. Each task holds under a kilobyte.
pub(crate) const IDLE_TASKS_MAX: usize = 128;

/// The minimum interval at which a connection ends its idle handler tasks. At this rate, spawning
/// them again costs nothing measurable.
pub(crate) const IDLE_TASKS_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum size in bytes of a typed request that is validated in its connection's task. Short
/// strings are the slowest to validate, at about 2 ns per byte: 65 µs at this size.
pub(crate) const VALIDATED_IN_PLACE_MAX: usize = 32 * 1024;

/// The default limit on the bytes that all peers together can make a node hold: 1 GiB. It is
/// sixteen times the limit of one peer, and small for a host that serves more peers.
pub const HELD_MAX_DEFAULT: usize = endpoint::HELD_MAX_DEFAULT;

/// The bytes of the node's memory limit (`held_max`) assumed for each pending handler of a peer's
/// call. A small request retains at most this much of its receive buffer, plus its headers.
pub const HANDLER_HELD: usize = 16 * 1024;

/// The number of pending handlers, over all peers, that a node allows however small its memory
/// limit is. It equals the number of brief calls that one peer may have open.
pub const HANDLERS_MIN: usize = 1_024;

/// The maximum nesting of handlers that start on the caller's stack when a node calls itself. A
/// deeper handler starts as a task, because each level takes some kilobytes of stack.
pub(crate) const NESTED_IN_PLACE_MAX: u8 = 8;

/// The wait after the first failure to connect: 50 ms.
pub const BACKOFF_MIN: Duration = endpoint::BACKOFF_MIN;

/// The longest wait before another attempt to connect: 2 s.
pub const BACKOFF_MAX: Duration = endpoint::BACKOFF_MAX;

/// The time that a load-balanced call waits for a new connection before it prefers a connected
/// member. It is enough for TCP, TLS and the hello between continents. A call waits at most half of
/// its timeout.
pub const BALANCED_DIAL_WAIT: Duration = Duration::from_secs(1);

/// The timeout of a dial that only tests whether a host refuses connections: 1.5 s. It allows for
/// one lost first packet, which is resent after a second. It is 2.5 s on Windows, which reports a
/// refusal only after 2 s.
pub const DIAL_TIMEOUT: Duration = endpoint::PROBE_TIMEOUT;

/// The time without calls or gossip after which the dialler closes a connection: 60 s.
pub const IDLE_MAX: Duration = Connection::IDLE_MAX;

/// The maximum number of times that a call looks for another connection, or is resent, because its
/// connection is closing. Resending is safe, because no handler has seen the call.
pub const CALL_ATTEMPTS_MAX: usize = 3;

/// The default number of attempts of a load-balanced call, each on another member. If a tenth of
/// the members have failed unnoticed, one call in a thousand fails.
pub const RETRY_ATTEMPTS_DEFAULT: u32 = 3;

/// The percentage of one retry that each load-balanced call adds to the retry budget. If all calls
/// fail, retries thus add a fifth to the load. This is Finagle's default.
pub const RETRIES_PERCENT: u32 = 20;

/// The maximum backoff of a load-balanced call after its first overloaded member. It doubles with
/// each further one. It is a few times the duration of a small call.
pub const RETRY_WAIT_MIN: Duration = Duration::from_millis(10);

/// The maximum number of times that `RETRY_WAIT_MIN` doubles: to 640 ms, an eighth of the default
/// timeout.
pub const RETRY_WAIT_DOUBLINGS: u32 = 6;

/// The capacity and initial balance of a retry budget, in retries. It is enough for the calls in
/// flight to a member that has just died.
pub const RETRIES_SAVED: u32 = 100;

/// The default timeout of a call.
pub const CALL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The maximum number of datagrams that the node task reads, or sends, per iteration of its loop
/// before it turns to other work.
pub(crate) const DATAGRAMS_PER_TURN_MAX: usize = 64;

/// The maximum number of datagrams that wait for a full socket. Later ones are dropped. They take
/// under 6 MB at the default size.
///
/// It covers any burst that membership accepts. Even a socket with room makes a burst wait, because
/// tokio grants a task only 128 operations per poll.
pub(crate) const DATAGRAMS_WAITING_MAX: usize = chinwag_core::__driver::membership::OUTBOX_MAX;

/// The maximum number of connections that the node task accepts per iteration of its loop.
pub(crate) const ACCEPTS_PER_TURN_MAX: usize = 16;

/// The maximum bytes of idle encoding buffers that the process keeps for large typed messages,
/// unless more bytes are being sent: then it keeps that many. The limit fits eight buffers of a
/// megabyte, as many as are in flight when connections keep up.
pub(crate) const ARCHIVES_LEN_MAX: usize = 8 * 1024 * 1024;

/// The timeout of a seed lookup. It allows for a resolver that tries a second server after 5 s, as
/// most do.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that a guest waits for a member to connect and send the member list. A seed gets it for
/// each of the two. It equals the default `rpc::Config::hello_timeout`.
pub const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of concurrent seed lookups. Runtimes resolve names on a thread pool that the
/// program needs too, and a silent name server blocks a thread for [`LOOKUP_TIMEOUT`] or longer.
pub const LOOKUPS_MAX: usize = 32;

/// The interval between the first two warnings that no seed has answered. Each further interval
/// doubles. It is long enough for the other nodes of a new cluster to start.
pub(crate) const SEED_WARNING_MIN: Duration = Duration::from_secs(10);

/// The maximum interval between two warnings that no seed has answered.
pub(crate) const SEED_WARNING_MAX: Duration = Duration::from_hours(1);

/// The maximum number of seeds listed in a warning that no seed has answered. The others are only
/// counted, so that the line stays readable.
pub(crate) const SEEDS_NAMED_MAX: usize = 8;

/// The maximum number of loop iterations in one poll of a driver task before it yields.
pub(crate) const TURNS_MAX: usize = 16;

/// The number of consecutive chunks or calls that may complete without waiting before their task
/// yields. Otherwise a handler that never waits could not be dropped at its deadline. tokio's own
/// budget is 128 operations.
pub const STREAK_MAX: u32 = 64;

/// The number of groups in which callers are woken when their responses arrive together, so that
/// their next requests go out in several writes. With 64 calls in flight on two cores, that gives
/// 1.8 times the throughput of a single write.
pub(crate) const WAKE_GROUPS: usize = 3;
/// The minimum number of callers in one of the [`WAKE_GROUPS`]. Fewer calls are not worth a write
/// of their own.
pub(crate) const WAKE_GROUP_MIN: usize = 16;

/// The pause after a failed accept. When the process is out of file descriptors, every accept fails
/// at once, so retrying without a pause would spin.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The maximum number of attempts to find a port that is free for both TCP and UDP, when the
/// operating system chooses the port.
pub(crate) const BIND_ATTEMPTS_MAX: usize = 16;

/// The largest UDP payload over IPv4, in bytes. A longer datagram cannot arrive.
pub(crate) const DATAGRAM_LEN_MAX: usize = 65_507;
