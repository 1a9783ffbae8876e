use chinwag::cluster::Epoch;
use chinwag::{NodeId, body};

use super::entry::Change;
use super::wire::{ChangedEntry, Update};
use super::*;
use crate::mesh::protocol::{Effects, Refusal, Sink, Source, TaskWaker};

const RUN: Run = Run { id: NodeId::new(2), epoch: Epoch::new(1) };

fn mirrors(len_max: usize) -> Mirrors {
    let mut mirrors = Mirrors::new(Table::new(Gauges::default()), len_max);
    mirrors.attach(RUN, TaskWaker::default());
    mirrors
}

fn apply(mirrors: &mut Mirrors, update: &Update) -> Result<(), Refusal> {
    apply_encoded(mirrors, body::encode(update).expect("encoded"))
}

fn apply_encoded(mirrors: &mut Mirrors, bytes: Bytes) -> Result<(), Refusal> {
    assert!(bytes.len() <= 64 * 1024, "a chunk has {} bytes", bytes.len());
    mirrors.handle_update(RUN, &body::decode::<Update>(bytes).unwrap(), &mut Effects::default())
}

fn set(own_entries: &mut OwnEntries, key: &str, len: usize) {
    own_entries.set(&key.into(), &vec![1; len].into(), &mut Effects::default()).expect("it fits");
}

#[test]
fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
    crate::mesh::check_layouts::<Entries>("src/registry/service.layouts")
}

#[test]
fn a_cut_of_many_chunks_is_applied_at_once_whatever_changes_meanwhile() {
    let mut own_entries = OwnEntries::new(1 << 20);
    let mut mirrors = mirrors(1 << 20);
    own_entries.attach(RUN, TaskWaker::default());
    (0..1_000).for_each(|key| set(&mut own_entries, &key.to_string(), 0));
    (0..8).for_each(|key| set(&mut own_entries, &format!("big {key}"), 32 * 1024 - 5));
    let mut counts = Vec::new();
    while let Some(update) = own_entries.poll_update(RUN, &mut Effects::default()) {
        own_entries.remove("big 7", &mut Effects::default());
        apply_encoded(&mut mirrors, update).expect("accepted");
        counts.push(mirrors.table.list("").count());
    }
    assert_eq!(counts, [0, 0, 0, 0, 0, 0, 0, 0, 1_008, 1_007]);
}

#[test]
fn keys_that_come_and_go_cost_a_stalled_reader_and_a_stalled_watch_nothing() {
    let mut own_entries = OwnEntries::new(100);
    let mut table = Table::new(Gauges::default());
    let effects = &mut Effects::default();
    own_entries.attach(RUN, TaskWaker::default());
    own_entries.poll_update(RUN, effects).expect("the first cut");
    let watch = table.watch("", TaskWaker::default());
    for key in (0..1_000).map(|key| key.to_string()) {
        set(&mut own_entries, &key, 50);
        own_entries.remove(&key, effects);
        table.put(key.as_str().into(), RUN, Some(Bytes::new()), effects);
        table.put(key.into(), RUN, None, effects);
    }
    let cut = body::decode::<Update>(own_entries.poll_update(RUN, effects).expect("a cut"));
    assert_eq!(cut.expect("decoded").items.len(), 0);
    assert_eq!(table.poll_change(&watch), None);
}

#[test]
fn a_busy_key_starves_no_other_and_a_prefix_may_end_within_a_character() {
    let mut table = Table::new(Gauges::default());
    let effects = &mut Effects::default();
    let all = table.watch("", TaskWaker::default());
    let other = table.watch("x", TaskWaker::default());
    table.put("é".into(), RUN, Some(Bytes::new()), effects);
    let mut keys = Vec::new();
    for value in 0..2 {
        table.put("a".into(), RUN, Some(vec![value].into()), effects);
        let Some(Change::Set(entry)) = table.poll_change(&all) else { panic!("an entry is due") };
        keys.push(entry.key.to_string());
    }
    assert_eq!((keys, table.poll_change(&other)), (vec!["a".into(), "é".into()], None));
}

#[test]
fn a_reader_refuses_more_than_its_limits() {
    let update = |key: &str, len, completes| Update {
        items: vec![ChangedEntry { key: key.into(), value: Some(vec![0; len]) }],
        completes,
    };
    assert!(apply(&mut mirrors(1 << 20), &update("k", 32 * 1024, Some(1))).is_err());
    let mut full = mirrors(100);
    apply(&mut full, &update("a", 99, Some(1))).expect("it fits");
    assert!(apply(&mut full, &update("b", 0, Some(2))).unwrap_err().0.contains("member_len_max"));
    assert_eq!(full.table.list("").count(), 1);
    let mut endless = mirrors(100);
    let accepted = (0..10).take_while(|_| apply(&mut endless, &update("a", 49, None)).is_ok());
    assert_eq!(accepted.count(), 4);
}
