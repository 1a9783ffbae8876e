//! [`Stats`]: what a replica has counted.

/// What a replica holds, and what it has counted since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Keys with a document.
    pub documents: u64,
    /// Keys with a tombstone.
    pub tombstones: u64,
    /// Writes of users of this node, by key.
    pub written: u64,
    /// Documents sent to replicas that were waited for, and kept by them.
    pub replicated: u64,
    /// Documents sent in the background, and kept.
    pub spread: u64,
    /// Documents that were to be sent in the background and were not: exchanges make up for them.
    pub shed: u64,
    /// Documents that reads found newer elsewhere, and replicas that reads found behind.
    pub repaired: u64,
    /// Exchanges that this replica began and finished.
    pub exchanges: u64,
    /// Exchanges that it began and that failed.
    pub exchanges_failed: u64,
    /// Documents that exchanges brought here.
    pub fetched: u64,
    /// Documents that exchanges brought to others.
    pub pushed: u64,
    /// Whether the replica is new, emptied or was removed, and does not vote yet.
    pub is_joining: bool,
    /// Documents and tombstones that it has copied while it was joining.
    pub copied: u64,
    /// Documents and tombstones of the replica that it has copied from last; 0 before the first
    /// answer. Divide [`documents`](Self::documents) plus [`tombstones`](Self::tombstones) by this
    /// for the progress of a joining replica.
    pub source_keys: u64,
    /// The number of tombstones purged.
    pub purged: u64,
    /// Purges that did not come about, because somebody is away or did not confirm.
    pub purges_failed: u64,
    /// Documents dropped because they were purged, or may have been, while this replica was no
    /// voter.
    pub dropped: u64,
    /// Messages refused because something in them is not allowed.
    pub refused: u64,
    /// Calls refused because the caller is not a replica in this node's membership.
    pub strangers: u64,
    /// Messages refused because they were read before their sender confirmed a purge.
    pub stale: u64,
    /// Messages of which old documents were refused, because their sender was no voter.
    pub forgotten: u64,
    /// Failures of the storage.
    pub storage_errors: u64,
    /// Bytes of bodies of the store's messages received by this node.
    pub bytes_in: u64,
    /// Bytes of bodies of the store's messages sent by this node.
    pub bytes_out: u64,
}
