//! [`ReplicaHooks`]: the part of a replica that its calls to other members use.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Bytes;
use chinwag::extension::IgnoredFields;

use super::{BoxFuture, Header, InflightBudget, LogEnd};
use crate::group::RaftGroup;
use crate::shards::MemberClient;

/// The data that a replica of `Replicated` adds to openraft's calls. A member that was started by
/// [`start`](crate::start) adds none.
pub(crate) trait ReplicaHooks<C: RaftGroup>: Send + Sync {
    /// Returns the number of the group, if it has one.
    fn shard(&self) -> Option<u64>;

    /// Returns the longest time that a transaction of a working follower may take.
    fn stall_max(&self) -> Duration;

    /// Returns the time for which the answer to a heartbeat counts.
    fn silence_max(&self) -> Duration;

    /// Returns whether the leader has paused its heartbeats, so that another is elected.
    fn withholds_heartbeats(&self) -> bool;

    /// Returns whether appends must fail, because they would keep the followers from an election.
    fn withholds_appends(&self) -> bool;

    /// Returns the budget of bytes in flight that this group shares with others.
    fn budget(&self) -> Arc<InflightBudget>;

    /// Returns the headers for the next call.
    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>>;

    /// Returns the entries with these indices as the log has saved them, without those it lacks.
    fn saved_entries(&self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Bytes>>>;

    /// Returns a field among `ignored` without which this program reads the `saved` entry as
    /// another.
    fn needed_field<'a>(&self, ignored: &'a IgnoredFields, saved: &[u8]) -> Option<&'a str>;

    /// Records `why` a follower takes no further entries, for the writes that wait for it.
    fn record_refusal(&self, why: &str);

    /// Returns the end of the log of `follower`, or `None` if it does not tell.
    fn ask_for_end(&self, follower: MemberClient) -> BoxFuture<'_, Option<LogEnd<C>>>;

    /// Waits until the log reaches the entry with this index.
    fn appended(&self, index: u64) -> BoxFuture<'_, ()>;

    /// Waits until the entry with this index must be purged, although a follower lacks it.
    fn overdue(&self, index: u64) -> BoxFuture<'_, ()>;
}
