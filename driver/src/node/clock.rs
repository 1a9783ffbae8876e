//! [`Clock`]: the node's causal clock.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chinwag_core::clock::{Stamp, Timestamp, Timestamps, TooFarAhead};
use chinwag_core::time::WallTime;

use crate::life::state::NodeState;

/// The node's hybrid logical clock. Each timestamp is later than all that this node has issued or
/// received, except those that it refused as too far ahead. It is lock-free and cheap to clone.
///
/// There are three sources of wall-clock time. [`Clock::now`] reads the runtime's clock.
/// [`Clock::now_coarse`] uses a cached time, and makes no system call. [`Clock::now_at`] takes the
/// time from the caller. The ordering guarantee is the same for all three.
#[derive(Clone)]
pub struct Clock {
    node: Arc<NodeState>,
}

impl Clock {
    pub(crate) fn new(node: Arc<NodeState>) -> Self {
        Self { node }
    }

    /// Returns a new timestamp, based on the runtime's wall-clock time.
    pub fn now(&self) -> Timestamp {
        self.node.clock.tick(self.node.runtime.now().wall)
    }

    /// Returns a new timestamp, based on the wall-clock time cached when the node's background task
    /// last ran. On a member, that time is at most one probe interval old. A guest has no such
    /// task, so it reads the clock.
    pub fn now_coarse(&self) -> Timestamp {
        if self.node.is_guest {
            return self.now();
        }
        self.node.clock.tick(WallTime::from_nanos(self.node.coarse_wall.load(Ordering::Relaxed)))
    }

    /// Returns a new timestamp, based on the wall-clock time `wall`.
    pub fn now_at(&self, wall: WallTime) -> Timestamp {
        self.node.clock.tick(wall)
    }

    /// Returns [`Clock::now`] paired with this node's id. Such stamps are unique in the cluster,
    /// and totally ordered.
    ///
    /// Choose a stamp's form by its use:
    ///
    /// - For a key in a database, use `Stamp::to_bytes` and `from_bytes`. The 16 bytes sort as the
    ///   stamps do. The text does not, because `@10` is before `@9`.
    /// - For a web client, use `to_string` and `parse`, as in `1790000000000000.0000@7`. serde
    ///   writes the node's id as a JSON number, and JavaScript rounds numbers above 2^53. Ids that
    ///   come from names are that large.
    /// - For a date, use `SystemTime::from(timestamp)` and `Timestamp::try_from(time)`. A date
    ///   keeps the microseconds, but not the order within one.
    pub fn stamp(&self) -> Stamp {
        Stamp { time: self.now(), node: self.node.id }
    }

    /// Returns `count` consecutive new timestamps in one call.
    pub fn reserve(&self, count: NonZeroU32) -> Timestamps {
        self.node.clock.reserve(self.node.runtime.now().wall, count)
    }

    /// Advances the clock past `remote`, a timestamp that arrived outside chinwag. The timestamps
    /// of chinwag's own messages advance the clock automatically.
    ///
    /// # Errors
    /// [`TooFarAhead`] if `remote` is more than the node's `drift_max` ahead of the wall clock. The
    /// clock does not advance then.
    pub fn observe(&self, remote: Timestamp) -> Result<(), TooFarAhead> {
        self.node.clock.observe(self.node.runtime.now().wall, remote)
    }

    /// Returns the latest timestamp that this clock has issued or accepted from a peer.
    pub fn last(&self) -> Timestamp {
        self.node.clock.last()
    }

    /// Returns how far this clock is ahead of the wall clock. It gets ahead when a peer's clock is
    /// ahead, or when the wall clock steps back.
    pub fn ahead(&self) -> Duration {
        self.node.clock.ahead(self.node.runtime.now().wall)
    }

    /// Returns the number of remote timestamps that were refused as too far ahead.
    pub fn refused_count(&self) -> u64 {
        self.node.clock.refused_count()
    }

    /// Returns a new upper bound of the timestamps to write to disk, if one is due. A node that
    /// restarts with the last bound as its [`Builder::clock_floor`](crate::Builder::clock_floor)
    /// issues no timestamp twice, even if the wall clock has stepped back. For that, call this
    /// method and store its result more often than every quarter of `drift_max`.
    ///
    /// ```no_run
    /// use std::fs::{self, File};
    /// use std::io::{self, Write};
    /// use std::time::Duration;
    ///
    /// use chinwag::Timestamp;
    /// use chinwag::tokio::Node;
    /// use tokio::task::spawn_blocking;
    ///
    /// fn save(bound: Timestamp) -> io::Result<()> {
    ///     let mut file = File::create("clock.new")?;
    ///     write!(file, "{bound}")?;
    ///     file.sync_all()?;
    ///     fs::rename("clock.new", "clock")?;
    ///     File::open(".")?.sync_all()
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let floor = match fs::read_to_string("clock") {
    ///         Ok(text) => text.parse()?,
    ///         Err(error) if error.kind() == io::ErrorKind::NotFound => Timestamp::default(),
    ///         Err(error) => return Err(error.into()),
    ///     };
    ///     let builder = Node::builder(1, "127.0.0.1:7000".parse()?);
    ///     let node = builder.clock_floor(floor).start().await?;
    ///
    ///     let clock = node.clock();
    ///     node.spawn(async move {
    ///         // This loop goes on during the leave, in which handlers still take timestamps.
    ///         loop {
    ///             if let Some(bound) = clock.persist_bound()
    ///                 && let Ok(Err(error)) = spawn_blocking(move || save(bound)).await
    ///             {
    ///                 eprintln!("the clock's bound is not saved: {error}");
    ///             }
    ///             tokio::time::sleep(Duration::from_millis(50)).await;
    ///         }
    ///     });
    ///     Ok(node.run(async { Ok(()) }, std::future::pending::<()>()).await?)
    /// }
    /// ```
    ///
    /// By default, each bound is 250 ms ahead of the clock, and a new one is due after half of that
    /// time. The clock never waits for the disk. So it can pass the saved bound before the first
    /// save, while the disk stalls, or just after it has jumped ahead. A crash at such a moment
    /// leaves the latest timestamps unprotected.
    pub fn persist_bound(&self) -> Option<Timestamp> {
        self.node.clock.persist_bound(self.node.runtime.now().wall)
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").field("last", &self.last()).finish_non_exhaustive()
    }
}
