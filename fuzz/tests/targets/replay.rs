//! Everything that is kept is run again: seeds, and inputs that have failed once.

use std::fs;
use std::path::Path;

use chinwag_fuzz::{TARGETS, kept};
use chinwag_store::RedbStorage;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Replays the saved seeds and crashes of all targets. It is a single test, because two targets
/// must not run in one process at the same time.
#[test]
#[ignore = "slow"]
fn what_is_kept_is_survived() {
    let _turn = crate::turn();
    for (target, run) in TARGETS {
        let seeds = kept::seeds(root(), target).expect("readable seeds");
        assert!(!seeds.is_empty(), "{target} has seeds");
        let crashes = kept::crashes(root(), target).expect("readable crashes");
        for input in seeds.into_iter().chain(crashes) {
            // The test harness shows this line if the input fails.
            println!("{}", input.origin);
            run(&input.bytes);
        }
    }
}

/// Runs saved inputs of `store_merge` with `RedbStorage` in place of the in-memory storage.
#[test]
#[ignore = "slow"]
fn a_file_keeps_what_memory_keeps() {
    let _turn = crate::turn();
    for seed in kept::seeds(root(), "store_merge").expect("readable seeds").iter().step_by(8) {
        println!("{}", seed.origin);
        let folder = tempfile::tempdir().expect("a folder");
        let mut names = 0..;
        let open = || {
            let name: u32 = names.next().expect("there are enough");
            let opened = RedbStorage::open(folder.path().join(name.to_string()));
            futures_lite::future::block_on(opened).expect("it opens")
        };
        chinwag_fuzz::store_merge::run_on(&seed.bytes, open);
    }
}

/// A target that is not in `TARGETS` is not replayed, and one without a program is not fuzzed.
#[test]
fn every_target_has_a_program() {
    let _turn = crate::turn();
    let programs = root().join("fuzz_targets");
    let named = |target: &str| programs.join(format!("{target}.rs")).is_file();
    assert!(TARGETS.iter().all(|(target, _)| named(target)));
    // The extra entry is the module `counters`, which is shared between programs.
    assert_eq!(fs::read_dir(&programs).expect("a readable folder").count(), TARGETS.len() + 1);
}

/// A missing file of crashes counts as empty, so one with a misspelled name is never replayed.
#[test]
fn every_file_of_crashes_names_a_target() {
    let _turn = crate::turn();
    for entry in fs::read_dir(root().join("crashes")).expect("a readable folder") {
        let name = entry.expect("a readable entry").file_name();
        let is_known = TARGETS.iter().any(|(target, _)| name == *format!("{target}.hex"));
        assert!(is_known, "crashes/{} is not TARGET.hex for any target", name.display());
    }
}
