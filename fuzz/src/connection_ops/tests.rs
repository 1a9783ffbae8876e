//! Runs two connections on random steps (`docs/protocol.md` §5.4, §5.10 to §5.12). The steps
//! release the `Held` of chunks and answers in random order.

use chinwag_core::rng::Rng;

use super::run_whole_and_split;

const SEEDS: u64 = 800;
/// The bytes of one input, which suffice for `STEPS_MAX` steps.
const INPUT_LEN: usize = 1_000;
/// The bits of a configuration that lower the limits on message length, stream memory and methods.
const LIMITS: u8 = 0b10_1010;

/// §5.12.10.
#[test]
#[ignore = "slow"]
fn random_calls_end_once_and_their_chunks_arrive_in_order() {
    let mut counts = [0; 3];
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        // Long pauses and closes end a connection early, so most seeds replace those steps.
        let step = |byte: u8| match byte & 31 {
            27 | 30 | 31 if seed % 4 != 0 => byte & 0xe0 | [0, 16, 21][usize::from(byte % 3)],
            // Half of the seeds send chunks in place of one-way messages, gossip and most answers.
            4 | 5 | 11 | 12 if seed % 2 == 1 => byte & 0xe0 | 6,
            _ => byte,
        };
        let mut input: Vec<u8> =
            (0..INPUT_LEN).map(|_| step(rng.next_u64().to_le_bytes()[0])).collect();
        // Odd seeds also get ample memory, so no timer may end a wait.
        if seed % 2 == 1 {
            (input[0], input[2], input[3]) = (3, input[2] & !LIMITS, input[3] & !LIMITS);
        }
        for line in run_whole_and_split(&input).iter().flat_map(|ledger| &ledger.lines) {
            let is_response = line.starts_with("heard response");
            counts[0] += u64::from(is_response);
            counts[1] += u64::from(is_response && line.contains("Ok("));
            counts[2] += u64::from(line.starts_with("heard chunk"));
        }
    }
    let [calls, answers, chunks] = counts;
    assert!(calls > 10_000 && answers > 1_000 && chunks > 3_000, "too little happens: {counts:?}");
}
