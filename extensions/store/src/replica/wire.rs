//! The messages between replicas, and the validation of received ones (PROTOCOL.md §6.6.1, §6.6.2).
//!
//! Replicas trust each other, but a peer can have a bug or a wrong clock. Suppose that C sends A a
//! document of `k` with the greatest possible stamp. If A stored it, A could never write `k` again.
//!
//! The invariant is that a number from a peer is used only after it was checked against the
//! receiver's own clock and limits. So a stamp, a ballot or a roster arrives as a `Raw` type, which
//! gives out its value only through a check. One invalid field refuses the whole message, with an
//! error that names the field.
//!
//! - A type `ArchivedX` is an `X` as it lies in a received message, and its method `check`
//!   validates it.
//! - A *motion* is a Paxos request about the next roster.
//! - A message's *freshness* is its evidence that its documents were read after the latest purge:
//!   the sender's sequence number, or else a *purge token*, which is the receiver's count of
//!   purges.
//! - Peers compare a hash of the fields' names, so a renamed field keeps its former name in
//!   `#[layout(rename)]`.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeSet;

use chinwag::{Bytes, NodeId, message};
use rkyv::Archived;

use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_LEN_MAX, BATCH_MAX, COMPARE_MAX, KEY_LEN_MAX, KEYSPACE_LEN_MAX, RANGES_MAX, ROSTER_MAX,
    VALUE_LEN_MAX,
};
use crate::model::range::Range;
use crate::replica::documents::index::{Listed, RangeContents};
use crate::roster::ledger::{RawLedger, RawMissedPurges};
use crate::roster::participants::{RawRecords, ReplicaId};
use crate::roster::raw::{Bounds, RawClock, RawCounter, RawStamp};
pub(crate) use crate::roster::raw::{Invalid, Seqno};
use crate::roster::{RawRoster, Roster, StorageId};

/// The freshness in every message with documents, not yet validated. The receiver uses it to refuse
/// documents that could revive purged keys.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawFreshness {
    #[layout(rename = "turn")]
    pub(crate) seqno: Seqno,
    /// The sender's generation. If the receiver has saved a greater one for the sender, the sender
    /// has missed a purge (PROTOCOL.md §6.5.9).
    #[layout(rename = "cleansed")]
    pub(crate) generation: RawCounter,
    /// The token from the receiver's latest `Stale` reply, which proves that the documents were
    /// read again since. It has the default value if there was no such reply.
    #[layout(rename = "ticket")]
    pub(crate) token: PurgeToken,
}

/// A replica's purge counter, with the epoch of its process. A sender echoes the token to prove
/// that it read its documents after all of those purges (PROTOCOL.md §6.5.2).
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PurgeToken {
    pub(crate) epoch: u64,
    pub(crate) purges: u64,
}

/// A validated [`RawFreshness`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freshness {
    pub(crate) seqno: Seqno,
    pub(crate) generation: u64,
    pub(crate) token: PurgeToken,
}

/// A document with its key. `node` is the id of its writer, and a tombstone has no `value`.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct Doc {
    pub(crate) key: Vec<u8>,
    pub(crate) stamp: RawStamp,
    pub(crate) node: u64,
    pub(crate) value: Option<Vec<u8>>,
}

/// A key and its version, without the value. A zero `stamp` means that the sender lacks the key.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct Named {
    pub(crate) key: Vec<u8>,
    pub(crate) stamp: RawStamp,
    pub(crate) node: u64,
}

/// A request to store documents durably.
#[message(name = "replicate", reply = ReplicateReply, idempotent)]
pub(crate) struct Replicate {
    #[layout(rename = "origin")]
    pub(crate) freshness: RawFreshness,
    pub(crate) keyspace: String,
    pub(crate) documents: Vec<Doc>,
}

/// The outcome of a request to store documents.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplicateReply {
    /// The documents are stored durably, except for `newer` keys that already had a newer version.
    Kept { newer: u32 },
    /// Nothing was stored, because the sender read the documents before it confirmed a purge. It
    /// must read them again, and resend them with `token`.
    Stale {
        #[layout(rename = "ticket")]
        token: PurgeToken,
    },
    /// Some documents were refused because they may be older than a purged tombstone. The sender is
    /// not a voter of the receiver's roster, or has missed a purge.
    Forgotten,
    /// Nothing was stored, because the receiver has reached its limit of keyspaces.
    Full,
}

/// A request for the receiver's documents that are newer than the versions in `keys`.
#[message(name = "read", reply = ReadReply, idempotent)]
pub(crate) struct Read {
    pub(crate) keyspace: String,
    pub(crate) keys: Vec<Named>,
}

#[message]
pub(crate) struct ReadReply {
    #[layout(rename = "origin")]
    pub(crate) freshness: RawFreshness,
    /// The number of requested keys, counted from the first, that this reply covers. It is at least
    /// one, and less than all if the reply would be too large.
    pub(crate) answered: u32,
    pub(crate) newer: Vec<Doc>,
    /// The positions in the request of the keys for which the caller has the newer version.
    pub(crate) older: Vec<u32>,
}

/// The first request of an exchange (a comparison of two replicas). It carries the caller's ledger,
/// and asks for the receiver's ledger and root hashes.
#[message(name = "roots", reply = RootsReply, idempotent)]
pub(crate) struct Roots {
    #[layout(rename = "roster")]
    pub(crate) ledger: RawLedger,
}

#[message]
pub(crate) struct RootsReply {
    #[layout(rename = "roster")]
    pub(crate) ledger: RawLedger,
    /// The name and root hash of each non-empty keyspace.
    pub(crate) roots: Vec<(String, u64)>,
}

/// A request to describe each hash range, by the sums of its subranges or by its entries.
#[message(name = "compare", reply = Vec<Compared>, idempotent)]
pub(crate) struct Compare {
    pub(crate) keyspace: String,
    pub(crate) ranges: Vec<(u8, u64)>,
}

#[message]
#[derive(Clone)]
pub(crate) enum Compared {
    /// The sums of the range's 16 subranges, in order.
    Children(Vec<u64>),
    /// The entries of the range, each as key hash, timestamp and writer's node id.
    Listed(Vec<(u64, u64, u64)>),
}

/// A request for the documents in hash ranges. The first range resumes after the key `after`.
#[message(name = "fetch", reply = Fetched, idempotent)]
pub(crate) struct Fetch {
    pub(crate) keyspace: String,
    pub(crate) ranges: Vec<(u8, u64)>,
    pub(crate) after: Option<Vec<u8>>,
}

#[message]
pub(crate) struct Fetched {
    #[layout(rename = "origin")]
    pub(crate) freshness: RawFreshness,
    pub(crate) documents: Vec<Doc>,
    /// The resume point if the reply is incomplete: the position of a range in the request, and the
    /// last key covered in that range, if any.
    pub(crate) more: Option<(u32, Option<Vec<u8>>)>,
}

/// A request for the documents in hash ranges, if they are at most `FEW_MAX` and `FEW_LEN_MAX`. The
/// reply has all of them, or is `None` (PROTOCOL.md §6.11.1).
#[message(name = "fetch_few", reply = Option<Fetched>, idempotent)]
pub(crate) struct FetchFew {
    pub(crate) keyspace: String,
    pub(crate) ranges: Vec<(u8, u64)>,
}

/// A request for the next page of a keyspace's documents, in key order. A joining replica copies
/// with it (PROTOCOL.md §6.4.6).
#[message(name = "scan", reply = Scanned, idempotent)]
pub(crate) struct Scan {
    pub(crate) keyspace: String,
    /// The last key of the previous page, or `None` for the first page.
    pub(crate) after: Option<Vec<u8>>,
    /// The number of keys that the caller has in the keyspace. A copy begins only if that is less
    /// than half of the receiver's number.
    pub(crate) held: u64,
}

#[message]
pub(crate) struct Scanned {
    #[layout(rename = "origin")]
    pub(crate) freshness: RawFreshness,
    pub(crate) documents: Vec<Doc>,
    /// The key after which the next page starts, or `None` if the scan is complete.
    pub(crate) last: Option<Vec<u8>>,
    /// The sender's number of keys in all keyspaces. It is used only to report progress.
    pub(crate) total: u64,
}

/// A request for the keys under a prefix that have a value, in key order (PROTOCOL.md §6.3.15).
#[message(name = "list", reply = ListReply, idempotent)]
pub(crate) struct List {
    pub(crate) keyspace: String,
    pub(crate) prefix: Vec<u8>,
    /// The last key of the previous page, or `None` for the first page.
    pub(crate) after: Option<Vec<u8>>,
    /// The most keys in the reply, which never has more than `BATCH_MAX`.
    pub(crate) max: u64,
}

#[message]
pub(crate) struct ListReply {
    pub(crate) keys: Vec<Named>,
    /// Whether the sender's storage has failed or hangs, so that it may be unable to read them.
    pub(crate) is_sick: bool,
}

/// The first phase of a purge: a request to store these tombstones durably, and to confirm that
/// they may be purged (PROTOCOL.md §6.5.3).
#[message(name = "confirm", reply = Confirmed)]
#[derive(Clone)]
pub(crate) struct Confirm {
    #[layout(rename = "origin")]
    pub(crate) freshness: RawFreshness,
    pub(crate) keyspace: String,
    pub(crate) tombstones: Vec<Named>,
    /// Always empty. The field only keeps the layout of the message.
    pub(crate) without: Vec<(u64, RawMissedPurges)>,
}

#[message]
pub(crate) struct Confirmed {
    /// Whether the responder durably holds the tombstones or something newer, and confirms.
    pub(crate) is_held: bool,
    /// The responder's purge token, if it has refused the request as stale. The caller echoes the
    /// token in a retry.
    pub(crate) stale: Option<PurgeToken>,
    /// The responder's sequence number. Each message whose documents it reads from now on has a
    /// greater one.
    #[layout(rename = "origin")]
    pub(crate) freshness: RawFreshness,
    #[layout(rename = "roster")]
    pub(crate) ledger: RawLedger,
}

/// The second phase of a purge: a request to remove tombstones that all voters have confirmed.
#[message(name = "purge", idempotent)]
pub(crate) struct Purge {
    pub(crate) keyspace: String,
    pub(crate) tombstones: Vec<Named>,
    /// For each participant, the lowest sequence number that its messages may have from now on.
    #[layout(rename = "turns")]
    pub(crate) seqnos: Vec<(u64, Seqno)>,
}

/// A request to say which of these tombstones the participant with this `id` and `storage` holds
/// (PROTOCOL.md §6.5.8). The reply is `None` if the receiver is not that participant, and has no
/// receipts from it either.
#[message(name = "receipts", reply = Option<ReceiptsReply>, idempotent)]
pub(crate) struct AskReceipts {
    pub(crate) id: u64,
    pub(crate) storage: u64,
    pub(crate) keyspace: String,
    pub(crate) tombstones: Vec<Named>,
}

#[message]
pub(crate) struct ReceiptsReply {
    /// For each tombstone, whether the participant has durably held it or something newer.
    pub(crate) are_held: Vec<bool>,
    /// A sequence number that the participant took while it held them.
    #[layout(rename = "turn")]
    pub(crate) seqno: Seqno,
}

impl ArchivedAskReceipts {
    pub(crate) fn replica_id(&self) -> ReplicaId {
        ReplicaId {
            id: NodeId::new(self.id.to_native()),
            storage: StorageId(self.storage.to_native()),
        }
    }
}

/// A request to merge the caller's list of participants, and to reply with the result (PROTOCOL.md
/// §6.10.2).
#[message(name = "keepers", reply = RawRecords, idempotent)]
pub(crate) struct MergeRecords {
    #[layout(rename = "keepers")]
    pub(crate) participants: RawRecords,
}

/// A request to adopt `roster` if it is newer, and to vote on the next roster as `motion` asks
/// (PROTOCOL.md §6.8.3).
#[message(name = "agree", reply = Agreed, idempotent)]
pub(crate) struct Agree {
    pub(crate) roster: RawRoster,
    pub(crate) motion: RawMotion,
}

#[message]
pub(crate) enum RawMotion {
    Greet,
    Prepare { ballot: RawCounter, removes: Option<u64> },
    Accept { ballot: RawCounter, next: RawRoster, gone: Vec<u64> },
}

/// A validated request in the Paxos agreement on the next roster (the list of voters).
#[derive(Clone, Debug)]
pub(crate) enum Motion {
    /// Asks for no vote. Both sides only adopt the newer of their rosters.
    Greet,
    /// Asks for a promise to accept no lower ballot. `removes` is the voter that the proposer wants
    /// to remove, if any.
    Prepare { ballot: u64, removes: Option<NodeId> },
    /// Asks to accept `next` as the next roster. `gone` lists the voters that, as far as the
    /// proposer knows, were forgotten or run with another storage.
    Accept { ballot: u64, next: Roster, gone: BTreeSet<NodeId> },
}

#[message]
pub(crate) struct Agreed {
    pub(crate) roster: RawRoster,
    pub(crate) is_granted: bool,
    pub(crate) promised: RawCounter,
    pub(crate) accepted: Option<(RawCounter, RawRoster)>,
    /// The id of each absent voter, with the wall time since which it has been absent.
    pub(crate) away: Vec<(u64, RawClock)>,
}

/// A voter's reply to a [`Motion`]: whether it agrees, its highest promised ballot, and the
/// proposal that it accepted last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vote {
    pub(crate) is_granted: bool,
    pub(crate) promised: u64,
    pub(crate) accepted: Option<(u64, Roster)>,
}

impl From<&Motion> for RawMotion {
    fn from(motion: &Motion) -> Self {
        match motion {
            Motion::Greet => Self::Greet,
            Motion::Prepare { ballot, removes } => {
                Self::Prepare { ballot: (*ballot).into(), removes: removes.map(NodeId::get) }
            }
            Motion::Accept { ballot, next, gone } => {
                let gone = gone.iter().copied().map(NodeId::get).collect();
                Self::Accept { ballot: (*ballot).into(), next: next.to_raw(), gone }
            }
        }
    }
}

impl ArchivedRawMotion {
    /// Validates the ballot, the proposed roster and the number of gone voters.
    pub(crate) fn check(&self) -> Result<Motion, Invalid> {
        Ok(match self {
            Self::Greet => Motion::Greet,
            Self::Prepare { ballot, removes } => {
                let removes = removes.as_ref().map(|id| NodeId::new(id.to_native()));
                Motion::Prepare { ballot: ballot.check("a ballot")?, removes }
            }
            Self::Accept { gone, .. } if gone.len() > ROSTER_MAX => {
                return Err(Invalid("the number of gone voters"));
            }
            Self::Accept { ballot, next, gone } => {
                let gone = gone.iter().map(|id| NodeId::new(id.to_native())).collect();
                Motion::Accept { ballot: ballot.check("a ballot")?, next: next.check()?, gone }
            }
        })
    }
}

impl ArchivedAgreed {
    /// Validates a voter's reply, and returns its roster and its vote.
    pub(crate) fn check(&self) -> Result<(Roster, Vote), Invalid> {
        // The tuple is (ballot, proposed roster).
        let accepted = match self.accepted.as_ref() {
            Some(accepted) => Some((accepted.0.check("a ballot")?, accepted.1.check()?)),
            None => None,
        };
        let promised = self.promised.check("a ballot")?;
        let vote = Vote { is_granted: self.is_granted, promised, accepted };

        let roster = self.roster.check()?;
        Ok((roster, vote))
    }
}

impl ArchivedRawFreshness {
    /// Validates the freshness of a request.
    pub(crate) fn check(&self) -> Result<Freshness, Invalid> {
        Ok(Freshness {
            seqno: self.seqno.check(),
            generation: self.generation.check("the generation that the sender is cleansed of")?,
            token: self.token.check(),
        })
    }

    /// Validates the freshness of a reply. `asked` is the local purge token from when the request
    /// was sent. The reply counts as echoing that token, because its documents were read later.
    pub(crate) fn check_answer(&self, asked: PurgeToken) -> Result<Freshness, Invalid> {
        Ok(Freshness { token: asked, ..self.check()? })
    }
}

impl ArchivedPurgeToken {
    /// Decodes the token without validating it. The replica that issued the token checks it in
    /// `PurgeFence::admits`.
    pub(crate) fn check(&self) -> PurgeToken {
        PurgeToken { epoch: self.epoch.to_native(), purges: self.purges.to_native() }
    }
}

impl Doc {
    /// Converts the documents of `found` to their wire form, skipping keys that have none.
    pub(crate) fn all_of<'a>(
        found: impl IntoIterator<Item = &'a (Key, Option<Document>)>,
    ) -> Vec<Self> {
        let pairs = found.into_iter();
        pairs.filter_map(|(key, document)| Some(Self::new(key, document.as_ref()?))).collect()
    }

    pub(crate) fn new(key: &Key, document: &Document) -> Self {
        Self {
            key: key.as_bytes().to_vec(),
            stamp: document.version.stamp.into(),
            node: document.version.node.get(),
            value: document.value.as_ref().map(|value| value.to_vec()),
        }
    }
}

impl Named {
    pub(crate) fn all_of(entries: &[(Key, Version)]) -> Vec<Self> {
        entries.iter().map(|(key, version)| Self::new(key, Some(*version))).collect()
    }

    pub(crate) fn new(key: &Key, version: Option<Version>) -> Self {
        Self {
            key: key.as_bytes().to_vec(),
            stamp: version.map(|version| version.stamp).unwrap_or_default().into(),
            node: version.map_or(0, |version| version.node.get()),
        }
    }
}

/// Validates the length of a received keyspace name.
pub(crate) fn keyspace(name: &str) -> Result<&str, Invalid> {
    if (1..=KEYSPACE_LEN_MAX).contains(&name.len()) {
        Ok(name)
    } else {
        Err(Invalid("the name of the keyspace"))
    }
}

/// Validates the length of a received key.
pub(crate) fn key(bytes: &[u8]) -> Result<Key, Invalid> {
    // The bytes are copied, so that the key does not keep the whole message in memory.
    Key::try_from(bytes).map_err(|_| Invalid("the length of a key"))
}

/// Validates and copies up to `BATCH_MAX` received documents. Fails on the first invalid field or
/// exceeded limit.
pub(crate) fn documents(
    docs: &Archived<Vec<Doc>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Document)>, Invalid> {
    documents_up_to(BATCH_MAX, docs, bounds)
}

/// Validates and copies received documents like [`documents`], but allows up to `max` of them.
pub(crate) fn documents_up_to(
    max: usize,
    docs: &Archived<Vec<Doc>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Document)>, Invalid> {
    if docs.len() > max {
        return Err(Invalid("the number of documents"));
    }

    let mut len = 0;
    let mut documents = Vec::with_capacity(docs.len());
    for doc in docs.iter() {
        let value = doc.value.as_ref().map(|value| Bytes::copy_from_slice(value));
        let value_len = value.as_ref().map_or(0, Bytes::len);
        len += value_len + doc.key.len();
        if value_len > VALUE_LEN_MAX {
            return Err(Invalid("the length of a value"));
        }

        let stamp = doc.stamp.check(bounds)?;
        let version = Version { stamp, node: NodeId::new(doc.node.to_native()) };
        documents.push((key(&doc.key)?, Document { version, value }));
    }

    // A reply ends with the document that reaches `BATCH_LEN_MAX`. A reply for several ranges ends
    // with the range that reaches it, so that reply can be twice as long.
    if len > 2 * BATCH_LEN_MAX + VALUE_LEN_MAX + KEY_LEN_MAX {
        return Err(Invalid("the length of all documents"));
    }
    Ok(documents)
}

/// Validates the keys of a read request. Returns each key with the caller's version of it, or
/// `None` if the caller lacks the key.
pub(crate) fn questions(
    named: &Archived<Vec<Named>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Option<Version>)>, Invalid> {
    if named.len() > BATCH_MAX {
        return Err(Invalid("the number of keys"));
    }

    named.iter().map(|named| question(named, bounds)).collect()
}

/// Validates one key, and the caller's version of it if there is one.
fn question(named: &ArchivedNamed, bounds: &Bounds) -> Result<(Key, Option<Version>), Invalid> {
    let key = key(&named.key)?;
    let Some(stamp) = named.stamp.check_optional(bounds)? else { return Ok((key, None)) };

    let node = NodeId::new(named.node.to_native());
    Ok((key, Some(Version { stamp, node })))
}

/// Validates received keys and their versions. Fails if a key has no version.
pub(crate) fn entries(
    named: &Archived<Vec<Named>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Version)>, Invalid> {
    let entry =
        |(key, version): (Key, Option<Version>)| Ok((key, version.ok_or(Invalid("a stamp"))?));
    questions(named, bounds)?.into_iter().map(entry).collect()
}

/// Validates up to `max` received hash ranges, each given as its depth and its first hash.
pub(crate) fn ranges(ranges: &Archived<Vec<(u8, u64)>>, max: usize) -> Result<Vec<Range>, Invalid> {
    debug_assert!(max == COMPARE_MAX || max == RANGES_MAX);
    if ranges.len() > max {
        return Err(Invalid("the number of ranges"));
    }

    let decode = |range: &Archived<(u8, u64)>| Range::from_wire(range.0, range.1.to_native());
    ranges.iter().map(|raw| decode(raw).ok_or(Invalid("a range"))).collect()
}

/// Decodes the sequence numbers of a purge: each node with the lowest sequence number that its
/// messages may have from now on. Fails if there are too many.
pub(crate) fn seqnos(
    seqnos: &Archived<Vec<(u64, Seqno)>>,
) -> Result<Vec<(NodeId, Seqno)>, Invalid> {
    // The limit allows a full roster, and the replica that holds it.
    if seqnos.len() > ROSTER_MAX + 1 {
        return Err(Invalid("the number of turns"));
    }

    Ok(seqnos.iter().map(|pair| (NodeId::new(pair.0.to_native()), pair.1.check())).collect())
}

impl From<RangeContents> for Compared {
    fn from(contents: RangeContents) -> Self {
        match contents {
            RangeContents::Children(sums) => Self::Children(sums),
            RangeContents::Listed(list) => {
                let triple = |Listed { hash, version }: &Listed| {
                    (*hash, version.stamp.get(), version.node.get())
                };
                Self::Listed(list.iter().map(triple).collect())
            }
        }
    }
}
