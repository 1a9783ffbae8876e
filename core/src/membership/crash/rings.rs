//! Chooses each member's *observers*: the members that watch its connection to detect a crash
//! (`docs/protocol.md` §4.15.1).
//!
//! ```text
//!   ring 0:  ... a ──> b ──> c ──> d ...      b is observed by c and d
//!   ring 1:  ... d ──> b ──> a ──> c ...      b is observed by a
//!   ring 2:  ... c ──> b ──> e ──> a ...      b is observed by e
//! ```
//!
//! A member has a different position on each of three rings, so its observers are independent. Two
//! observers come from the same ring, and are therefore always distinct. With one observer on each
//! of four rings, one member in eight in clusters of three would have a single observer, whose
//! evidence no other member could confirm.
//!
//! Nodes with the same view compute the same observers, without messages. That takes a scan of the
//! table, which runs after a change of the view, and at most every
//! [`WALK_INTERVAL`](super::refusals::WALK_INTERVAL).

use alloc::collections::BTreeMap;
use core::net::IpAddr;

use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::State;
use crate::membership::table::{LOCAL, Record, Table};
use crate::rng::mix;

/// The number of hash rings on which each member's successors are chosen to watch it for a crash.
const RINGS: usize = 3;
/// The number of successors that watch a member for a crash, on each hash ring.
const OBSERVERS: [usize; RINGS] = [2, 1, 1];
/// The number of live members that a data centre needs for them to watch each other for crashes.
/// Members of a smaller one are watched from the whole cluster.
const LOCAL_MIN: usize = 3;
/// The number of nearest members tracked per hash ring and direction. It exceeds the number that
/// watch a member for a crash, because suspects do not watch and are skipped.
const NEAR_MAX: usize = 4;
/// The maximum number of other data centres that a node notifies of a death.
const ABROAD_MAX: usize = 8;

/// A short list of member ids.
pub(crate) type Members = SmallVec<NodeId, 8>;

/// The local node's neighbours on the hash rings that decide which members watch which for a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Neighbours {
    /// The members that the local node watches for a crash, in ring order and without duplicates.
    pub(crate) subjects: Members,
    /// The members that watch the local node for a crash.
    pub(crate) observers: Members,
    /// One member of each other data centre, to notify of a death; at most `ABROAD_MAX`.
    pub(crate) abroad: Members,
    /// The number of distinct IP addresses among the live members and the local node. It scales the
    /// rate limit on believing reported crashes.
    pub(crate) hosts: usize,
}

/// Returns the position of the member `id` on hash ring number `ring`, as a hash of both.
fn place(ring: usize, id: NodeId) -> u64 {
    mix(id.get() ^ mix(ring as u64 + 1))
}

/// The `NEAR_MAX` members nearest to a node, in one direction on one hash ring.
#[derive(Clone)]
struct Near {
    /// Each member's distance on the hash ring, id, and whether it is alive (not suspect), nearest
    /// first.
    members: SmallVec<(u64, NodeId, bool), NEAR_MAX>,
    /// The ring distance of the farthest member kept, once the list is full. This one comparison
    /// rejects most candidates.
    distance_max: u64,
}

impl Default for Near {
    fn default() -> Self {
        Self { members: SmallVec::new(), distance_max: u64::MAX }
    }
}

impl Near {
    #[inline]
    fn add(&mut self, distance: u64, record: &Record) {
        if distance <= self.distance_max {
            self.insert((distance, record.id, record.state == State::Alive));
        }
    }

    #[cold]
    fn insert(&mut self, member: (u64, NodeId, bool)) {
        let (distance, ..) = member;
        let at = self.members.partition_point(|&(other, ..)| other < distance);
        if at < NEAR_MAX {
            self.members.truncate(NEAR_MAX - 1);
            self.members.insert(at, member);
            let farthest = self.members.get(NEAR_MAX - 1);
            self.distance_max = farthest.map_or(u64::MAX, |&(distance, ..)| distance);
        }
    }

    /// Returns the union of `self` and `other`, cut to the `NEAR_MAX` nearest members.
    fn and(&self, other: &Self) -> Self {
        let mut both = self.clone();
        other.members.iter().for_each(|&member| both.insert(member));
        both
    }

    /// Adds to `subjects` the members that the local node watches for a crash, given that `self`
    /// lists its predecessors on a hash ring. These pass the filter `is_observed`, and have fewer
    /// than `count` alive members between them and the node.
    fn observed(&self, count: usize, is_observed: impl Fn(NodeId) -> bool, subjects: &mut Members) {
        let mut between = 0;
        for &(_, id, is_alive) in &self.members {
            if between < count && is_observed(id) {
                push(subjects, id);
            }
            between += usize::from(is_alive);
        }
    }

    /// Adds the nearest `count` alive members to `observers`, a member's crash watchers, without
    /// duplicates.
    fn observers(&self, count: usize, observers: &mut Members) {
        let alive = self.members.iter().filter(|(.., is_alive)| *is_alive);
        alive.take(count).for_each(|&(_, id, _)| push(observers, id));
    }
}

fn push(to: &mut Members, id: NodeId) {
    if !to.contains(&id) {
        to.push(id);
    }
}

/// Returns the number of distinct IP addresses among the live members and the local node.
fn count_hosts(table: &Table) -> usize {
    let bits = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    #[expect(clippy::cast_possible_truncation, reason = "both halves go into the hash")]
    let hash = |host: &u128| mix(*host as u64 ^ ((host >> 64) as u64).rotate_left(32));
    let mut hosts = HashTable::with_capacity(table.live_count() + 1);
    for (slot, _) in table.iter().filter(|&(slot, record)| slot == LOCAL || record.state.is_live())
    {
        let host = bits(table.addr(slot).ip());
        hosts.entry(hash(&host), |&known| known == host, hash).or_insert(host);
    }
    hosts.len()
}

/// A summary of the live members of another data centre.
struct Center {
    members: usize,
    /// The distance and id of the first of them after the local node on ring 0. That member is
    /// notified of deaths (§4.15.5).
    nearest: (u64, NodeId),
}

impl Neighbours {
    /// Computes from `table` which members the local node watches for a crash, and which watch it.
    pub(crate) fn of(table: &Table) -> Self {
        let home = table.local().metadata.data_center_bytes();
        let own: [u64; RINGS] = core::array::from_fn(|ring| place(ring, table.local().id));

        // One scan of the table finds the nearest members, separately for the local data centre
        // (`at_home`) and for all others (`abroad`).
        let mut centers: BTreeMap<&[u8], Center> = BTreeMap::new();
        let mut home_count = 1;
        // Per ring: the nearest members before the node, and after it.
        let [mut at_home, mut abroad]: [[[Near; 2]; RINGS]; 2] = Default::default();
        for (_, record) in table.iter().skip(1).filter(|(_, record)| record.state.is_live()) {
            let ahead: [u64; RINGS] =
                core::array::from_fn(|ring| place(ring, record.id).wrapping_sub(own[ring]));
            let name = record.metadata.data_center_bytes();

            // Names are short, and a call of `memcmp` would cost more than the rest of this loop.
            let rings = if name.iter().eq(home) {
                home_count += 1;
                &mut at_home
            } else {
                let candidate = (ahead[0], record.id);
                let center =
                    centers.entry(name).or_insert(Center { members: 0, nearest: candidate });
                center.members += 1;
                center.nearest = candidate.min(center.nearest);
                &mut abroad
            };
            for ([before, after], ahead) in rings.iter_mut().zip(ahead) {
                before.add(ahead.wrapping_neg(), record);
                after.add(ahead, record);
            }
        }

        let is_in_small_center = |id| {
            let name = table.find(id).map(|slot| table.get(slot).metadata.data_center_bytes());
            let other_center = name.and_then(|name| centers.get(name));
            other_center.map_or(home_count, |center| center.members) < LOCAL_MIN
        };
        let mut found = Self { hosts: count_hosts(table), ..Self::default() };
        for (ring, count) in OBSERVERS.into_iter().enumerate() {
            let [before, after] = &at_home[ring];
            let [before_abroad, after_abroad] = &abroad[ring];
            // A large enough data centre observes itself. Members of a small one are observed from
            // the whole cluster.
            if home_count >= LOCAL_MIN {
                before.observed(count, |_| true, &mut found.subjects);
                after.observers(count, &mut found.observers);
            } else {
                after.and(after_abroad).observers(count, &mut found.observers);
            }
            before.and(before_abroad).observed(count, is_in_small_center, &mut found.subjects);
        }

        let nearest = centers.values().take(ABROAD_MAX).map(|center| center.nearest);
        found.abroad = nearest.map(|(_, id)| id).collect();
        found
    }
}

/// Returns the members that watch `subject` for a crash, which may include the local node, plus the
/// next `more` members on each hash ring. `more = 1` also covers the watchers from just before a
/// member joined or left.
pub(crate) fn observers_of(table: &Table, subject: NodeId, more: usize) -> Members {
    let mut observers = Members::new();
    let Some(slot) = table.find(subject) else { return observers };

    // §4.15.1: the observers come from the subject's data centre, unless that is too small.
    let center = table.get(slot).metadata.data_center_bytes();
    let live = || table.iter().map(|(_, record)| record).filter(|record| record.state.is_live());
    let is_in_center = |record: &&Record| record.metadata.data_center_bytes() == center;
    let is_small = live().filter(is_in_center).take(LOCAL_MIN).count() < LOCAL_MIN;

    // Suspects count towards the size of a data centre, but do not observe.
    let mut rings: [Near; RINGS] = Default::default();
    for record in live().filter(|record| is_small || is_in_center(record)) {
        if record.state == State::Alive && record.id != subject {
            for (ring, near) in rings.iter_mut().enumerate() {
                near.add(place(ring, record.id).wrapping_sub(place(ring, subject)), record);
            }
        }
    }

    for (near, count) in rings.iter().zip(OBSERVERS) {
        near.observers(count + more, &mut observers);
    }
    observers
}

#[cfg(test)]
mod tests;
