//! [`Topology`]: the other members by data centre, and whose turn it is.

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
/// Immutable but for the cursors that say whose turn it is. They are here and not in the selectors,
/// so all selections of a node rotate together, and [`Topology::next`] carries them on, so a change
/// of membership does not send everybody back to the first member. Cursors are 32-bit counts; where
/// one wraps, once in 2^32 picks, a turn may be skipped.
#[derive(Debug)]
pub struct Topology {
    version: u64,
    local: NodeId,
    /// Whether the local node is one of those that the topology is about.
    has_local: bool,
    /// Sorted by data centre and then by id.
    members: Box<[Entry]>,
    /// Sorted by name. The local one is always there, maybe empty; the others never are.
    zones: Box<[Zone]>,
    local_zone: usize,
    /// The other data centres, the nearest first: indices of `zones`.
    by_distance: Box<[u32]>,
    /// `(id, index into members)`, sorted by id.
    by_id: Box<[(NodeId, usize)]>,
    /// Whose turn it is among the other data centres, and among all of them (for `Quorum`).
    turn_others: AtomicU32,
    turn_all: AtomicU32,
    /// Decides where new cursors begin. Without one they begin at 0.
    seed: Option<u64>,
}

#[derive(Debug)]
struct Entry {
    id: NodeId,
    rtt: Option<Duration>,
    load: Arc<Load>,
}

/// What a topology has to know about a member. Made of a [`Member`], or of an id and the name of a
/// data centre.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The id of the member.
    pub id: NodeId,
    /// Its data centre; empty if it names none.
    pub data_center: &'a str,
    /// The round trip to it, if it is known.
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

/// One data centre: a range of `members`.
#[derive(Debug)]
struct Zone {
    start: u32,
    len: u32,
    cursor: AtomicU32,
    name: Arc<str>,
    /// The median round trip to its members, of those that are known.
    rtt: Option<Duration>,
}

/// Which data centres a selection draws from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    /// All but the local one.
    Others,
    /// All.
    Everywhere,
}

impl Topology {
    /// The topology of a node `local` in the data centre `local_dc` that knows `members`.
    ///
    /// `members` may come in any order. The local node among them is passed over; of an id that
    /// comes twice the first counts. `version` is the caller's; nothing here reads it.
    pub fn new<'a>(
        version: u64,
        local: NodeId,
        local_dc: &str,
        members: impl IntoIterator<Item = impl Into<Candidate<'a>>>,
    ) -> Self {
        Self::build((None, None), version, (local, true), local_dc, members)
    }

    /// The topology that follows `self`: cursors and loads of the data centres and members that
    /// stay are carried on, what has left is forgotten.
    pub fn next<'a>(
        &self,
        version: u64,
        local: NodeId,
        local_dc: &str,
        members: impl IntoIterator<Item = impl Into<Candidate<'a>>>,
    ) -> Self {
        Self::build((Some(self), self.seed), version, (local, self.has_local), local_dc, members)
    }

    /// This topology without the local node, and so are those that follow it: for a guest, which
    /// calls members and is none.
    #[must_use]
    pub fn without_local(self) -> Self {
        Self { has_local: false, ..self }
    }

    /// Moves the cursors to places that follow from `seed`, also in the topologies and parts that
    /// follow this one. Nodes with different seeds then spread their first selections over all
    /// members, instead of all choosing the same one.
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

    /// The part of this topology whose nodes satisfy `is_in`. It is asked about the local node too:
    /// one that is not in has no share in a majority, and owns no key. Loads are those of this
    /// topology; whose turn it is goes on from `before`, the part of an earlier topology.
    #[must_use]
    pub fn part(&self, before: Option<&Self>, mut is_in: impl FnMut(NodeId) -> bool) -> Self {
        let has_local = self.has_local && is_in(self.local);
        let candidates = self.zones.iter().flat_map(|zone| {
            let of_zone = self.members[zone.range()].iter();
            of_zone.map(|member| Candidate {
                id: member.id,
                data_center: &zone.name,
                rtt: member.rtt,
            })
        });
        let members: Vec<_> = candidates.filter(|member| is_in(member.id)).collect();
        let local_dc = self.local_data_center();
        let local = (self.local, has_local);
        let mut part = Self::build((before, self.seed), self.version, local, local_dc, members);
        for member in &mut part.members {
            if let Some(load) = self.load(member.id) {
                member.load = Arc::clone(load);
            }
        }
        part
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
        let mut list: Vec<Candidate<'_>> = others.take(u32::MAX as usize).collect();
        list.sort_by_key(|member| member.id); // stable: of equal ids the first stays first
        list.dedup_by_key(|member| member.id);
        list.sort_by_key(|member| member.data_center); // stable: by id within a data centre

        let mut zones: Vec<Zone> = Vec::new();
        for of_zone in list.chunk_by(|one, next| one.data_center == next.data_center) {
            let start = zones.last().map_or(0, |zone| zone.start + zone.len);
            zones.push(Zone::new(before, seed, of_zone[0].data_center, start, of_zone));
        }
        let local_zone = match zones.binary_search_by(|zone| (*zone.name).cmp(local_dc)) {
            Ok(at) => at,
            Err(at) => {
                // Where an empty range begins does not matter.
                zones.insert(at, Zone::new(before, seed, local_dc, 0, &[]));
                at
            }
        };
        let load = |id| before.and_then(|topology| topology.load(id)).cloned().unwrap_or_default();
        let mut by_id: Vec<_> = list.iter().enumerate().map(|(at, of)| (of.id, at)).collect();
        by_id.sort_unstable();
        let mut by_distance: Vec<u32> = (0..u32_of(zones.len())).collect();
        by_distance.retain(|zone| *zone as usize != local_zone);
        // Stable: by name where nothing is known, after all that is known.
        by_distance.sort_by_key(|zone| zones[*zone as usize].rtt.unwrap_or(Duration::MAX));
        let entry = |of: Candidate<'_>| Entry { id: of.id, rtt: of.rtt, load: load(of.id) };
        let turn = |name, of: fn(&Self) -> &AtomicU32| {
            before.map_or_else(|| first_turn(seed, name), |before| of(before).load(Relaxed)).into()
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
            turn_others: turn(TURN_OTHERS, |topology| &topology.turn_others),
            turn_all: turn(TURN_ALL, |topology| &topology.turn_all),
            seed,
        }
    }

    /// The version it was made with.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The local node, which is never selected.
    pub fn local(&self) -> NodeId {
        self.local
    }

    /// Whether the local node counts towards majorities and owns keys: always, but for a
    /// guest, and in a [`part`](Self::part) that it is not in.
    pub fn has_local(&self) -> bool {
        self.has_local
    }

    /// How many other members there are.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the local node is alone.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The other members, by data centre and then by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.members.iter().map(|member| member.id)
    }

    /// The data centres in the order of their names, each with its members other than the local
    /// node. The local data centre is among them even if it is empty.
    pub fn data_centers(
        &self,
    ) -> impl ExactSizeIterator<Item = (&str, impl ExactSizeIterator<Item = NodeId>)> {
        self.zones
            .iter()
            .map(|zone| (&*zone.name, self.members[zone.range()].iter().map(|member| member.id)))
    }

    /// The local node's data centre.
    pub fn local_data_center(&self) -> &str {
        &self.zones[self.local_zone].name
    }

    /// The data centre of another member, or `None` if there is no such member.
    pub fn data_center(&self, id: NodeId) -> Option<&str> {
        let at = self.index(id)?;
        self.zones.iter().find(|zone| zone.range().contains(&at)).map(|zone| &*zone.name)
    }

    /// The round trip to another member, if probes have measured it.
    pub fn rtt(&self, id: NodeId) -> Option<Duration> {
        self.members[self.index(id)?].rtt
    }

    /// The median round trip to the members of a data centre, of those that are measured.
    pub fn data_center_rtt(&self, name: &str) -> Option<Duration> {
        self.zone_named(name)?.rtt
    }

    fn zone_named(&self, name: &str) -> Option<&Zone> {
        self.zones.get(self.zones.binary_search_by(|zone| (*zone.name).cmp(name)).ok()?)
    }

    /// Where calls to another member are counted, or `None` if there is no such member.
    pub fn load(&self, id: NodeId) -> Option<&Arc<Load>> {
        self.index(id).map(|at| &self.members[at].load)
    }

    fn index(&self, id: NodeId) -> Option<usize> {
        let found = self.by_id.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.by_id[found].1)
    }

    // What selectors are made of. Zones and members go by index.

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

    /// The members of a zone.
    pub(super) fn zone(&self, zone: usize) -> Range<usize> {
        self.zones[zone].range()
    }

    /// The other data centres, the nearest first.
    pub(super) fn by_distance(&self) -> impl Iterator<Item = usize> {
        self.by_distance.iter().map(|zone| *zone as usize)
    }

    /// How many others make a majority of the cluster: half of `others + 1`, rounded down, as the
    /// local node counts.
    pub(super) fn quorum(&self) -> usize {
        self.majority(self.members.len())
    }

    /// How many of `others` make a majority with the local node, or without it where it is not in.
    fn majority(&self, others: usize) -> usize {
        match others {
            0 => 0,
            _ if self.has_local => others.div_ceil(2),
            _ => others / 2 + 1,
        }
    }

    /// How many others make a majority of one data centre. The local node counts in its own.
    pub(super) fn zone_quorum(&self, zone: usize) -> usize {
        let others = self.zones[zone].range().len();
        if zone == self.local_zone { self.majority(others) } else { others / 2 + 1 }
    }

    /// How many members are outside the local data centre.
    #[inline]
    pub(super) fn others_len(&self) -> usize {
        self.members.len() - self.zones[self.local_zone].len as usize
    }

    /// Adds the `count` members of `zone` whose turn it is. `count` is at most its length.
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

    /// Adds one member of each of `count` other data centres, whose turn it is. `count` is at least
    /// 1 and at most their number.
    #[inline]
    pub(super) fn take_one_each(&self, count: usize, out: &mut Picks) {
        let others = u32_of(self.zones.len() - 1);
        let mut at = self.turn_others.fetch_add(u32_of(count), Relaxed) % others;
        for _ in 0..count {
            let zone = at as usize;
            self.take(zone + usize::from(zone >= self.local_zone), 1, out);
            at = if at + 1 == others { 0 } else { at + 1 };
        }
    }

    /// Adds `count` members of `pool`, spread over its data centres as evenly as their sizes allow:
    /// as if each gave one in turn until it has no more. `count` is at most the size of the
    /// pool.
    pub(super) fn take_evenly(&self, pool: Pool, count: usize, out: &mut Picks) {
        if count == 0 {
            return;
        }
        let count = u32_of(count);
        let lens = || self.pool(pool).map(|zone| self.zones[zone].len);
        // The most rounds in which every data centre that still has a member gives one, by halving.
        let given = |rounds: u32| lens().map(|len| u64::from(len.min(rounds))).sum::<u64>();
        let (mut rounds, mut over) = (0, count.saturating_add(1));
        while over - rounds > 1 {
            let middle = rounds + (over - rounds) / 2;
            if given(middle) <= u64::from(count) { rounds = middle } else { over = middle }
        }
        // What is left is less than a round: one more from some of those that have more.
        let left = count - u32::try_from(given(rounds)).unwrap_or(count);
        let eligible = u32_of(lens().filter(|len| *len > rounds).count());
        let turn = if pool == Pool::Others { &self.turn_others } else { &self.turn_all };
        let first =
            if left == 0 || eligible == 0 { 0 } else { turn.fetch_add(left, Relaxed) % eligible };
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

/// Names of the cursors that choose among data centres. They are no UTF-8, unlike a zone's name.
const TURN_OTHERS: &[u8] = b"\xfe";
const TURN_ALL: &[u8] = b"\xff";

/// Returns where the cursor `name` begins. Each cursor has its own draw: with one for all, the
/// choice of a data centre would decide the choice of its member. The result has 24 bits, so a
/// cursor is far from wrapping.
fn first_turn(seed: Option<u64>, name: &[u8]) -> u32 {
    let draw = |seed| name.iter().fold(mix(seed), |hash, byte| mix(hash ^ u64::from(*byte)));
    seed.map_or(0, |seed| (draw(seed) >> 40) as u32)
}

/// Counts of members and data centres fit: `build` takes at most `u32::MAX` members.
#[inline]
fn u32_of(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
