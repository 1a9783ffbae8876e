//! Runs each target on random variations of its kept inputs.
//!
//! The seeds already reach most of the code, so small edits of them find most new defects within
//! seconds. No fuzzer and no instrumented build is needed, and every run tries the same inputs.
//! The tests are meant for the profile `whole`.

use std::fs;
use std::panic::{catch_unwind, resume_unwind};
use std::path::Path;

use chinwag_core::rng::Rng;
use chinwag_fuzz::{TARGETS, kept};

use crate::turn;

/// The longest input in bytes, as in `fuzz/run`.
const INPUT_LEN_MAX: usize = 4_096;
/// The most edits that make one variation.
const EDITS_MAX: usize = 8;

/// Declares one test for each target, with its number of variations.
macro_rules! tests {
    ($($target:ident: $count:expr,)*) => {
        const _: () = assert!([$($count),*].len() == TARGETS.len(), "each target needs a test");
        $(
            #[test]
            #[ignore = "slow"]
            fn $target() {
                run_variations(stringify!($target), $count);
            }
        )*
    };
}

// The counts are lower for targets that are slow.
tests! {
    channel: 1_000,
    connection_bytes: 1_000,
    connection_ops: 1_000,
    datagram: 1_000,
    drain: 10_000,
    endpoint: 100,
    guest: 5,
    hlc: 10_000,
    journal_open: 100,
    leases: 1_000,
    membership_ops: 1_000,
    schedule: 100,
    seal: 10_000,
    stack: 100,
    store_lies: 20,
    store_merge: 300,
    tls_stream: 100,
    view: 5_000,
    wire_roundtrip: 20_000,
}

/// Runs `target` on `count` variations. If one fails, it is saved in `artifacts` for `replay`.
#[expect(clippy::print_stdout, reason = "the output of a failing test names its input")]
fn run_variations(target: &str, count: u64) {
    let _turn = turn();

    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let &(_, run) = TARGETS.iter().find(|(name, _)| *name == target).expect("a known target");
    let mut inputs = kept::seeds(root, target).expect("readable seeds");
    inputs.extend(kept::crashes(root, target).expect("readable crashes"));
    for number in 0..count {
        let rng = &mut Rng::new(number);
        let mut input = inputs[rng.index(inputs.len())].bytes.clone();
        for _ in 0..=rng.index(EDITS_MAX) {
            let other = &inputs[rng.index(inputs.len())].bytes;
            edit(rng, &mut input, other);
            input.truncate(INPUT_LEN_MAX);
        }
        if let Err(panic) = catch_unwind(|| run(&input)) {
            let folder = root.join("artifacts").join(target);
            let file = folder.join(format!("variation-{number}"));
            let saved = fs::create_dir_all(folder).and_then(|()| fs::write(&file, &input));
            saved.expect("a writable folder");
            println!("the failing input is in {}", file.display());
            resume_unwind(panic);
        }
    }
}

/// Makes one random edit of `input`, which may insert a part of `other`.
fn edit(rng: &mut Rng, input: &mut Vec<u8>, other: &[u8]) {
    // Many targets read their configuration from the first bytes.
    let end = if rng.below(4) == 0 { input.len().min(8) } else { input.len() };
    let at = rng.index(end + 1);
    let byte = |rng: &mut Rng| rng.next_u64().to_le_bytes()[0];
    let len = 1 + rng.index(32);
    let (removed, inserted): (usize, Vec<u8>) = match rng.below(7) {
        0 => (1, vec![byte(rng)]),
        1 => (1, vec![byte(rng) % 32]),
        2 => (len, Vec::new()),
        3 => (0, (0..len).map(|_| byte(rng)).collect()),
        // A repeated byte is a repeated step, which fills queues and windows.
        4 => (0, vec![byte(rng); len]),
        5 => (0, input[at..].iter().take(len).copied().collect()),
        _ => (0, other[rng.index(other.len() + 1)..].iter().take(8 * len).copied().collect()),
    };
    input.splice(at..input.len().min(at + removed), inserted);
}
