//! The holder of a guest's certificate sends any frames (`docs/protocol.md` §5.19).

use chinwag_core::rng::Rng;
use chinwag_fuzz::guest::{Certificate, run, run_with};

/// §5.19.
#[test]
#[ignore = "slow"]
fn random_frames_of_a_guest_change_nothing() {
    let _turn = crate::turn();
    for seed in 0..3 {
        let mut rng = Rng::new(seed);
        let story = Vec::from_iter((0..512).flat_map(|_| rng.next_u64().to_le_bytes()));
        // The test harness shows this line if the seed fails.
        println!("story {seed}");
        let outcome = run(&story);
        assert!(outcome.refusals > 0, "its calls arrive: {outcome:?}");
    }
}

/// §5.19.
#[test]
#[ignore = "slow"]
fn frames_that_change_the_cluster_do_so_only_with_a_members_certificate() {
    let _turn = crate::turn();

    // Each input has the peer's id, the node and the guest flag, and then a stamp and a frame.
    let suspicion = [2, 0, 0, 0, 0, 0, 9, 1];
    let write_to_each = [2, 0, 1, 0, 6, 7, 0, 13, 8, 0, 0, 0, 0, 0, 0, 0, 0, 15, 1, 1, 0, 6, 7];
    for (input, parts) in [(&suspicion[..], &["view"][..]), (&write_to_each, &["handlers", "raft"])]
    {
        let affected = run_with(Certificate::OfMember, input).affected;
        assert_eq!(Vec::from_iter(affected), parts);
        run(input);
    }
}
