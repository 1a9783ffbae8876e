//! [`Topology`]: the other members by data centre, and the cursors that rotate through them.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use core::time::Duration;

use super::{Load, Picks};
use crate::id::NodeId;
use crate::membership::Member;
use crate::rng::mix;

/// The live members other than the local node, grouped by data centre: an immutable snapshot to
/// select from.
///
/// Only the round-robin cursors change. They are stored here and not in the selectors, so all
/// selections of a node rotate together. [`Topology::next`] carries them over, so a change of
/// membership does not restart the rotation at the first member. When a 32-bit cursor wraps, once
/// in 2^32 picks, a turn may be skipped.
#[derive(Debug)]
pub struct Topology {
    version: u64,
    local: NodeId,
    /// Whether the local node counts towards majorities, and can own keys in rendezvous hashing.
    has_local: bool,
    /// The other members, sorted by data centre and then by id.
    members: Box<[Entry]>,
    /// The data centres, sorted by name. The local one is always present, and only it can be empty.
    zones: Box<[Zone]>,
    local_zone: usize,
    /// The indices in `zones` of the other data centres, shortest round-trip time first.
    by_distance: Box<[u32]>,
    /// An index of the members: `(id, index into members)`, sorted by id.
    by_id: Box<[(NodeId, usize)]>,
    /// The round-robin cursor over the other data centres. `turn_all` is the cursor over all data
    /// centres, for `Quorum`.
    turn_others: AtomicU32,
    turn_all: AtomicU32,
    /// The random seed for the start positions of new round-robin cursors. With `None` they start
    /// at 0.
    seed: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    id: NodeId,
    rtt: Option<Duration>,
    load: Arc<Load>,
}

/// The facts that a topology needs about a member. It is converted from a [`Member`], or from an id
/// and the name of a data centre.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The id of the member.
    pub id: NodeId,
    /// The name of the member's data centre, or empty if it has none.
    pub data_center: &'a str,
    /// The round-trip time to the member, if known.
    pub rtt: Option<Duration>,
}

impl<'a> From<(NodeId, &'a str)> for Candidate<'a> {
    fn from((id, data_center): (NodeId, &'a str)) -> Self {
        Self { id, data_center, rtt: None }
    }
}

impl<'a> From<&'a Member> for Candidate<'a> {
    fn from(member: &'a Member) -> Self {
        Self { id: member.id, data_center: member.data_center(), rtt: member.rtt }
    }
}

/// One data centre: its range in `Topology::members`, and the round-robin cursor over that range.
#[derive(Debug)]
struct Zone {
    start: u32,
    len: u32,
    cursor: AtomicU32,
    name: Arc<str>,
    /// The median of the known round-trip times to the data centre's members.
    rtt: Option<Duration>,
}

/// The data centres that a selection draws from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// All data centres except the local one.
    Others,
    /// All data centres.
    Everywhere,
}

impl Topology {
    /// Builds the topology of node `local`, in the data centre `local_dc`, from `members`.
    ///
    /// `members` may come in any order. The local node is skipped, and only the first of duplicate
    /// ids counts. `version` is only stored for the caller.
    pub fn new<'a>(
        version: u64,
        local: NodeId,
        local_dc: &str,
        members: impl IntoIterator<Item = impl Into<Candidate<'a>>>,
    ) -> Self {
        Self::build((None, None), version, (local, true), local_dc, members)
    }

    /// Builds the successor of this topology for a new member list. The cursors and loads of
    /// remaining data centres and members carry over.
    pub fn next<'a>(
        &self,
        version: u64,
        local: NodeId,
        local_dc: &str,
        members: impl IntoIterator<Item = impl Into<Candidate<'a>>>,
    ) -> Self {
        Self::build((Some(self), self.seed), version, (local, self.has_local), local_dc, members)
    }

    /// Excludes the local node from majorities and key ownership, here and in all successors. This
    /// is for a guest, which calls members without being one.
    #[must_use]
    pub fn without_local(self) -> Self {
        Self { has_local: false, ..self }
    }

    /// Derives the cursors' start positions from `seed`, here and in all successors and parts.
    /// Nodes with different seeds then spread their first selections over all members, instead of
    /// all choosing the same one.
    #[must_use]
    pub fn seeded(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self.turn_others = first_turn(self.seed, TURN_OTHERS).into();
        self.turn_all = first_turn(self.seed, TURN_ALL).into();
        for zone in &mut self.zones {
            zone.cursor = first_turn(self.seed, zone.name.as_bytes()).into();
        }
        self
    }

    /// Returns the topology of only the nodes for which `is_in` is true. If it is false for the
    /// local node, that node does not count towards majorities and owns no key.
    ///
    /// Loads are shared with this topology. Cursors continue from `before`, the same part of an
    /// earlier topology.
    #[must_use]
    pub fn part(&self, before: Option<&Self>, mut is_in: impl FnMut(NodeId) -> bool) -> Self {
        let has_local = self.has_local && is_in(self.local);
        let members = self.candidates().filter(|member| is_in(member.id));
        self.derive(before, has_local, members.collect())
    }

    /// Returns a topology in which the local node is selected like any member, if it
    /// [counts](Self::has_local) in this one. Loads and cursors are those of a
    /// [`part`](Self::part).
    #[must_use]
    pub(crate) fn including_local(&self, before: Option<&Self>) -> Self {
        let local = self.has_local.then(|| (self.local, self.local_data_center()).into());
        self.derive(before, false, sorted(self.candidates().chain(local).collect()))
    }

    fn candidates(&self) -> impl Iterator<Item = Candidate<'_>> {
        self.zones.iter().flat_map(|zone| {
            let of_zone = self.members[zone.range()].iter();
            of_zone.map(|member| Candidate {
                id: member.id,
                data_center: &zone.name,
                rtt: member.rtt,
            })
        })
    }

    /// Builds a topology of the [`sorted`] `list` that shares the loads of this one.
    fn derive(&self, before: Option<&Self>, has_local: bool, list: Vec<Candidate<'_>>) -> Self {
        let local_dc = self.local_data_center();
        let local = (self.local, has_local);
        Self::of_list((before, self.seed), self.version, local, local_dc, list, Some(self))
    }

    fn build<'a>(
        (before, seed): (Option<&Self>, Option<u64>),
        version: u64,
        (local, has_local): (NodeId, bool),
        local_dc: &str,
        members: impl IntoIterator<Item = impl Into<Candidate<'a>>>,
    ) -> Self {
        // A guest may have the id of a member.
        let is_other = |member: &Candidate<'_>| !has_local || member.id != local;
        let others = members.into_iter().map(Into::into).filter(is_other);
        let list = sorted(others.take(u32::MAX as usize).collect());
        Self::of_list((before, seed), version, (local, has_local), local_dc, list, before)
    }

    /// Builds a topology of the [`sorted`] `list`. Its members keep the loads that they have in
    /// `loads`. It has no type parameters, so that its sorts are compiled once.
    fn of_list(
        (before, seed): (Option<&Self>, Option<u64>),
        version: u64,
        (local, has_local): (NodeId, bool),
        local_dc: &str,
        list: Vec<Candidate<'_>>,
        loads: Option<&Self>,
    ) -> Self {
        // The list is sorted by data centre, so each one is a contiguous range of it.
        let mut zones: Vec<Zone> = Vec::new();
        for of_zone in list.chunk_by(|one, next| one.data_center == next.data_center) {
            let start = zones.last().map_or(0, |zone| zone.start + zone.len);
            zones.push(Zone::new(before, seed, of_zone[0].data_center, start, of_zone));
        }

        // The local data centre has a zone even if it has no other member.
        let local_zone = match zones.binary_search_by(|zone| (*zone.name).cmp(local_dc)) {
            Ok(at) => at,
            Err(at) => {
                // The range is empty, so its start does not matter.
                zones.insert(at, Zone::new(before, seed, local_dc, 0, &[]));
                at
            }
        };

        let mut by_id: Vec<_> =
            list.iter().enumerate().map(|(at, member)| (member.id, at)).collect();
        by_id.sort_unstable();

        let mut by_distance: Vec<u32> = (0..u32_of(zones.len())).collect();
        by_distance.retain(|zone| *zone as usize != local_zone);
        // The sort is stable, so data centres without a round-trip time come last, by name.
        by_distance.sort_by_key(|zone| zones[*zone as usize].rtt.unwrap_or(Duration::MAX));

        // Loads and cursors carry over, so that open calls still count and the rotation goes on.
        let load = |id| loads.and_then(|topology| topology.load(id)).cloned().unwrap_or_default();
        let entry =
            |member: Candidate<'_>| Entry { id: member.id, rtt: member.rtt, load: load(member.id) };
        let (turn_others, turn_all) = match before {
            Some(before) => (before.turn_others.load(Relaxed), before.turn_all.load(Relaxed)),
            None => (first_turn(seed, TURN_OTHERS), first_turn(seed, TURN_ALL)),
        };

        Self {
            version,
            local,
            has_local,
            members: list.into_iter().map(entry).collect(),
            zones: zones.into_boxed_slice(),
            local_zone,
            by_distance: by_distance.into_boxed_slice(),
            by_id: by_id.into_boxed_slice(),
            turn_others: turn_others.into(),
            turn_all: turn_all.into(),
            seed,
        }
    }

    /// Returns the version that the topology was built with.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the id of the local node, which is never selected.
    pub fn local(&self) -> NodeId {
        self.local
    }

    /// Returns whether the local node counts towards majorities and owns keys. That is false only
    /// for a guest, and in a [`part`](Self::part) that excludes the node.
    pub fn has_local(&self) -> bool {
        self.has_local
    }

    /// Returns the number of members other than the local node.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns whether there are no members other than the local node.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the ids of the other members, ordered by data centre and then by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.members.iter().map(|member| member.id)
    }

    /// Returns the data centres, ordered by name, each with its members other than the local node.
    /// The local data centre is included even if it is empty.
    pub fn data_centers(
        &self,
    ) -> impl ExactSizeIterator<Item = (&str, impl ExactSizeIterator<Item = NodeId>)> {
        self.zones
            .iter()
            .map(|zone| (&*zone.name, self.members[zone.range()].iter().map(|member| member.id)))
    }

    /// Returns the name of the local node's data centre.
    pub fn local_data_center(&self) -> &str {
        &self.zones[self.local_zone].name
    }

    /// Returns the data centre of another member, or `None` if there is no such member.
    pub fn data_center(&self, id: NodeId) -> Option<&str> {
        let at = self.index(id)?;
        self.zones.iter().find(|zone| zone.range().contains(&at)).map(|zone| &*zone.name)
    }

    /// Returns the round-trip time to another member, if probes have measured it.
    pub fn rtt(&self, id: NodeId) -> Option<Duration> {
        self.members[self.index(id)?].rtt
    }

    /// Returns the median of the measured round-trip times to the members of data centre `name`.
    pub fn data_center_rtt(&self, name: &str) -> Option<Duration> {
        self.zone_named(name)?.rtt
    }

    fn zone_named(&self, name: &str) -> Option<&Zone> {
        self.zones.get(self.zones.binary_search_by(|zone| (*zone.name).cmp(name)).ok()?)
    }

    /// Returns the counter of outstanding calls to member `id`, or `None` if there is no such
    /// member.
    pub fn load(&self, id: NodeId) -> Option<&Arc<Load>> {
        self.index(id).map(|at| &self.members[at].load)
    }

    /// Returns the members other than `id`, in cyclic order from `id` on.
    #[inline]
    pub(crate) fn after(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        self.around(self.index(id).map(|at| (at, 0..self.len())))
    }

    /// Returns the members of [`Topology::after`] that are in the data centre of `id`.
    #[inline]
    pub(crate) fn after_in_data_center(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let zone = |at| self.zones.iter().map(Zone::range).find(|zone| zone.contains(&at));
        self.around(self.index(id).and_then(|at| Some((at, zone(at)?))))
    }

    /// Returns the other members of a range of indices, in cyclic order from one index on.
    #[inline]
    fn around(&self, place: Option<(usize, Range<usize>)>) -> impl Iterator<Item = NodeId> {
        let (later, earlier) = match place {
            Some((at, range)) => (at + 1..range.end, range.start..at),
            None => (0..0, 0..0),
        };
        self.members[later].iter().chain(&self.members[earlier]).map(|member| member.id)
    }

    fn index(&self, id: NodeId) -> Option<usize> {
        let found = self.by_id.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.by_id[found].1)
    }

    // Building blocks for selectors. Zones (data centres) and members are identified by index.

    pub(super) fn seed(&self) -> u64 {
        self.seed.unwrap_or(0)
    }

    pub(super) fn id_at(&self, member: usize) -> NodeId {
        self.members[member].id
    }

    pub(super) fn load_at(&self, member: usize) -> u32 {
        self.members[member].load.outstanding()
    }

    pub(super) fn zones(&self) -> Range<usize> {
        0..self.zones.len()
    }

    pub(super) fn local_zone(&self) -> usize {
        self.local_zone
    }

    /// Returns the range of member indices of the data centre `zone`.
    pub(super) fn zone(&self, zone: usize) -> Range<usize> {
        self.zones[zone].range()
    }

    /// Returns the indices of the other data centres, shortest round-trip time first.
    pub(super) fn by_distance(&self) -> impl Iterator<Item = usize> {
        self.by_distance.iter().map(|zone| *zone as usize)
    }

    /// Returns the number of other members needed for a majority of the cluster. The local node
    /// counts towards the majority if `has_local` is set.
    pub(super) fn quorum(&self) -> usize {
        self.majority(self.members.len())
    }

    /// Returns how many of `others` members are needed for a majority. The local node counts as one
    /// more member and one vote if `has_local` is set.
    fn majority(&self, others: usize) -> usize {
        match others {
            0 => 0,
            _ if self.has_local => others.div_ceil(2),
            _ => others / 2 + 1,
        }
    }

    /// Returns the number of other members needed for a majority of the data centre `zone`. The
    /// local node counts towards the majority of its own data centre.
    pub(super) fn zone_quorum(&self, zone: usize) -> usize {
        let others = self.zones[zone].range().len();
        if zone == self.local_zone { self.majority(others) } else { others / 2 + 1 }
    }

    /// Returns the number of members outside the local data centre.
    #[inline]
    pub(super) fn others_len(&self) -> usize {
        self.members.len() - self.zones[self.local_zone].len as usize
    }

    /// Appends the next `count` members of the data centre `zone` to `out`, in round-robin order.
    /// `count` must not exceed the size of the data centre.
    #[inline]
    pub(super) fn take(&self, zone: usize, count: usize, out: &mut Picks) {
        let zone = &self.zones[zone];
        if count == 0 || zone.len == 0 {
            return;
        }
        let first = zone.cursor.fetch_add(u32_of(count), Relaxed) % zone.len;
        let members = &self.members[zone.range()];
        if count == 1 {
            out.push(members[first as usize].id);
            return;
        }
        let (before, from) = members.split_at(first as usize);
        out.extend(from.iter().chain(before).take(count).map(|member| member.id));
    }

    /// Appends the next `count` of all members to `out`, in round-robin order. `count` must be
    /// between 1 and the number of members.
    #[inline]
    pub(super) fn take_in_turn(&self, count: usize, out: &mut Picks) {
        // Only the local data centre, and so its cursor, outlasts every change of the members.
        let first = self.zones[self.local_zone].cursor.fetch_add(u32_of(count), Relaxed);
        let (before, from) = self.members.split_at((first % u32_of(self.len())) as usize);
        if count == 1 {
            out.push(from[0].id);
            return;
        }
        out.extend(from.iter().chain(before).take(count).map(|member| member.id));
    }

    /// Appends one member from each of the next `count` other data centres to `out`, in round-robin
    /// order. `count` must be between 1 and the number of other data centres.
    #[inline]
    pub(super) fn take_one_each(&self, count: usize, out: &mut Picks) {
        let others = u32_of(self.zones.len() - 1);
        let mut at = self.turn_others.fetch_add(u32_of(count), Relaxed) % others;
        for _ in 0..count {
            // `at` counts only the other data centres, so step over the local one.
            let zone = at as usize;
            self.take(zone + usize::from(zone >= self.local_zone), 1, out);
            at = if at + 1 == others { 0 } else { at + 1 };
        }
    }

    /// Appends `count` members of `pool` to `out`, spread over its data centres as evenly as their
    /// sizes allow. `count` must not exceed the number of members in the pool.
    pub(super) fn take_evenly(&self, pool: Pool, count: usize, out: &mut Picks) {
        if count == 0 {
            return;
        }
        let count = u32_of(count);
        let lens = || self.pool(pool).map(|zone| self.zones[zone].len);

        // In one round, every data centre with members left gives one. Find the number of full
        // rounds that fit in `count` by binary search.
        let given = |rounds: u32| lens().map(|len| u64::from(len.min(rounds))).sum::<u64>();
        let mut rounds = 0;
        let mut too_many = count.saturating_add(1);
        while too_many - rounds > 1 {
            let middle = rounds + (too_many - rounds) / 2;
            if given(middle) <= u64::from(count) { rounds = middle } else { too_many = middle }
        }

        // Less than a round remains. Take it in rotation from data centres with members left.
        let left = count - u32::try_from(given(rounds)).unwrap_or(count);
        let eligible = u32_of(lens().filter(|len| *len > rounds).count());
        let turn = if pool == Pool::Others { &self.turn_others } else { &self.turn_all };
        let first =
            if left == 0 || eligible == 0 { 0 } else { turn.fetch_add(left, Relaxed) % eligible };

        // `place` numbers the data centres that have members left. Going round from `first`, `left`
        // of them give one more.
        let mut place = 0;
        for zone in self.pool(pool) {
            let len = self.zones[zone].len;
            let mut share = len.min(rounds);
            if len > rounds {
                let after_first =
                    if place >= first { place - first } else { place + eligible - first };
                share += u32::from(after_first < left);
                place += 1;
            }
            self.take(zone, share as usize, out);
        }
    }

    fn pool(&self, pool: Pool) -> impl Iterator<Item = usize> {
        self.zones().filter(move |zone| pool == Pool::Everywhere || *zone != self.local_zone)
    }
}

impl Zone {
    fn new(
        before: Option<&Topology>,
        seed: Option<u64>,
        name: &str,
        start: u32,
        members: &[Candidate<'_>],
    ) -> Self {
        let mut rtts: Vec<Duration> = members.iter().filter_map(|member| member.rtt).collect();
        rtts.sort_unstable();

        // A data centre that was there before continues its rotation.
        let old = before.and_then(|topology| topology.zone_named(name));
        let cursor =
            old.map_or_else(|| first_turn(seed, name.as_bytes()), |old| old.cursor.load(Relaxed));
        Self {
            start,
            len: u32_of(members.len()),
            rtt: rtts.get(rtts.len() / 2).copied(),
            cursor: cursor.into(),
            name: old.map_or_else(|| Arc::from(name), |zone| Arc::clone(&zone.name)),
        }
    }

    #[inline]
    fn range(&self) -> Range<usize> {
        self.start as usize..self.start as usize + self.len as usize
    }
}

/// Returns `list` by data centre and then by id, with only the first of duplicate ids.
fn sorted(mut list: Vec<Candidate<'_>>) -> Vec<Candidate<'_>> {
    list.sort_by_key(|member| member.id); // stable: of equal ids the first stays first
    list.dedup_by_key(|member| member.id);
    list.sort_by_key(|member| member.data_center); // stable: by id within a data centre
    list
}

/// The names that are hashed into the start positions of the two round-robin cursors over data
/// centres. They are invalid UTF-8, so they cannot equal the name of a data centre.
const TURN_OTHERS: &[u8] = b"\xfe";
const TURN_ALL: &[u8] = b"\xff";

/// Returns the start position of the round-robin cursor `name`, or 0 without a seed. Each cursor
/// gets its own random value, or the choice of a data centre would determine the choice of its
/// member. The result has 24 bits, so the cursor is far from wrapping.
fn first_turn(seed: Option<u64>, name: &[u8]) -> u32 {
    let draw = |seed| name.iter().fold(mix(seed), |hash, byte| mix(hash ^ u64::from(*byte)));
    seed.map_or(0, |seed| (draw(seed) >> 40) as u32)
}

/// Converts a count of members or data centres to `u32`. It always fits, because `build` takes at
/// most `u32::MAX` members.
#[inline]
fn u32_of(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
