//! The member table: one record per member, found by id in constant time (`docs/protocol.md` §4.1).
//!
//! A *slot* is the index of a record, and slot 0 is the local node. Live members are also in the
//! [`Ring`], for random draws. Dead members are in a list for reconnection. Dead and left members
//! (*tombstones*) are ordered by age, for expiry.
//!
//! The digest is updated with each change, so reading it needs no scan of the records. The probe
//! [`Order`] is scanned after it has changed, at four bytes per member.

pub(super) mod lookup;
pub(super) mod order;
mod records;
pub(super) mod ring;
pub(super) mod round_trips;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{Ipv4Addr, SocketAddr};
use core::num::NonZeroU16;
use core::time::Duration;

use hashbrown::{HashMap, HashTable};

use crate::hash::Hasher;
use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::table::order::Order;
use crate::membership::table::records::Records;
use crate::membership::table::ring::{Ring, Slot};
use crate::membership::table::round_trips::RoundTrips;
use crate::membership::types::member::{Member, Rank};
use crate::membership::types::since::Since;
use crate::membership::{Death, MEMBERS_MAX, Metadata, State};
use crate::rng::{Rng, mix};
use crate::time::Instant;
use crate::wire::datagram::BUCKETS;

/// The slot of the local node.
pub(crate) const LOCAL: Slot = 0;
/// The sentinel for "no position" in a list or queue.
pub(crate) const NOWHERE: u32 = u32::MAX;

/// One member's entry in the table, sized to fit one cache line. Rare data is stored in separate
/// maps of the table: IPv6 addresses, and the time and cause of a death or leave.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) id: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) metadata: Metadata,
    /// The table version at which this record last changed.
    pub(crate) changed: u64,
    pub(crate) incarnation: Incarnation,
    /// The incarnation (the member's own version counter) in which it announced its address and
    /// metadata.
    pub(crate) details: Incarnation,
    /// The member's IPv4 address; `None` if its address is in [`Table::long_addrs`] instead.
    addr: Option<ShortAddr>,
    /// The record's index in the list of live members, or in the list of dead members.
    at: u32,
    /// The index of the member's entry in the rumour queue, or [`NOWHERE`].
    pub(crate) rumor: u32,
    pub(crate) state: State,
    /// The member's protocol versions: the lowest in bits 4 to 6, and the highest in the low four
    /// bits. Also holds the flag [`REFUSAL_COUNTS`](crate::wire::REFUSAL_COUNTS).
    pub(crate) versions: u8,
}

const _: () = assert!(size_of::<Option<Record>>() <= 64, "a member's record is one line of cache");

impl Record {
    pub(crate) fn rank(&self) -> Rank {
        Rank { epoch: self.epoch, incarnation: self.incarnation, state: self.state }
    }

    /// Returns a hash of all that two member tables must agree on about this live member, for
    /// comparing them. Suspicion is left out, because it is brief and spreads by gossip.
    pub(crate) fn digest(&self) -> u64 {
        let life = mix(self.id.get()) ^ mix(self.epoch.get() << 16);
        let incarnations = u64::from(self.incarnation.get()) << 32 | u64::from(self.details.get());
        mix(life.wrapping_add(mix(incarnations.wrapping_add(1))))
    }
}

/// The initial values of a record, for inserting a member into the table.
pub(crate) struct Entry {
    pub(crate) id: NodeId,
    pub(crate) rank: Rank,
    pub(crate) details: Incarnation,
    pub(crate) addr: SocketAddr,
    pub(crate) metadata: Metadata,
    pub(crate) versions: u8,
    pub(crate) since: Since,
}

/// The member table: all records, with the indexes and orderings used to find them.
#[derive(Debug)]
pub(crate) struct Table {
    records: Records,
    free: Vec<Slot>,
    index: HashTable<Slot>,
    ring: Ring,
    order: Order,
    dead: Vec<Slot>,
    /// The dead and left members, oldest first.
    tombstones: BTreeSet<(Since, Slot)>,
    /// The time at which each dead or left member went, and the cause of each death.
    gone: HashMap<Slot, (Since, Option<Arc<Death>>), Hasher>,
    /// The addresses that do not fit into a record, such as IPv6 addresses.
    long_addrs: HashMap<Slot, SocketAddr, Hasher>,
    round_trips: RoundTrips,
    digest: [u64; BUCKETS],
    version: u64,
    /// The latest epoch (start time) of any dead or left member whose record was removed. A claim
    /// that an unknown member lives in an epoch up to this one may be stale gossip (§4.9).
    forgotten: Option<Epoch>,
}

impl Table {
    pub(crate) fn new(local: Entry) -> Self {
        let mut table = Self {
            records: Records::default(),
            free: alloc::vec![LOCAL],
            index: HashTable::new(),
            ring: Ring::default(),
            order: Order::default(),
            dead: Vec::new(),
            tombstones: BTreeSet::new(),
            gone: HashMap::default(),
            long_addrs: HashMap::default(),
            round_trips: RoundTrips::default(),
            digest: [0; BUCKETS],
            version: 0,
            forgotten: None,
        };

        // The local node is in the digest, but in none of the lists of other members.
        let slot = table.place(local);
        debug_assert_eq!(slot, LOCAL, "the local node comes first");
        table.toggle_digest(slot);
        table
    }

    pub(crate) fn find(&self, id: NodeId) -> Option<Slot> {
        self.index.find(mix(id.get()), |&slot| self.id_at(slot) == Some(id)).copied()
    }

    /// Returns the slot of `id` like [`find`](Self::find), but tries `guess` first. A right guess
    /// skips the index, which saves two cache misses in a large table.
    #[inline]
    pub(crate) fn find_from(&self, guess: Option<Slot>, id: NodeId) -> Option<Slot> {
        guess.filter(|&slot| self.id_at(slot) == Some(id)).or_else(|| self.find(id))
    }

    /// Writes the probable slot of each of `ids` into `slots`, or [`NOWHERE`] if the id is unknown
    /// or the quick lookup misses it. In a large table [`find`](Self::find) has three cache misses
    /// per id, and this batch lets them overlap.
    pub(crate) fn guess_all(&self, ids: &[NodeId], slots: &mut [Slot]) {
        for (slot, id) in slots.iter_mut().zip(ids) {
            *slot = self.index.find(mix(id.get()), |_| true).copied().unwrap_or(NOWHERE);
        }
        for (slot, &id) in slots.iter_mut().zip(ids) {
            *slot = if self.id_at(*slot) == Some(id) { *slot } else { NOWHERE };
        }
    }

    fn id_at(&self, slot: Slot) -> Option<NodeId> {
        self.records.get(slot).map(|record| record.id)
    }

    /// Returns the record in `slot`. Panics if the slot is empty.
    #[inline]
    pub(crate) fn get(&self, slot: Slot) -> &Record {
        self.try_get(slot)
            .expect("slots in rings, queues and timers are withdrawn before a record is forgotten")
    }

    pub(crate) fn try_get(&self, slot: Slot) -> Option<&Record> {
        self.records.get(slot)
    }

    #[inline]
    pub(crate) fn local(&self) -> &Record {
        self.get(LOCAL)
    }

    /// Returns the advertised address of the member in `slot`.
    #[inline]
    pub(crate) fn addr(&self, slot: Slot) -> SocketAddr {
        match self.get(slot).addr {
            Some(ShortAddr { ip, port }) => SocketAddr::from((ip, port.get())),
            None => *self
                .long_addrs
                .get(&slot)
                .expect("set_addr puts an address in one place or the other"),
        }
    }

    /// Sets the address of the member in `slot`, and resets its round-trip time if the address
    /// changed. The caller raises the table version with [`update`](Self::update). No ordering or
    /// digest depends on addresses.
    pub(crate) fn set_addr(&mut self, slot: Slot, addr: SocketAddr) {
        let short = ShortAddr::of(addr);
        // IPv6 flow label and scope are not sent to peers, so they are not stored.
        let long = short.is_none().then(|| SocketAddr::new(addr.ip(), addr.port()));
        let short_before = core::mem::replace(&mut self.get_mut(slot).addr, short);
        let long_before = match long {
            Some(long) => self.long_addrs.insert(slot, long),
            None => short_before.map_or_else(|| self.long_addrs.remove(&slot), |_| None),
        };
        if (short_before, long_before) != (short, long) {
            self.round_trips.forget(slot);
        }
    }

    /// Builds the public `Member` for the record in `slot`.
    pub(crate) fn member(&self, slot: Slot) -> Member {
        let record = self.get(slot);
        Member {
            id: record.id,
            epoch: record.epoch,
            incarnation: record.incarnation,
            state: record.state,
            addr: self.addr(slot),
            metadata: record.metadata.clone(),
            rtt: self.round_trips.get(slot),
            death: self.death(slot).cloned(),
        }
    }

    /// Records `sample` as a round-trip time to the member in `slot`. Raises the table version if
    /// round-trip times have changed noticeably (§4.3.5).
    pub(crate) fn observe_round_trip(&mut self, slot: Slot, sample: Duration, now: Instant) {
        let members = self.live_count();
        self.version += u64::from(self.round_trips.observe(slot, sample, now, members));
    }

    /// Returns the time at which the member in `slot` died or left; `None` if it is live.
    pub(crate) fn gone_since(&self, slot: Slot) -> Option<Since> {
        self.gone.get(&slot).map(|&(since, _)| since)
    }

    /// Returns the cause and observers of the death of the member in `slot`; `None` unless it is
    /// dead.
    pub(crate) fn death(&self, slot: Slot) -> Option<&Arc<Death>> {
        // Avoid hashing in the common cases: no tombstones, or a member that is not dead.
        if self.gone.is_empty() || self.get(slot).state != State::Dead {
            return None;
        }
        let (_, death) = self.gone.get(&slot)?;
        death.as_ref()
    }

    /// Stores the cause and observers of the death of the member in `slot`, which must be dead.
    pub(crate) fn set_death(&mut self, slot: Slot, death: Arc<Death>) {
        debug_assert_eq!(self.get(slot).state, State::Dead, "only the dead have a death");
        if let Some((_, known)) = self.gone.get_mut(&slot) {
            *known = Some(death);
        }
    }

    /// Sets the start and cause of the local node's quarantine, in which it declares itself dead
    /// for a bad link. `None` clears them (§4.16).
    pub(crate) fn set_own_death(&mut self, death: Option<(Since, Arc<Death>)>) {
        self.gone.remove(&LOCAL);
        self.gone.extend(death.map(|(since, death)| (LOCAL, (since, Some(death)))));
    }

    fn get_mut(&mut self, slot: Slot) -> &mut Record {
        self.records[slot].as_mut().expect("as in `get`")
    }

    /// Returns the field that holds the rumour queue index of the record in `slot`; `None` if the
    /// slot is empty.
    pub(crate) fn rumor_mut(&mut self, slot: Slot) -> Option<&mut u32> {
        self.records.get_mut(slot).map(|record| &mut record.rumor)
    }

    /// Returns the number of live members other than the local node.
    pub(crate) fn live_count(&self) -> usize {
        self.ring.len()
    }

    /// Returns whether at most 16 members other than the local node are live. Only then may a
    /// node suspect or message all of them at once. That would flood a larger cluster (§4.18).
    pub(crate) fn is_small_cluster(&self) -> bool {
        const OTHERS_MAX: usize = 16;
        self.live_count() <= OTHERS_MAX
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn digest(&self) -> &[u64; BUCKETS] {
        &self.digest
    }

    pub(crate) fn forgotten(&self) -> Option<Epoch> {
        self.forgotten
    }

    pub(crate) fn is_full(&self) -> bool {
        self.index.len() >= MEMBERS_MAX
    }

    /// Returns the exclusive upper bound of all slots, used or free, for iterating over the table.
    pub(crate) fn slots_end(&self) -> Slot {
        self.records.end()
    }

    /// Returns the member that the local node probes in `turn`, the index of a probe interval on
    /// the wall clock.
    pub(crate) fn probed(&mut self, turn: u64) -> Option<Slot> {
        let own = self.local().id;
        let Self { order, records, .. } = self;
        let id_of = |slot: Slot| records[slot].as_ref().map_or(own, |record| record.id);
        order.probed(own, turn, id_of)
    }

    pub(crate) fn random_live(&self, rng: &mut Rng) -> Option<Slot> {
        self.ring.random(rng)
    }

    pub(crate) fn random_dead(&self, rng: &mut Rng) -> Option<Slot> {
        self.dead.get(rng.index(self.dead.len())).copied()
    }

    pub(crate) fn dead_count(&self) -> usize {
        self.dead.len()
    }

    pub(crate) fn tombstone_count(&self) -> usize {
        self.tombstones.len()
    }

    pub(crate) fn oldest_tombstone(&self) -> Option<(Since, Slot)> {
        self.tombstones.first().copied()
    }

    /// Returns the time of departure and the slot of each dead or left member, oldest first.
    pub(crate) fn tombstones(&self) -> impl DoubleEndedIterator<Item = (Since, Slot)> {
        self.tombstones.iter().copied()
    }

    /// Returns every record with its slot, in slot order. The local node is first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Slot, &Record)> {
        (LOCAL..)
            .zip(self.records.iter())
            .filter_map(|(slot, record)| Some((slot, record.as_ref()?)))
    }

    /// Adds a new member, and returns its slot. The caller must have checked that the table is not
    /// full.
    pub(crate) fn insert(&mut self, entry: Entry) -> Slot {
        let since = entry.since;
        let slot = self.place(entry);
        self.version += 1;
        self.get_mut(slot).changed = self.version;
        self.enlist(slot, since);
        slot
    }

    /// Stores `entry` in a free slot, and indexes it by id. The caller adds it to the lists and to
    /// the digest.
    fn place(&mut self, entry: Entry) -> Slot {
        let record = Record {
            id: entry.id,
            epoch: entry.rank.epoch,
            metadata: entry.metadata,
            changed: self.version,
            incarnation: entry.rank.incarnation,
            details: entry.details,
            addr: None,
            at: NOWHERE,
            rumor: NOWHERE,
            state: entry.rank.state,
            versions: entry.versions,
        };

        let slot = self.free.pop().unwrap_or_else(|| self.records.add_slot());
        let hash = mix(record.id.get());
        self.records[slot] = Some(record);
        self.set_addr(slot, entry.addr);

        // The index stores only slots, so it reads the ids from the records when it grows.
        let Self { index, records, .. } = self;
        index.insert_unique(hash, slot, |&slot| {
            records[slot].as_ref().map_or(0, |record| mix(record.id.get()))
        });
        slot
    }

    /// Applies `change` to the record in `slot`, and raises the table version. Updates the table's
    /// hash, and moves the member between the lists of live and gone members. Every change of an
    /// epoch, incarnation or state must go through this.
    #[inline]
    pub(crate) fn update(&mut self, slot: Slot, now: Instant, change: impl FnOnce(&mut Record)) {
        let before = self.get(slot).state;
        // Take the old record out of the digest. Both paths below put the new one in, if it is
        // live.
        self.toggle_digest(slot);

        self.version += 1;
        let version = self.version;
        let record = self.get_mut(slot);
        change(record);
        record.changed = version;

        // Alive and suspect members share their lists, and the local node is in none.
        let after = record.state;
        if before == after || slot == LOCAL || (before.is_live() && after.is_live()) {
            self.toggle_digest(slot);
            return;
        }
        self.delist(slot, before);
        self.enlist(slot, Since::at(now));
    }

    /// Sets the time at which the member in `slot` died or left to `since`, as a peer has reported
    /// it.
    pub(crate) fn backdate(&mut self, slot: Slot, since: Since) {
        if let Some((was, _)) = self.gone.get_mut(&slot) {
            self.tombstones.remove(&(*was, slot));
            self.tombstones.insert((since, slot));
            *was = since;
        }
    }

    /// Removes the record of the dead or left member in `slot`, and frees the slot. Raises
    /// `forgotten`, the latest epoch of any removed member.
    pub(crate) fn forget(&mut self, slot: Slot) {
        let Some(record) = self.try_get(slot) else { return };
        let id = record.id;
        let epoch = record.epoch;
        let state = record.state;
        debug_assert!(!state.is_live(), "only tombstones are forgotten");
        self.delist(slot, state);
        self.long_addrs.remove(&slot);
        self.round_trips.forget(slot);
        if let Ok(found) = self.index.find_entry(mix(id.get()), |&other| other == slot) {
            found.remove();
        }
        self.records[slot] = None;
        self.version += 1;
        self.free.push(slot);
        self.forgotten = self.forgotten.max(Some(epoch));
    }

    /// Adds `slot` to the lists for its member's current state, and to the table's hash if it is
    /// live. `since` is when a dead or left member went.
    fn enlist(&mut self, slot: Slot, since: Since) {
        let Self { ring, order, records, dead, .. } = self;
        let Some(state) = records[slot].as_ref().map(|record| record.state) else {
            return;
        };

        match state {
            State::Alive | State::Suspect => {
                ring.insert(slot, |slot, at| set_at(records, slot, at));
                order.insert(slot);
            }
            State::Dead => {
                set_at(records, slot, u32::try_from(dead.len()).expect("bounded by MEMBERS_MAX"));
                dead.push(slot);
            }
            State::Left => {}
        }

        if !state.is_live() {
            self.tombstones.insert((since, slot));
            self.gone.insert(slot, (since, None));
        }
        self.toggle_digest(slot);
    }

    /// Removes `slot` from the lists for its previous state, `was`.
    fn delist(&mut self, slot: Slot, was: State) {
        let Self { ring, order, records, dead, .. } = self;
        let Some(at) = records[slot].as_ref().map(|record| record.at) else { return };

        match was {
            State::Alive | State::Suspect => {
                ring.remove(at, |slot, at| set_at(records, slot, at));
                order.remove(slot);
            }
            State::Dead => {
                dead.swap_remove(at as usize);
                // The last dead member has taken this index, and its record must say so.
                if let Some(&moved) = dead.get(at as usize) {
                    set_at(records, moved, at);
                }
            }
            State::Left => {}
        }

        if let Some((since, _)) = self.gone.remove(&slot) {
            self.tombstones.remove(&(since, slot));
        }
        set_at(&mut self.records, slot, NOWHERE);
    }

    /// XORs the hash of the record in `slot` into the table's hash, which peers compare, if the
    /// member is live. The same call adds and removes it.
    #[inline]
    fn toggle_digest(&mut self, slot: Slot) {
        let record = self.get(slot);
        if record.state.is_live() {
            let bucket = bucket_of(record.id);
            let digest = record.digest();
            self.digest[bucket] ^= digest;
        }
    }

    #[cfg(test)]
    pub(crate) fn digest_from_scratch(&self) -> [u64; BUCKETS] {
        let mut digest = [0; BUCKETS];
        for (_, record) in self.iter().filter(|(_, record)| record.state.is_live()) {
            digest[bucket_of(record.id)] ^= record.digest();
        }
        digest
    }
}

fn set_at(records: &mut Records, slot: Slot, at: u32) {
    if let Some(record) = &mut records[slot] {
        record.at = at;
    }
}

/// Returns which of the buckets, in which member tables are compared, holds `id`: the high six bits
/// of its hash. The table's index uses the low bits first.
pub(crate) fn bucket_of(id: NodeId) -> usize {
    const _: () = assert!(BUCKETS == 64, "six bits pick a bucket");
    (mix(id.get()) >> 58) as usize
}

/// An IPv4 address and port in six bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShortAddr {
    pub(crate) ip: Ipv4Addr,
    pub(crate) port: NonZeroU16,
}

impl ShortAddr {
    /// Converts `addr`. Returns `None` for an IPv6 address or port 0.
    pub(crate) fn of(addr: SocketAddr) -> Option<Self> {
        match addr {
            SocketAddr::V4(addr) => {
                Some(Self { ip: *addr.ip(), port: NonZeroU16::new(addr.port())? })
            }
            SocketAddr::V6(_) => None,
        }
    }
}
