use super::*;

fn stamp(raw: u64) -> Timestamp {
    Timestamp::from_raw(raw)
}

fn node(id: u64) -> NodeId {
    NodeId::new(id)
}

fn ledger_of(nodes: impl IntoIterator<Item = u64>) -> Ledger {
    let mut ledger = Ledger::default();
    nodes.into_iter().for_each(|id| ledger.note_running(node(id)));
    ledger
}

#[test]
fn a_mark_is_read_as_it_was_written() {
    let mut ledger = ledger_of([3, 9]);
    ledger.note_left(node(3));
    ledger.remove(node(9));
    ledger.raise_watermark(stamp(5), |id| id == node(3));
    ledger.own = MissedPurges { generation: 4, horizon: stamp(2) };
    ledger.generation = 3;
    let mark = ledger.to_mark();
    assert_eq!(Ledger::from_mark(mark.clone()), Some(ledger));
    for len in 0..mark.len() {
        // Decoding a truncated mark must not panic.
        let _ = Ledger::from_mark(mark.slice(..len));
    }
    assert_eq!(Ledger::from_mark(Bytes::new()), None);
}

/// PROTOCOL.md §6.6.2: peers refuse a generation above `GENERATION_MAX`, so all exchanges of a
/// replica that recorded one would fail.
#[test]
fn no_generation_is_past_the_last_one() {
    let mut ledger = ledger_of([8]);
    let last = MissedPurges { generation: GENERATION_MAX, horizon: stamp(10) };
    ledger.entry(node(8)).missed = last;
    ledger.raise_watermark(stamp(20), |_| false);
    assert_eq!(ledger.get(node(8)).missed, MissedPurges { horizon: stamp(20), ..last });
}

/// The missed purges of an evicted entry are kept in the record that all unlisted nodes share.
#[test]
fn a_full_ledger_makes_room() {
    let mut ledger = ledger_of(0..ROSTER_MAX as u64);
    let missed = MissedPurges { generation: 3, horizon: stamp(70) };
    ledger.note_left(node(4));
    ledger.remove(node(8));
    ledger.entry(node(8)).missed = missed;
    ledger.note_running(node(5_000));
    assert!(!ledger.members.contains_key(&node(8)), "a removed one goes first");
    assert_eq!((ledger.members.len(), ledger.get(node(8)).missed), (ROSTER_MAX, missed));
}

/// PROTOCOL.md §6.9.4.
#[test]
fn a_header_tells_waiting_leavers_from_removed_ones() {
    let left: BTreeSet<NodeId> = (1..=20).map(node).collect();
    for (waiting, count) in [(0, 20), (3, 17), (WAITING_MAX, 4), (WAITING_MAX + 1, 0)] {
        let mut ledger = ledger_of(1..=20);
        left.iter().for_each(|id| ledger.note_left(*id));
        left.iter().skip(waiting).for_each(|id| ledger.remove(*id));
        let removed = removed_among(&left, &ledger.header(true));
        assert!(removed.iter().eq(left.iter().skip(20 - count)), "{waiting}");
    }
    assert!(removed_among(&left, b"").is_empty() && removed_among(&left, b"1abc").is_empty());
}
