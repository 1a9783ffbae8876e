//! Replicas that run different programs.

use std::collections::BTreeSet;

use chinwag_openraft::Settings;
use chinwag_sim::{check, secs};

use crate::group::VOTERS;
use crate::histories::fleet::Fleet;

#[test]
fn a_follower_of_the_old_program_keeps_the_new_field_of_a_command() {
    check(0..1, |world| async move {
        let mut fleet = Fleet::start(&world, Settings::default(), BTreeSet::from([0, 1])).await;
        assert_eq!(fleet.settle(&VOTERS.into()).await.leader, 1, "the new program leads");
        fleet.write(fleet.on(0).expect("it runs")).await.expect("written");
        world.run_for(secs(1)).await;
        assert_eq!(fleet.oracle.facts().applied[&2], [1]);

        fleet.plan().upgraded.insert(2);
        fleet.oracle.facts().flags.clear();
        world.restart(2).await;
        world.run_for(secs(1)).await;
        assert_eq!(fleet.oracle.facts().flags.get(&1), Some(&true), "as host 2 has read it now");
    });
}
