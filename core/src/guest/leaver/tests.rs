use alloc::vec;

use super::*;
use crate::guest::{changes, is_isolated, mark_isolated};
use crate::id::{Epoch, NodeId};
use crate::membership::State;

fn run(id: u64, epoch: u64, state: State) -> Member {
    let member = Member::new(NodeId::new(id), Epoch::new(epoch), ([10, 0, 0, 1], 7_000).into());
    Member { state, ..member }
}

/// Returns the view of node 1, which has left and knows the nodes 2 and 3 in the epoch 5.
fn view() -> LeaverView {
    let members = vec![run(2, 5, State::Alive), run(3, 5, State::Alive)];
    LeaverView::new(&Snapshot { version: 1, local: run(1, 5, State::Left), members, gone: vec![] })
}

#[test]
fn s5_9_5_a_leaver_takes_only_greater_records() {
    let mut view = view();
    for (record, expected) in [
        (run(2, 5, State::Left), &["left"][..]),
        // This source has not heard of the leave yet.
        (run(2, 5, State::Alive), &[]),
        (run(1, 6, State::Alive), &[]),
        (run(3, 4, State::Left), &[]),
        // The run that this node knows was replaced, and did not leave.
        (run(3, 6, State::Left), &["died"]),
        (run(4, 5, State::Alive), &["joined"]),
    ] {
        let chunk = changes(core::slice::from_ref(&record));
        let events = view.handle_chunk(Now::default(), &chunk).expect("well formed");
        assert_eq!(Vec::from_iter(events.iter().map(Event::name)), expected, "{record:?}");
    }
    assert_eq!(view.snapshot().members(), [run(4, 5, State::Alive)]);
}

#[test]
fn a_damaged_chunk_that_is_refused_changes_nothing() {
    let whole = changes(&[run(2, 5, State::Left), run(4, 5, State::Alive)]);
    let cut = (0..whole.len()).map(|len| whole[..len].to_vec());
    let flipped = (0..8 * whole.len()).map(|bit| {
        let mut chunk = whole.clone();
        chunk[bit / 8] ^= 1 << (bit % 8);
        chunk
    });
    let mut refused = 0;
    for chunk in cut.chain(flipped) {
        let mut damaged = view();
        if damaged.handle_chunk(Now::default(), &chunk).is_err() {
            assert_eq!(damaged.snapshot().members(), view().snapshot().members());
            refused += 1;
        }
    }
    assert!(refused >= whole.len() - 2);
}

#[test]
fn s5_15_6_flag_4_marks_an_isolated_source_and_changes_no_view() {
    let mut chunk = changes(&[]);
    assert!(!is_isolated(&chunk));
    mark_isolated(&mut chunk);
    assert!(chunk == [4] && is_isolated(&chunk));
    assert!(view().handle_chunk(Now::default(), &chunk).expect("well formed").is_empty());
}
