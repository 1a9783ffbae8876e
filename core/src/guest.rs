//! A guest's view of the members, and the format in which a member sends it (`docs/protocol.md`
//! §5.15).
//!
//! A guest is a program that calls members without being one. One member sends the guest its view
//! in chunks, which [`whole`] and [`changes`] encode. The guest applies them to a [`View`].
//!
//! ```
//! use chinwag_core::__driver::guest::{View, changes, whole};
//! # use std::sync::Arc;
//! # use std::time::Duration;
//! # use chinwag_core::clock::SharedHlc;
//! # use chinwag_core::id::{Epoch, NodeId};
//! # use chinwag_core::membership::{Config, Local, Member, Membership, Metadata};
//! # use chinwag_core::time::{Instant, Now, WallTime};
//! # let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000_000_000_000) };
//! # let epoch = Epoch::at(now.wall);
//! # let addr = "10.0.0.1:7000".parse().unwrap();
//! # let member = |id| Member::new(NodeId::new(id), epoch, addr);
//! # let local = Local { id: NodeId::new(1), epoch, addr, metadata: Metadata::new() };
//! # let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
//! # let machine = Membership::new(Config::lan(), local, clock, 1, now).unwrap();
//! let mut view = View::new(member(99));
//! for chunk in whole(&machine.snapshot(), now) {
//!     view.handle_chunk(now, &chunk).unwrap();
//! }
//! view.handle_chunk(now, &changes(&[member(2)])).unwrap();
//! assert_eq!(view.snapshot().members().len(), 2);
//! ```

mod leaver;
pub mod sources;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

pub use self::leaver::LeaverView;
use crate::id::{Incarnation, NodeId};
use crate::membership::{
    ACCUSERS_MAX, Cause, Death, Event, GoneMember, MEMBERS_MAX, Member, Metadata, Snapshot, State,
};
use crate::time::Now;
use crate::wire::update::decode_epoch;
use crate::wire::{Reader, put};

/// The maximum number of members in one chunk. With the longest metadata they take 36 KB, within
/// the 64 KiB that a chunk may have.
pub const CHUNK_MEMBERS_MAX: usize = 64;

/// The maximum number of dead or left members that a guest remembers. It keeps the latest ones,
/// which fill at most four chunks.
pub const GONE_MAX: usize = 256;

/// The flag of the first chunk of a complete member list sent to a guest (a non-member client).
const BEGINS: u8 = 1;
/// The flag of the last chunk of a complete member list sent to a guest (a non-member client).
const ENDS: u8 = 2;
/// The flag of a chunk whose source is joining or cut off.
const ISOLATED: u8 = 4;

/// A member, and optionally the number of seconds since it died or left.
type Record<M> = (M, Option<u32>);

/// Encodes a whole view as chunks for a guest: the local member, the other live members, and then
/// those that most recently died or left, with their ages at `now` (§5.15.3).
pub fn whole(view: &Snapshot, now: Now) -> impl Iterator<Item = Vec<u8>> {
    // A guest refuses a view of more than `MEMBERS_MAX` records.
    let live_count = 1 + view.members().len();
    let gone_max = GONE_MAX.min(MEMBERS_MAX.saturating_sub(live_count));
    let skipped = view.gone().len().saturating_sub(gone_max);
    let latest = view.gone()[skipped..].iter();

    let age = move |gone: &GoneMember| u32::try_from(gone.age(now).as_secs()).unwrap_or(u32::MAX);
    chunks(view, latest.map(move |gone| (&gone.member, Some(age(gone)))))
}

fn chunks<'a>(
    view: &'a Snapshot,
    gone: impl ExactSizeIterator<Item = Record<&'a Member>>,
) -> impl Iterator<Item = Vec<u8>> {
    let chunks = (1 + view.members().len() + gone.len()).div_ceil(CHUNK_MEMBERS_MAX);
    let live = core::iter::once(view.local()).chain(view.members());
    let mut records = live.map(|member| (member, None)).chain(gone);
    (0..chunks).map(move |index| {
        let mut flags = if index == 0 { BEGINS } else { 0 };
        flags |= if index + 1 == chunks { ENDS } else { 0 };
        encode(flags, records.by_ref().take(CHUNK_MEMBERS_MAX))
    })
}

/// Encodes the new states of at most [`CHUNK_MEMBERS_MAX`] changed members as one chunk for a
/// guest. A member that has died or left is sent one last time (§5.15.4).
pub fn changes(members: &[Member]) -> Vec<u8> {
    debug_assert!(members.len() <= CHUNK_MEMBERS_MAX, "a chunk is bounded");
    encode(0, members.iter().map(|member| (member, None)))
}

/// Marks a chunk as one of a source that is joining or cut off, so that its guests look for another
/// source (§5.15.6).
pub fn mark_isolated(chunk: &mut [u8]) {
    chunk.iter_mut().take(1).for_each(|flags| *flags |= ISOLATED);
}

/// Returns whether [`mark_isolated`] was applied to the chunk.
pub fn is_isolated(chunk: &[u8]) -> bool {
    chunk.first().is_some_and(|flags| flags & ISOLATED != 0)
}

/// Encodes one chunk (§5.15.3). Each record has its length in front, so that a guest can skip
/// fields that a later version adds.
fn encode<'a>(flags: u8, records: impl Iterator<Item = Record<&'a Member>>) -> Vec<u8> {
    let mut chunk = Vec::from([flags]);
    let mut record = Vec::new();
    for (member, age) in records {
        record.clear();
        record.push(member.state as u8);
        put::u64(&mut record, member.id.get());
        put::u48(&mut record, member.epoch.get());
        put::varint(&mut record, member.incarnation.get());
        put::addr(&mut record, member.addr);
        put::slice(&mut record, member.metadata.as_bytes());

        if let Some(death) = &member.death {
            let observers = &death.observers[..death.observers.len().min(ACCUSERS_MAX)];
            record.push(death.cause.code());
            record.push(u8::try_from(observers.len()).expect("ACCUSERS_MAX is 8"));
            observers.iter().for_each(|id| put::u64(&mut record, id.get()));
        }
        // The age follows the record (§5.15.4).
        if let Some(age) = age {
            put::varint(&mut record, age);
        }

        put::slice(&mut chunk, &record);
    }
    chunk
}

/// Decodes the flags and all records of a chunk. One malformed record fails the whole chunk, so
/// that no part of it is applied.
fn decode_chunk(chunk: &[u8]) -> Result<(u8, Vec<Record<Member>>), Malformed> {
    let mut reader = Reader::new(chunk);
    let flags = reader.u8().ok_or(Malformed)?;

    let mut records = Vec::new();
    while !reader.is_empty() {
        records.push(reader.slice().and_then(decode).ok_or(Malformed)?);
    }
    Ok((flags, records))
}

/// Decodes one member's record, or returns `None` if it is malformed. Ignores trailing bytes, which
/// a later version may add.
fn decode(record: &[u8]) -> Option<Record<Member>> {
    let mut reader = Reader::new(record);
    let state = match reader.u8()? {
        0 => State::Alive,
        1 => State::Suspect,
        2 => State::Dead,
        3 => State::Left,
        _ => return None,
    };
    let id = NodeId::new(reader.u64()?);
    let epoch = decode_epoch(&mut reader)?;
    let incarnation = Incarnation::new(reader.varint()?);
    let addr = reader.addr()?;
    let metadata = Metadata::decode(reader.slice()?)?;
    let death = if state == State::Dead { Some(decode_death(&mut reader)?.into()) } else { None };
    let member = Member { id, epoch, incarnation, state, addr, metadata, rtt: None, death };
    Some((member, reader.varint()))
}

fn decode_death(reader: &mut Reader<'_>) -> Option<Death> {
    let cause = Cause::from_code(reader.u8()?);
    let count = reader.u8()?;
    let observers: Option<Vec<_>> = (0..count).map(|_| reader.u64().map(NodeId::new)).collect();
    // An unknown cause, from a later version, still means that the member is dead.
    Some(Death::new(cause.unwrap_or(Cause::Silence), observers?))
}

/// Returns a copy of `member` marked as dead with `cause`, and with no observers of the death.
fn dead(member: &Member, cause: Cause) -> Member {
    let death = Some(Death::new(cause, []).into());
    Member { state: State::Dead, death, ..member.clone() }
}

/// The error for a chunk that violates `docs/protocol.md` §5.15. The view has not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("what the member says of the members cannot be read")]
pub struct Malformed;

/// A guest's copy of the member list, received from one member, its *source*.
#[derive(Debug)]
pub struct View {
    version: u64,
    local: Member,
    members: BTreeMap<NodeId, Member>,
    /// The members that died or left, oldest first.
    gone: Vec<GoneMember>,
    source: Option<NodeId>,
    /// The records received so far of a complete member list that arrives in chunks. The first
    /// record is the sender's.
    coming: Vec<Record<Member>>,
}

impl View {
    /// Creates an empty view for the guest `local`, which is never listed among the members.
    pub fn new(local: Member) -> Self {
        let local = Member { state: State::Left, ..local };
        let members = BTreeMap::new();
        let gone = Vec::new();
        Self { version: 0, local, members, gone, source: None, coming: Vec::new() }
    }

    /// Applies a chunk from the source, or from the member that is becoming the source. Returns the
    /// resulting changes as membership events. The chunks of a complete member list take effect
    /// with the last one (§5.15.5).
    ///
    /// The latest [`GONE_MAX`] dead or left members are kept for [`Snapshot::gone`]. No event is
    /// emitted when one of them is forgotten.
    ///
    /// # Errors
    /// [`Malformed`]: ask another member.
    pub fn handle_chunk(&mut self, now: Now, chunk: &[u8]) -> Result<Vec<Event>, Malformed> {
        let (flags, mut received) = decode_chunk(chunk)?;

        if flags & BEGINS != 0 {
            self.coming.clear();
        } else if self.coming.is_empty() {
            // This chunk holds only changes, so a complete member list must have arrived before.
            self.source.ok_or(Malformed)?;
            return Ok(self.fold(now, received));
        }

        // A complete list has at least its sender, and no more members than a cluster can have.
        self.coming.append(&mut received);
        if self.coming.is_empty() || self.coming.len() > MEMBERS_MAX {
            return Err(Malformed);
        }

        Ok(if flags & ENDS == 0 { Vec::new() } else { self.replace(now) })
    }

    /// Replaces the member list with the one just received in full, and returns the resulting
    /// events. Members missing from the new list count as dead (§5.15.5).
    fn replace(&mut self, now: Now) -> Vec<Event> {
        let received = take(&mut self.coming);
        self.source = received.first().map(|(source, _)| source.id);
        let ids: BTreeSet<NodeId> = received.iter().map(|(member, _)| member.id).collect();
        let missing = self.members.values().filter(|member| !ids.contains(&member.id));
        let missing = missing.map(|member| (dead(member, Cause::Silence), None));
        let changed = missing.chain(received).collect();
        self.gone.clear();
        self.fold(now, changed)
    }

    /// Applies the `changed` records to the member list, and returns the resulting events. A
    /// record's `age` is the seconds since its member died or left.
    fn fold(&mut self, now: Now, changed: Vec<Record<Member>>) -> Vec<Event> {
        let mut events = Vec::new();
        for (member, age) in changed {
            self.gone.retain(|gone| gone.member.id != member.id);
            if !member.state.is_live() {
                let age = Duration::from_secs(age.unwrap_or(0).into());
                self.remember(GoneMember::new(member.clone(), now, age));
            }

            // Report the old process of a restarted member as dead first, as members do.
            if let Some(earlier) = self.superseded_by(&member) {
                self.put(dead(earlier, Cause::Superseded), &mut events);
            }
            self.put(member, &mut events);
        }

        self.version += u64::from(!events.is_empty());
        events
    }

    /// Returns the known record of `member`, if that member is live under another epoch now, and so
    /// has restarted.
    fn superseded_by(&self, member: &Member) -> Option<&Member> {
        let before = self.members.get(&member.id)?;
        let has_restarted = member.state.is_live() && before.epoch != member.epoch;
        has_restarted.then_some(before)
    }

    fn remember(&mut self, gone: GoneMember) {
        let place = self.gone.partition_point(|known| known.since <= gone.since);
        self.gone.insert(place, gone);
        if self.gone.len() > GONE_MAX {
            self.gone.remove(0);
        }
    }

    /// Stores the new record of `member`, and adds the events for the change to `events`.
    fn put(&mut self, member: Member, events: &mut Vec<Event>) {
        let before = self.members.get(&member.id);
        if before == Some(&member) {
            return;
        }
        // A full view takes no new member, but still follows those that it has.
        if before.is_none() && self.members.len() >= MEMBERS_MAX {
            return;
        }

        let event = match (before, member.state) {
            // The view does not have this member, so its end is no news.
            (None, State::Dead | State::Left) => return,
            (Some(_), State::Dead) => Event::Died(member.clone()),
            (Some(_), State::Left) => Event::Left(member.clone()),
            (None, _) => Event::Joined(member.clone()),
            (Some(before), State::Suspect) if before.state == State::Alive => {
                Event::Suspected(member.clone())
            }
            (Some(before), State::Alive) if before.state == State::Suspect => {
                Event::Recovered(member.clone())
            }
            (Some(_), _) => Event::Updated(member.clone()),
        };

        let is_of_state = matches!(event, Event::Suspected(_) | Event::Recovered(_));
        events.push(event);
        if is_of_state && before.is_some_and(|before| before.metadata != member.metadata) {
            events.push(Event::Updated(member.clone()));
        }

        if member.state.is_live() {
            self.members.insert(member.id, member);
        } else {
            self.members.remove(&member.id);
        }
    }

    /// Returns the member that supplies this view, or `None` until one has sent a whole view.
    pub fn source(&self) -> Option<NodeId> {
        self.source
    }

    /// Forgets the source and any partly received view. The current members stay until another
    /// member has sent a whole view.
    pub fn lose_source(&mut self) {
        self.source = None;
        self.coming.clear();
    }

    /// Returns an immutable copy of the view. [`Snapshot::local`] is the guest, in [`State::Left`].
    pub fn snapshot(&self) -> Snapshot {
        let members = self.members.values().cloned().collect();
        let gone = self.gone.clone();
        Snapshot { version: self.version, local: self.local.clone(), members, gone }
    }
}

#[cfg(test)]
mod tests;
