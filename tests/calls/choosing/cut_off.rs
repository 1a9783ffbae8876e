//! The warning of `select` on a node that is cut off, and so is a quorum by itself.

use chinwag::Consistency;
use chinwag::monitoring::Health;
use chinwag_tests::log::Log;

use super::*;

const WARNING: &str = "is a quorum by itself";

#[test]
fn select_warns_once_each_time_that_the_node_is_cut_off() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = bare(&world, 3).await;
        let node = &nodes[0];
        let group = node.group(|_| true);
        let selections: [&dyn Fn() -> _; 2] =
            [&|| node.select(Consistency::Quorum), &|| group.select(Consistency::LocalQuorum)];

        for (earlier, select) in selections.into_iter().enumerate() {
            assert_eq!(select().expect("a majority").len(), 1);
            world.now_goes_wrong().lasting(secs(20)).partition([0], [1, 2]);
            world.run_for(secs(19)).await;
            assert_eq!((node.health(), node.members().live()), (Health::CutOff, 1));

            assert!(node.select(Consistency::All).expect("it never fails").is_empty());
            assert_eq!(log.of(1, WARNING).len(), earlier);
            for _ in 0..3 {
                assert!(select().expect("the result stays").is_empty());
            }
            assert_eq!(log.of(1, WARNING).len(), earlier + 1);

            node.wait_for(|view| view.live() == 3, secs(60)).await.expect("it rejoins");
            world.run_for(secs(2)).await;
        }
    });
}

#[test]
fn a_node_whose_peers_have_left_is_a_quorum_without_a_warning() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = bare(&world, 2).await;
        leave_and_shut_down(&nodes[1]).await;
        world.run_for(secs(20)).await;

        assert!(nodes[0].select(Consistency::Quorum).expect("it is alone").is_empty());
        assert_eq!(log.of(1, WARNING), [""; 0]);
    });
}
