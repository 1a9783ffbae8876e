//! What replicas say to each other, and the check of what they receive (docs/protocol.md §6.6.1).

use std::collections::BTreeSet;

use chinwag::{Bytes, Epoch, NodeId, message};
use rkyv::Archived;

use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{
    BATCH_LEN_MAX, BATCH_MAX, COMPARE_MAX, KEY_LEN_MAX, KEYSPACE_LEN_MAX, RANGES_MAX, ROSTER_MAX,
    VALUE_LEN_MAX,
};
use crate::model::range::Range;
use crate::replica::index::{Contents, Listed};
use crate::roster::claims::{Bounds, ClockClaim, GenerationClaim, StampClaim, TurnClaim};
pub(crate) use crate::roster::claims::{Invalid, ReadTurn};
use crate::roster::ledger::{AbsenceClaim, LedgerClaim};
use crate::roster::{Roster, RosterClaim};

/// What every message with documents says of its sender.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) struct OriginClaim {
    pub(crate) turn: TurnClaim,
    /// The generation of its absence that it is cleansed of.
    pub(crate) cleansed: GenerationClaim,
    /// The ticket that the receiver has given it last.
    pub(crate) ticket: Ticket,
}

/// The number of purges that a run of a replica has taken part in. A message that was composed
/// after its sender got the ticket is past all of them (docs/protocol.md §6.5.2).
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ticket {
    pub(crate) epoch: u64,
    pub(crate) purges: u64,
}

/// [`OriginClaim`] after it was checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) turn: ReadTurn,
    pub(crate) cleansed: u64,
    pub(crate) ticket: Ticket,
}

#[message]
#[derive(Clone, Debug)]
pub(crate) struct Doc {
    pub(crate) key: Vec<u8>,
    pub(crate) stamp: StampClaim,
    pub(crate) node: u64,
    pub(crate) value: Option<Vec<u8>>,
}

/// A key and a version of it.
#[message]
#[derive(Clone, Debug)]
pub(crate) struct Named {
    pub(crate) key: Vec<u8>,
    pub(crate) stamp: StampClaim,
    pub(crate) node: u64,
}

/// Keep these.
#[message(name = "replicate", reply = ReplicateReply, idempotent)]
pub(crate) struct Replicate {
    pub(crate) origin: OriginClaim,
    pub(crate) keyspace: String,
    pub(crate) documents: Vec<Doc>,
}

/// How a replica took documents.
#[message]
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplicateReply {
    /// It has them durably, or for so many of the keys something newer.
    Kept { newer: u32 },
    /// They were read before their sender confirmed a purge. Read them again, and show the
    /// ticket.
    Stale { ticket: Ticket },
    /// The sender is no voter, and some of the documents may be older than a purged tombstone.
    Forgotten,
    /// It has no room for another keyspace.
    Full,
}

/// What do you have of these keys that is newer than what I have?
#[message(name = "read", reply = ReadReply, idempotent)]
pub(crate) struct Read {
    pub(crate) keyspace: String,
    pub(crate) keys: Vec<Named>,
}

#[message]
pub(crate) struct ReadReply {
    pub(crate) origin: OriginClaim,
    /// How many of the keys this is the answer for: at least one, and not all if it would be too
    /// long.
    pub(crate) answered: u32,
    pub(crate) newer: Vec<Doc>,
    /// Places, in the question, of the keys that the asker has newer.
    pub(crate) older: Vec<u32>,
}

/// The start of an exchange.
#[message(name = "roots", reply = RootsReply, idempotent)]
pub(crate) struct Roots {
    pub(crate) roster: LedgerClaim,
}

#[message]
pub(crate) struct RootsReply {
    pub(crate) roster: LedgerClaim,
    /// Each keyspace and the sum of it.
    pub(crate) roots: Vec<(String, u64)>,
}

/// What do you have in these ranges?
#[message(name = "compare", reply = Vec<Compared>, idempotent)]
pub(crate) struct Compare {
    pub(crate) keyspace: String,
    pub(crate) ranges: Vec<(u8, u64)>,
}

#[message]
#[derive(Clone)]
pub(crate) enum Compared {
    Children(Vec<u64>),
    /// Hash, stamp, node.
    Listed(Vec<(u64, u64, u64)>),
}

/// Give me the documents in these ranges, from the key after `after` of the first range on.
#[message(name = "fetch", reply = Fetched, idempotent)]
pub(crate) struct Fetch {
    pub(crate) keyspace: String,
    pub(crate) ranges: Vec<(u8, u64)>,
    pub(crate) after: Option<Vec<u8>>,
}

#[message]
pub(crate) struct Fetched {
    pub(crate) origin: OriginClaim,
    pub(crate) documents: Vec<Doc>,
    /// Where to go on, if this is not all: the range, by its place in the question, and the key in
    /// it that this ends with.
    pub(crate) more: Option<(u32, Option<Vec<u8>>)>,
}

/// Give me the documents of a keyspace in the order of their keys (docs/protocol.md §6.4.6).
#[message(name = "scan", reply = Scanned, idempotent)]
pub(crate) struct Scan {
    pub(crate) keyspace: String,
    /// The key that the answer before ended with.
    pub(crate) after: Option<Vec<u8>>,
    /// How many keys of the keyspace the asker has. A copy begins only if that is less than half.
    pub(crate) held: u64,
}

#[message]
pub(crate) struct Scanned {
    pub(crate) origin: OriginClaim,
    pub(crate) documents: Vec<Doc>,
    /// The key after which to go on, if this is not all.
    pub(crate) last: Option<Vec<u8>>,
    /// How many keys the sender has in all keyspaces. It is only shown.
    pub(crate) total: u64,
}

/// Keep these tombstones, which are about to be purged (docs/protocol.md §6.5.3).
#[message(name = "confirm", reply = Confirmed)]
#[derive(Clone)]
pub(crate) struct Confirm {
    pub(crate) origin: OriginClaim,
    pub(crate) keyspace: String,
    pub(crate) tombstones: Vec<Named>,
    /// The absent replicas. Only earlier releases name any.
    pub(crate) without: Vec<(u64, AbsenceClaim)>,
}

#[message]
pub(crate) struct Confirmed {
    pub(crate) is_held: bool,
    /// Its ticket, if the question was stale. Ask again, and show it.
    pub(crate) stale: Option<Ticket>,
    /// What it sends from now on has this turn or a later one.
    pub(crate) origin: OriginClaim,
    pub(crate) roster: LedgerClaim,
}

/// All have confirmed: forget them.
#[message(name = "purge", idempotent)]
pub(crate) struct Purge {
    pub(crate) keyspace: String,
    pub(crate) tombstones: Vec<Named>,
    /// Of which turn on messages of each node are taken.
    pub(crate) turns: Vec<(u64, TurnClaim)>,
}

/// Adopt this roster if it is newer, and vote on the next one (docs/protocol.md §6.8.3).
#[message(name = "agree", reply = Agreed, idempotent)]
pub(crate) struct Agree {
    pub(crate) roster: RosterClaim,
    pub(crate) motion: MotionClaim,
}

#[message]
pub(crate) enum MotionClaim {
    Greet,
    Prepare { ballot: GenerationClaim, removes: Option<u64> },
    Accept { ballot: GenerationClaim, next: RosterClaim, gone: Vec<u64> },
}

/// What a replica asks of another one about the roster.
#[derive(Clone, Debug)]
pub(crate) enum Motion {
    /// Both adopt the newer roster, and nothing else happens.
    Greet,
    /// Promise this ballot to a proposer that wants to remove the voter `removes`, if any.
    Prepare { ballot: u64, removes: Option<NodeId> },
    /// Accept this roster from a proposer that takes the voters `gone` for gone.
    Accept { ballot: u64, next: Roster, gone: BTreeSet<NodeId> },
}

#[message]
pub(crate) struct Agreed {
    pub(crate) roster: RosterClaim,
    pub(crate) is_granted: bool,
    pub(crate) promised: GenerationClaim,
    pub(crate) accepted: Option<(GenerationClaim, RosterClaim)>,
    /// Since when each absent voter has been away.
    pub(crate) away: Vec<(u64, ClockClaim)>,
}

/// The answer to a [`Motion`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Vote {
    pub(crate) is_granted: bool,
    pub(crate) promised: u64,
    pub(crate) accepted: Option<(u64, Roster)>,
}

impl From<&Motion> for MotionClaim {
    fn from(motion: &Motion) -> Self {
        match motion {
            Motion::Greet => Self::Greet,
            Motion::Prepare { ballot, removes } => {
                Self::Prepare { ballot: (*ballot).into(), removes: removes.map(NodeId::get) }
            }
            Motion::Accept { ballot, next, gone } => {
                let gone = gone.iter().copied().map(NodeId::get).collect();
                Self::Accept { ballot: (*ballot).into(), next: next.to_claim(), gone }
            }
        }
    }
}

impl ArchivedMotionClaim {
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
    pub(crate) fn check(&self) -> Result<(Roster, Vote), Invalid> {
        let accepted = match self.accepted.as_ref() {
            Some(accepted) => Some((accepted.0.check("a ballot")?, accepted.1.check()?)),
            None => None,
        };
        let promised = self.promised.check("a ballot")?;
        Ok((self.roster.check()?, Vote { is_granted: self.is_granted, promised, accepted }))
    }
}

impl From<Origin> for OriginClaim {
    fn from(Origin { turn, cleansed, ticket }: Origin) -> Self {
        Self { turn: turn.into(), cleansed: cleansed.into(), ticket }
    }
}

impl ArchivedOriginClaim {
    /// Of a message, whose sender's connection was opened by the run `epoch`.
    pub(crate) fn check(&self, epoch: Epoch) -> Result<Origin, Invalid> {
        Ok(Origin {
            turn: self.turn.check_own(epoch)?,
            cleansed: self.cleansed.check("the generation that the sender is cleansed of")?,
            ticket: self.ticket.check(),
        })
    }

    /// Of an answer to a question that was asked when the asker's ticket was `asked`: what is in
    /// the answer was read after that.
    pub(crate) fn check_answer(&self, asked: Ticket) -> Result<Origin, Invalid> {
        Ok(Origin {
            turn: self.turn.of_answer(),
            cleansed: self.cleansed.check("the generation that the sender is cleansed of")?,
            ticket: asked,
        })
    }
}

impl ArchivedTicket {
    /// The ticket. The receiver knows which ones it has given.
    pub(crate) fn check(&self) -> Ticket {
        Ticket { epoch: self.epoch.to_native(), purges: self.purges.to_native() }
    }
}

impl Doc {
    /// All documents of `got` that are there.
    pub(crate) fn all_of<'a>(
        got: impl IntoIterator<Item = &'a (Key, Option<Document>)>,
    ) -> Vec<Self> {
        let there = got.into_iter().filter_map(|(key, document)| Some((key, document.as_ref()?)));
        there.map(|(key, document)| Self::new(key, document)).collect()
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
    pub(crate) fn new(key: &Key, version: Option<Version>) -> Self {
        Self {
            key: key.as_bytes().to_vec(),
            stamp: version.map(|version| version.stamp).unwrap_or_default().into(),
            node: version.map_or(0, |version| version.node.get()),
        }
    }
}

pub(crate) fn keyspace(name: &str) -> Result<&str, Invalid> {
    if (1..=KEYSPACE_LEN_MAX).contains(&name.len()) {
        Ok(name)
    } else {
        Err(Invalid("the name of the keyspace"))
    }
}

pub(crate) fn key(bytes: &[u8]) -> Result<Key, Invalid> {
    // Copied, so that a key does not keep the message that it came in.
    Key::try_from(bytes).map_err(|_| Invalid("the length of a key"))
}

/// All of them, or what is wrong with the first that is not right.
pub(crate) fn documents(
    docs: &Archived<Vec<Doc>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Document)>, Invalid> {
    documents_up_to(BATCH_MAX, docs, bounds)
}

/// As [`documents`], of a message that may have `max` of them.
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
    // An answer is cut after the document that reaches the length; one of several ranges, after the
    // range that does.
    if len > 2 * BATCH_LEN_MAX + VALUE_LEN_MAX + KEY_LEN_MAX {
        return Err(Invalid("the length of all documents"));
    }
    Ok(documents)
}

/// Keys with the version that each has there; `None` where nothing is.
pub(crate) fn questions(
    named: &Archived<Vec<Named>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Option<Version>)>, Invalid> {
    if named.len() > BATCH_MAX {
        return Err(Invalid("the number of keys"));
    }
    let question = |named: &ArchivedNamed| {
        let version = |stamp| Version { stamp, node: NodeId::new(named.node.to_native()) };
        Ok((key(&named.key)?, named.stamp.check_optional(bounds)?.map(version)))
    };
    named.iter().map(question).collect()
}

/// Keys with versions.
pub(crate) fn entries(
    named: &Archived<Vec<Named>>,
    bounds: &Bounds,
) -> Result<Vec<(Key, Version)>, Invalid> {
    let entry =
        |(key, version): (Key, Option<Version>)| Ok((key, version.ok_or(Invalid("a stamp"))?));
    questions(named, bounds)?.into_iter().map(entry).collect()
}

pub(crate) fn ranges(ranges: &Archived<Vec<(u8, u64)>>, max: usize) -> Result<Vec<Range>, Invalid> {
    debug_assert!(max == COMPARE_MAX || max == RANGES_MAX);
    if ranges.len() > max {
        return Err(Invalid("the number of ranges"));
    }
    let range = |range: &Archived<(u8, u64)>| Range::from_wire(range.0, range.1.to_native());
    ranges.iter().map(|it| range(it).ok_or(Invalid("a range"))).collect()
}

/// Of which turn on messages of each node are taken.
pub(crate) fn turns(
    turns: &Archived<Vec<(u64, TurnClaim)>>,
) -> Result<Vec<(NodeId, ReadTurn)>, Invalid> {
    // A roster, and who has it.
    if turns.len() > ROSTER_MAX + 1 {
        return Err(Invalid("the number of turns"));
    }
    Ok(turns.iter().map(|it| (NodeId::new(it.0.to_native()), it.1.of_third())).collect())
}

impl From<Contents> for Compared {
    fn from(contents: Contents) -> Self {
        match contents {
            Contents::Children(sums) => Self::Children(sums),
            Contents::Listed(list) => {
                let triple = |it: &Listed| (it.hash, it.version.stamp.get(), it.version.node.get());
                Self::Listed(list.iter().map(triple).collect())
            }
        }
    }
}
