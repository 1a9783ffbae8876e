//! Compares the ring walk with a simple model of §4.15.1 that sorts all members.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::*;
use crate::id::{Epoch, Incarnation};
use crate::membership::table::Entry;
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{DATA_CENTER_KEY, Metadata};
use crate::rng::Rng;
use crate::time::Instant;

/// A table of up to 60 members in any state, on some hosts in up to 12 data centres.
fn drawn(rng: &mut Rng) -> Table {
    let members = rng.index(60);
    let centers = 1 + rng.index(12);
    let entry = |rng: &mut Rng, state| {
        let mut metadata = Metadata::new().with("a", "dc").unwrap().with("name", "n").unwrap();
        if let center @ 1.. = rng.index(centers) {
            metadata = metadata.with(DATA_CENTER_KEY, &alloc::format!("é{center}")).unwrap();
        }
        let host = u8::try_from(rng.index(40)).unwrap();
        let ip = if host < 30 { IpAddr::from([10, 0, 0, host]) } else { IpAddr::from([host; 16]) };
        Entry {
            id: NodeId::new(rng.next_u64()),
            rank: Rank { epoch: Epoch::new(1), incarnation: Incarnation::ZERO, state },
            details: Incarnation::ZERO,
            addr: SocketAddr::new(ip, 7_000),
            metadata,
            versions: 0x11,
            since: Since::at(Instant::ZERO),
        }
    };
    let mut table = Table::new(entry(rng, State::Alive));
    for _ in 0..members {
        let state = [State::Alive, State::Alive, State::Suspect, State::Dead][rng.index(4)];
        table.insert(entry(rng, state));
    }
    table
}

fn live(table: &Table) -> impl Iterator<Item = &Record> {
    table.iter().map(|(_, record)| record).filter(|record| record.state.is_live())
}

fn is_in_small_center(table: &Table, of: &Record) -> bool {
    let center = of.metadata.data_center();
    live(table).filter(|record| record.metadata.data_center() == center).count() < LOCAL_MIN
}

/// The other live members in the order in which they follow `of` on a ring.
fn after<'a>(table: &'a Table, of: &Record, ring: usize, is_local: bool) -> Vec<&'a Record> {
    let is_there =
        |it: &&Record| !is_local || it.metadata.data_center() == of.metadata.data_center();
    let mut all: Vec<_> = live(table).filter(|it| it.id != of.id).filter(is_there).collect();
    all.sort_by_key(|record| place(ring, record.id).wrapping_sub(place(ring, of.id)));
    all
}

fn is_alive(record: &&&Record) -> bool {
    record.state == State::Alive
}

fn sorted_neighbours(table: &Table) -> Neighbours {
    let own = table.local();
    let mut found = Neighbours::default();
    let is_local = !is_in_small_center(table, own);
    for (ring, count) in OBSERVERS.into_iter().enumerate() {
        for is_home in [true, false] {
            let before: Vec<_> = after(table, own, ring, is_home).into_iter().rev().collect();
            for (at, record) in before.iter().enumerate().take(NEAR_MAX) {
                let is_observed = is_home != is_in_small_center(table, record);
                if is_observed && before[..at].iter().filter(is_alive).count() < count {
                    push(&mut found.subjects, record.id);
                }
            }
        }
        let next = after(table, own, ring, is_local);
        let observers = next.iter().take(NEAR_MAX).filter(is_alive).take(count);
        observers.for_each(|record| push(&mut found.observers, record.id));
    }
    let mut centers = BTreeMap::new();
    for record in after(table, own, 0, false) {
        centers.entry(record.metadata.data_center()).or_insert(record.id);
    }
    centers.remove(own.metadata.data_center());
    found.abroad = centers.into_values().take(ABROAD_MAX).collect();
    let slots = table.iter().filter(|(_, record)| record.state.is_live());
    found.hosts = slots.map(|(slot, _)| table.addr(slot).ip()).collect::<BTreeSet<_>>().len();
    found
}

/// §4.15.1.
#[test]
#[ignore = "slow"]
fn the_walk_finds_whom_a_sorted_ring_shows() {
    for seed in 0..300 {
        let table = drawn(&mut Rng::new(seed));
        assert_eq!(Neighbours::of(&table), sorted_neighbours(&table), "seed {seed}");
        for (subject, more) in live(&table).zip([0, 1, 0, 1]) {
            let mut expected = Members::new();
            for (ring, count) in OBSERVERS.into_iter().enumerate() {
                let next = after(&table, subject, ring, !is_in_small_center(&table, subject));
                let observers = next.iter().filter(is_alive).take(count + more);
                observers.for_each(|record| push(&mut expected, record.id));
            }
            assert_eq!(observers_of(&table, subject.id, more), expected, "seed {seed}");
        }
    }
}
