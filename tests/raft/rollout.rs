//! Replicas that run different programs.

use std::collections::BTreeSet;

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Status};
use chinwag_openraft::Settings;
use chinwag_sim::{check, secs};

use crate::group::{Group, VOTERS};
use crate::histories::fleet::Fleet;
use crate::machine::put;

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

/// Answers as a replica of release 0.1.3 does, which lacks the verbatim methods.
pub(crate) struct WithoutVerbatim;

impl Interceptor for WithoutVerbatim {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        match call.method().contains("verbatim") {
            true => Err(Status::new(Code::UnknownMethod, "no such method")),
            false => Ok(()),
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_follower_without_the_verbatim_methods_gets_small_and_large_entries() {
    check(0..1, |world| async move {
        let (group, [leader, old, other]) = Group::formed(&world).await;
        world.node(old).expect("it runs").add_interceptor(Role::Inbound, WithoutVerbatim);
        world.now_goes_wrong().kill(other);
        for len in [1, 1 << 20] {
            group.on(leader).write(put("a", &"x".repeat(len))).await.expect("two of three");
        }
    });
}
