//! [`Stats`]: the counters of a replica.

/// A replica's current key counts, and its counters since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The number of keys that have a value.
    pub documents: u64,
    /// The number of keys that have a tombstone (the record of a delete).
    pub tombstones: u64,
    /// Keys written or deleted through this node's API. Each key of a batch counts.
    pub written: u64,
    /// Documents that other replicas acknowledged while a write waited for them, counted once per
    /// replica.
    pub replicated: u64,
    /// Documents sent to other replicas in the background and acknowledged.
    pub spread: u64,
    /// Documents whose background send was given up, because the queue was full or the send failed.
    /// A later exchange (a comparison of two replicas) delivers them.
    pub shed: u64,
    /// Read repairs: documents that a read found to be newer or older on another replica than here.
    pub repaired: u64,
    /// Exchanges (comparisons with another replica) that this replica began and finished.
    pub exchanges: u64,
    /// Exchanges (comparisons with another replica) that this replica began and that failed.
    pub exchanges_failed: u64,
    /// Documents that this replica fetched in exchanges (comparisons with another replica).
    pub fetched: u64,
    /// Documents that this replica sent in its exchanges (comparisons with another replica).
    pub pushed: u64,
    /// Whether the replica does not count for quorums yet, because it is new, has an emptied
    /// storage or was removed.
    pub is_joining: bool,
    /// Documents and tombstones that this replica copied from others while it was joining.
    pub copied: u64,
    /// The number of documents and tombstones on the replica that this one last copied from; 0
    /// before the first reply. Divide [`documents`](Self::documents) plus
    /// [`tombstones`](Self::tombstones) by this for the progress of a joining replica.
    pub source_keys: u64,
    /// The number of tombstones purged.
    pub purged: u64,
    /// Attempts to purge tombstones that failed, because a replica was absent or did not confirm.
    pub purges_failed: u64,
    /// Documents that this replica dropped on joining, because their keys were or may have been
    /// deleted and purged while it was not a voter (a replica that counts for quorums).
    pub dropped: u64,
    /// Messages from peers that were refused because of an invalid field.
    pub refused: u64,
    /// Calls refused because the caller is not a replica in this node's membership.
    pub strangers: u64,
    /// Messages refused because the sender read their documents before it confirmed a purge, so
    /// that they could bring back deleted keys.
    pub stale: u64,
    /// Messages whose old documents were refused, because the sender was not a voter (a replica
    /// that counts for quorums) and may have missed a purge.
    pub forgotten: u64,
    /// Calls to the storage that failed.
    pub storage_errors: u64,
    /// Bytes of bodies of the store's messages received by this node.
    pub bytes_in: u64,
    /// Bytes of bodies of the store's messages sent by this node.
    pub bytes_out: u64,
}
