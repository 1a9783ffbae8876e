//! The store's limits, each with its reason. Input that exceeds a limit is either refused with an
//! error, or counted and dropped; `PROTOCOL.md` §6.6 says which.

use std::time::Duration;

use chinwag::protocol::time::WallTime;

/// The maximum length of a key, in bytes. All keys are kept in memory, and this is enough for names
/// and paths.
pub const KEY_LEN_MAX: usize = 1_024;

/// The maximum length of a value, in bytes. It is a sixteenth of the largest message
/// (`message_len_max`), so that several values fit in a batch. Larger data belongs in a file.
pub const VALUE_LEN_MAX: usize = 1 << 20;

/// The maximum number of keys in one call. It bounds the memory that a replica uses for one caller
/// at once.
pub const BATCH_MAX: usize = 1_024;

/// The number at which the count of a batch that is too long stops. Its iterator may be endless.
pub(crate) const BATCH_COUNTED_MAX: usize = 1_000_000;

/// The maximum bytes of keys and values in one call or one reply. It is a quarter of the largest
/// message, which leaves space for the encoding and for one value that crosses the limit.
pub const BATCH_LEN_MAX: usize = 4 << 20;

/// The maximum number of documents in one reply to a joining replica that copies a keyspace. It is
/// large enough for small documents to saturate a high-latency link.
pub const SCANNED_MAX: usize = 8 * BATCH_MAX;

/// The maximum bytes of keys and values in one reply to a joining replica, not counting the last
/// document. With the default `timeout`, such a reply arrives in time at 0.5 Mbit/s.
pub const SCANNED_LEN_MAX: usize = 2 << 20;

/// The maximum length of a keyspace's name, in bytes.
pub const KEYSPACE_LEN_MAX: usize = 255;

/// The number of keyspaces from which a user's write cannot create another one. Each exchange (a
/// comparison of two replicas) sends the digests of all keyspaces in one message.
///
/// To make room, delete all keys of a keyspace, and wait until their tombstones are purged.
pub const KEYSPACES_MAX: usize = 256;

/// The maximum number of keyspaces that a replica takes from its peers or from a backup. Each
/// replica checks [`KEYSPACES_MAX`] alone, so together they can create more.
pub(crate) const KEYSPACES_HELD_MAX: usize = 16 * KEYSPACES_MAX;

/// The maximum number of keys queued for sending to one replica in the background. Further keys are
/// left to an exchange (a comparison of two replicas), which is cheaper than a longer queue.
pub const QUEUE_MAX: usize = 4_096;

/// The maximum number of nodes in a roster (the stored list of replicas). Every replica holds every
/// document, so a sensible cluster has far fewer.
pub const ROSTER_MAX: usize = 1_024;

/// The maximum bytes of documents being written to the storage at once: two transactions of a file
/// storage, one running and one queued. Further writes wait for capacity until their caller gives
/// up, so that retries from peers do not pile up behind a stalled storage.
pub const TAKEN_LEN_MAX: usize = 32 << 20;

/// The bytes for which a smaller document counts towards [`TAKEN_LEN_MAX`] and in a transaction,
/// because each key costs the storage time. So at most 16,384 documents are being written at once.
pub(crate) const DOCUMENT_LEN_MIN: usize = 2 << 10;

/// The maximum number of key-hash ranges that two replicas compare in one message. The reply has at
/// most 64 times 16 checksums or entries, which is below 32 KiB unless key hashes collide.
pub const COMPARE_MAX: usize = 64;

/// The maximum number of key-hash ranges whose documents one message requests. It is enough for the
/// differences that a few comparisons of [`COMPARE_MAX`] ranges find.
pub const RANGES_MAX: usize = 256;

/// The most documents in a reply to `FetchFew`.
pub(crate) const FEW_MAX: usize = 64;

/// The most bytes of keys and values in a reply to `FetchFew`.
pub(crate) const FEW_LEN_MAX: usize = 8 << 10;

/// The maximum number of entries that a replica lists for one compared key-hash range. For a fuller
/// range it sends the checksums of the subranges instead. A range of a single hash has no
/// subranges, so its colliding keys are listed even beyond this limit.
pub const LISTED_MAX: usize = 16;

/// The maximum number of exchanges (comparisons with a peer) that one replica runs at once. A slow
/// or dishonest peer occupies only one of them.
pub const EXCHANGES_MAX: usize = 4;

/// The time limit of an exchange (a comparison of two replicas), as a multiple of the store's
/// `timeout`. The exchange sends no new request after this time, and each request may take as long.
/// Transferred documents are kept, and the next exchange resumes where this one stopped.
pub const EXCHANGE_TIMEOUTS_MAX: u32 = 12;

/// The maximum number of consecutive requests that transfer no newer document, before an exchange
/// (a comparison of two replicas) fails. Finding a full batch of differences takes at most 16 times
/// 1,024 ranges, which is 256 requests.
pub const EXCHANGE_IDLE_MAX: usize = 512;

/// How far ahead of the receiver's wall clock a document's timestamp may be. It is twice
/// [`CLOCK_APART_MAX`], so that any two replicas with allowed clocks accept each other's writes.
pub const STAMP_AHEAD_MAX: Duration = Duration::from_hours(24);

/// How far ahead of the sender's wall clock a document's timestamp may be before the sender holds
/// the document back. It is a minute less than receivers accept, to allow for clock skew.
pub const STAMP_SENT_MAX: Duration = Duration::from_secs(24 * 3_600 - 60);

/// How far a wall clock may be from the clocks of most other replicas before writes are refused. It
/// covers a clock that mistakes local time for UTC by up to 12 hours.
///
/// It also limits how far a peer's horizon or GC watermark (timestamps up to which tombstones were
/// purged) may be ahead of the receiver's wall clock.
pub const CLOCK_APART_MAX: Duration = Duration::from_hours(12);

/// The last wall-clock reading at which writes are accepted: the year 2100, 12 years before the
/// last timestamp. A clock past it is wrong.
pub const CLOCK_LAST: WallTime = WallTime::from_nanos(4_102_444_800 * 1_000_000_000);

/// The maximum of three counters that peers send: a roster's number, a Paxos ballot, and the
/// generation that counts purges without an absent replica. At one purge a minute, a counter takes
/// 8,000 years to reach it.
pub const GENERATION_MAX: u64 = 1 << 32;
