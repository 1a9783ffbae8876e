//! Compares machine and model on random steps (`docs/protocol.md` §4.2, §4.5, §4.9).

use chinwag_core::rng::Rng;

use super::{Input, Story};

const SEEDS: u64 = 800;
const STEPS: usize = 100;
/// The bytes that one step may read. That is enough for metadata that is too long.
const STEP_LEN: usize = 600;
/// The distance between the first bytes of two steps.
const STEP_DISTANCE: usize = 32;

/// Returns the bytes of a configuration and of `STEPS` steps. The first steps are requests for the
/// table, which add members. Long waits would let all members die, so claims replace most of them.
fn random_steps(seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    let words = (STEPS * STEP_DISTANCE + STEP_LEN) / 8;
    let mut bytes: Vec<u8> = (0..words).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    for (step, code) in bytes.iter_mut().step_by(STEP_DISTANCE).enumerate().skip(1) {
        match *code % 16 {
            _ if step <= 20 => *code = 7,
            10..=12 if rng.below(8) != 0 => *code = 0,
            _ => {}
        }
    }
    bytes
}

#[test]
#[ignore = "slow"]
fn machine_and_model_agree_on_random_steps() {
    let (mut applied, mut waiting, mut decided, mut refuted) = (0, 0, 0, 0);
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let bytes = random_steps(seed);
        // Each step has its own input, because a random length would take all remaining bytes.
        let mut inputs = bytes.windows(STEP_LEN).step_by(STEP_DISTANCE).map(Input::new);
        let mut story = Story::new(&mut inputs.next().expect("there are bytes"), seed % 4 != 0);
        for mut input in inputs {
            let (checks, before) = (story.checks.len(), story.machine.stats());
            story.step(&mut input);
            if story.is_over {
                break;
            }
            let is_applied = story.machine.stats().updates_applied > before.updates_applied;
            waiting += u64::from(story.checks.len() > checks);
            decided += u64::from(story.checks.len() < checks && is_applied);
        }
        applied += story.machine.stats().updates_applied;
        refuted += story.machine.stats().refutations;
    }
    let counts = [applied, waiting, decided, refuted];
    assert!(counts.iter().all(|&count| count > 400), "the seeds reach every rule: {counts:?}");
}
