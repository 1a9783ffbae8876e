//! The promise of kept slots, under an operator's acts and faults that the seed draws.
//!
//! > No acknowledged change is dropped in silence. A crash or a lost lease costs the changes since
//! > the last save. A state that cannot be read stops its slot. One that cannot be saved is still
//! > served, and fails `run` if a leave drops it. Without checkpoints, a stop with no heir is `Ok`.
//!
//! The oracles are:
//!
//! 1. Each lost change has an [excuse](ledger::Excuse).
//! 2. No excuse covers a change that `commit` has acknowledged, or that was saved before its slot
//!    was loaded.
//! 3. The commits of each slot are linearizable, and their errors tell whether they have run.
//! 4. `run` fails only if something stood in the way of a save.
//! 5. After each act, all nodes get ready, and all slots are served and saved.

mod acts;
mod commits;
mod fleet;
mod ledger;
mod releases;
mod workload;

use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::seeds;

use self::acts::Story;
use self::fleet::Place;

const HOSTS: u32 = 3;
const SLOTS: u32 = 6;

/// The number of acts in one run.
const ACTS: usize = 5;

#[test]
#[ignore = "slow"]
fn no_acknowledged_change_is_dropped_in_silence() {
    let cases = [
        case("in a table", [0], (Place::Table, HOSTS)),
        case("in the store", [1, 6], (Place::Store, HOSTS)),
        case("without checkpoints", [2], (Place::Nowhere, HOSTS)),
        // Only with one voter do the leases outlast a scaling to one node.
        case("in a table, with one voter", [3], (Place::Table, 1)),
        case("in the store, with one voter", [4], (Place::Store, 1)),
        case("without checkpoints, with one voter", [5], (Place::Nowhere, 1)),
    ];
    check_cases(seeds!(quick: 3, whole: 14), &cases, |world, (place, voters)| async move {
        let mut story = Story::begin(&world, place, voters).await;
        for _ in 0..ACTS {
            story.act().await;
        }
        story.check_commits();
    });
}
