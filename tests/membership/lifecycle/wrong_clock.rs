//! The warning about a member whose wall clock is ahead (`docs/protocol.md` §3.5).

use chinwag_sim::check::step;
use chinwag_sim::{check, secs};
use chinwag_tests::log::Log;

use super::cluster::bare;

#[test]
#[ignore = "slow"]
fn the_others_name_a_member_whose_clock_is_ahead_once_a_minute() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let _nodes = bare(&world, 5).await;
        world.now_goes_wrong().clock(2, step(secs(5)));
        world.run_for(secs(100)).await;

        for id in [1, 2, 4, 5] {
            let lines = log.of(id, "wall clock");
            assert_eq!(lines.len(), 2, "{lines:?}");
            for line in lines {
                let (_, rest) = line.split_once("member 3 is ").expect("it names the member");
                let (offset, _) = rest.split_once(" s ahead").expect("it has the offset");
                assert!((4.5..=5.5).contains(&offset.parse::<f64>().expect("seconds")), "{line}");
            }
        }
        assert_eq!(log.of(3, "wall clock"), [""; 0]);
    });
}
