//! [`RaftGroup`]: the name and the settings of one Raft group.

use openraft::RaftTypeConfig;

/// The types of a Raft group that runs on chinwag. Its node ids are chinwag's. A node can be in
/// several groups, each with a type of its own.
pub trait RaftGroup: RaftTypeConfig<NodeId = u64> {
    /// The name of the service through which the group's members call each other.
    const SERVICE: &'static str;

    /// Whether followers start an election as soon as chinwag reports that the leader's process
    /// has ended: it has left, refuses connections, has restarted or was evicted. Default `true`. A
    /// member with `Config::enable_elect` off starts none, but lets the others start early.
    ///
    /// The report may be wrong. The log and reads with `ReadPolicy::ReadIndex` are safe all the
    /// same. `ReadPolicy::LeaseRead` is unsafe, because followers end the leader's lease early.
    /// Even with `false`, a follower that loses its log forgets the lease.
    const ELECTS_EARLY: bool = true;

    /// Bytes of entries in one message; a larger entry is streamed. Default 1 MiB.
    const BATCH_LEN_MAX: usize = 1 << 20;

    /// Bytes of the largest snapshot, or single entry, that a member accepts. Default 4 GiB.
    const TRANSFER_LEN_MAX: u64 = 4 << 30;
}
