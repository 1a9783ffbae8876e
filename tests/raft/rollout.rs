//! Replicas that run different programs, and clients that repeat their writes.

use std::collections::BTreeSet;

use chinwag::{CallInfo, Code, Interceptor, Role, Status};
use chinwag_openraft::{Settings, StateMachine};
use chinwag_sim::{check, millis, secs};
use raft_kv::once::{Numbered, Once};
use raft_kv::{Command, Kv};

use crate::group::{Group, VOTERS, host};
use crate::histories::fleet::{Fleet, Handle, either};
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
struct WithoutVerbatim;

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

/// The leader's answer never reaches the client, so the session sends the command again.
#[test]
#[ignore = "slow"]
fn a_repeated_write_is_applied_once_and_returns_its_first_output() {
    check(0..1, |world| async move {
        let mut fleet = Fleet::start(&world, Settings::default(), BTreeSet::new()).await;
        let leader = host(fleet.settle(&VOTERS.into()).await.leader);
        let client = fleet.on(3).expect("it runs");
        fleet.write(client.clone()).await.expect("written");
        world.now_goes_wrong().lasting(secs(4)).one_way([leader], [3]);
        world.run_for(millis(1)).await;
        fleet.write(client.clone()).await.expect("repeated");

        let stats = world.node(leader).expect("it runs").stats();
        assert!(stats.method(Role::Inbound, "ledger", "write").expect("called").calls > 2);
        assert_eq!(fleet.oracle.facts().acknowledged[&2], 1);
        assert_eq!(either!(client, group => group.read(()).await).expect("read"), [1, 2]);
    });
}

#[test]
fn a_late_copy_of_an_earlier_command_is_ignored_also_after_a_snapshot() {
    let write = |sequence, value: &str| {
        let command = Command { key: "a".into(), value: Some(value.into()) };
        Numbered { client: 7, sequence, command }
    };
    let (mut state, mut restored) = (Once::new(Kv::default()), Once::new(Kv::default()));
    state.apply(write(1, "first"));
    state.apply(write(2, "second"));
    restored.restore(state.snapshot());
    assert_eq!(restored.apply(write(2, "second")), Some(Some("first".into())));
    assert_eq!(restored.apply(write(1, "first")), None);
    assert_eq!(restored.query("a".into()).as_deref(), Some("second"));
}
