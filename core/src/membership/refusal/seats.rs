//! Who observes whom (`docs/protocol.md` §4.15.1).
//!
//! ```text
//!   ring 0:  ... a ──> b ──> c ──> d ...      b is observed by c and d
//!   ring 1:  ... d ──> b ──> a ──> c ...      b is observed by a
//!   ring 2:  ... c ──> b ──> e ──> a ...      b is observed by e
//! ```
//!
//! A member stands at another place on each of three rings, so its observers have nothing to do
//! with each other. Two of them are on one ring and so never the same: with one on each of four,
//! one member in eight of a cluster of three had a single observer, and nobody to confirm what it
//! saw. Every node finds the same ones in the same view, with no message. A walk over
//! the table finds them; it is made when the view has changed, and at most every
//! [`SEATS_INTERVAL`](super::SEATS_INTERVAL).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::IpAddr;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::State;
use crate::membership::state::table::{LOCAL, Record, Table};
use crate::rng::mix;

/// Rings.
const RINGS: usize = 3;
/// The observers of a member on each ring.
const SEATS: [usize; RINGS] = [2, 1, 1];
/// A data centre with fewer live members is observed by everybody.
const LOCAL_MIN: usize = 3;
/// Members next to the node on a ring that are looked at: those that it observes, and further ones,
/// since the seats of those that are suspect pass on.
const NEAR_MAX: usize = 4;
/// Other data centres that a node notifies of a death.
const ABROAD_MAX: usize = 8;

/// Some members.
pub(crate) type Members = SmallVec<[NodeId; 8]>;

/// The neighbours of the local node on all rings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seats {
    /// Whom it observes, in the order of the rings, each once.
    pub(crate) subjects: Members,
    /// Who observes it.
    pub(crate) observers: Members,
    /// One member of each other data centre.
    pub(crate) abroad: Members,
    /// Hosts on which members live, by IP address.
    pub(crate) hosts: usize,
}

/// Where a member stands on a ring.
fn place(ring: usize, id: NodeId) -> u64 {
    mix(id.get() ^ mix(ring as u64 + 1))
}

/// An address as a number. A set of them would take half the time of the whole walk.
fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// The nearest members in one direction, the nearest first.
type Near = [SmallVec<[(u64, NodeId, bool); NEAR_MAX]>; RINGS];

fn add(near: &mut Near, ring: usize, distance: u64, record: &Record) {
    let near = &mut near[ring];
    let at = near.iter().position(|&(other, ..)| distance < other).unwrap_or(near.len());
    if at < NEAR_MAX {
        near.truncate(NEAR_MAX - 1);
        near.insert(at.min(near.len()), (distance, record.id, record.state == State::Alive));
    }
}

fn push(to: &mut Members, id: NodeId) {
    if !to.contains(&id) {
        to.push(id);
    }
}

impl Seats {
    /// Finds the neighbours of the local node in `table`.
    pub(crate) fn of(table: &Table) -> Self {
        let home = table.local().metadata.data_center();
        let own: [u64; RINGS] = core::array::from_fn(|ring| place(ring, table.local().id));
        let mut counts: BTreeMap<&str, usize> = BTreeMap::from([(home, 1)]);
        let mut hosts: Vec<u128> = Vec::with_capacity(table.live_count() + 1);
        hosts.push(bits(table.addr(LOCAL).ip()));
        let mut abroad: BTreeMap<&str, (u64, NodeId)> = BTreeMap::new();
        let (mut before_at_home, mut before, mut after_at_home, mut after) =
            (Near::default(), Near::default(), Near::default(), Near::default());
        for (slot, record) in table.iter().skip(1).filter(|(_, record)| record.state.is_live()) {
            let center = record.metadata.data_center();
            *counts.entry(center).or_default() += 1;
            hosts.push(bits(table.addr(slot).ip()));
            for (ring, &own) in own.iter().enumerate() {
                let there = place(ring, record.id);
                let (back, ahead) = (own.wrapping_sub(there), there.wrapping_sub(own));
                add(&mut before, ring, back, record);
                add(&mut after, ring, ahead, record);
                if center == home {
                    add(&mut before_at_home, ring, back, record);
                    add(&mut after_at_home, ring, ahead, record);
                } else if ring == 0 {
                    let nearest = abroad.entry(center).or_insert((ahead, record.id));
                    *nearest = (*nearest).min((ahead, record.id));
                }
            }
        }
        hosts.sort_unstable();
        hosts.dedup();
        let is_small = |center: &str| counts.get(center).is_none_or(|&count| count < LOCAL_MIN);
        let mut seats = Self { hosts: hosts.len(), ..Self::default() };
        let of_id = |id| table.find(id).map(|slot| table.get(slot).metadata.data_center());
        for ring in 0..RINGS {
            // At home, if the data centre is large enough; and everywhere, those whose is not.
            let at_home = before_at_home[ring].iter().filter(|_| !is_small(home));
            observed(at_home, SEATS[ring], |_| true, &mut seats.subjects);
            let is_observed = |id| of_id(id).is_some_and(is_small);
            observed(before[ring].iter(), SEATS[ring], is_observed, &mut seats.subjects);
            let after = if is_small(home) { &after[ring] } else { &after_at_home[ring] };
            let alive = after.iter().filter(|(.., is_alive)| *is_alive);
            alive.take(SEATS[ring]).for_each(|&(_, id, _)| push(&mut seats.observers, id));
        }
        seats.abroad = abroad.values().take(ABROAD_MAX).map(|&(_, id)| id).collect();
        seats
    }
}

/// Adds whom the node observes of those before it on a ring: all that have fewer than `seats`
/// others between them and the node. Suspects do not count as such: their seats pass on.
fn observed<'a>(
    before: impl Iterator<Item = &'a (u64, NodeId, bool)>,
    seats: usize,
    is_observed: impl Fn(NodeId) -> bool,
    subjects: &mut Members,
) {
    let mut between = 0;
    for &(_, id, is_alive) in before {
        if between == seats {
            return;
        }
        if is_observed(id) {
            push(subjects, id);
        }
        between += usize::from(is_alive);
    }
}

/// The observers of `subject`, the local node among them; and on each ring so many `more` members.
/// With one more, those are among them who observed it a moment ago, before somebody came or went.
pub(crate) fn observers_of(table: &Table, subject: NodeId, more: usize) -> Members {
    let Some(center) = table.find(subject).map(|slot| table.get(slot).metadata.data_center())
    else {
        return Members::new();
    };
    let live = || table.iter().filter(|(_, record)| record.state.is_live());
    let is_there = |record: &Record| record.metadata.data_center() == center;
    let is_small = live().filter(|(_, record)| is_there(record)).count() < LOCAL_MIN;
    let mut near = Near::default();
    for (_, record) in live().filter(|(_, record)| is_small || is_there(record)) {
        if record.state == State::Alive && record.id != subject {
            for ring in 0..RINGS {
                let distance = place(ring, record.id).wrapping_sub(place(ring, subject));
                add(&mut near, ring, distance, record);
            }
        }
    }
    let mut observers = Members::new();
    for (ring, seats) in near.iter().zip(SEATS) {
        ring.iter().take(seats + more).for_each(|&(_, id, _)| push(&mut observers, id));
    }
    observers
}
