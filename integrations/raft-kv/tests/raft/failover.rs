//! Elections that a death event starts, whether the event is right or wrong.

use chinwag::Cbor;
use chinwag_sim::{check, millis, secs};
use openraft::Config;
use raft_kv::KvClient;

use crate::group::Group;

#[test]
fn a_killed_leader_is_replaced_long_before_the_election_timeout() {
    check(0..6, |world| async move {
        let group = Group::start(&world, raft_kv::config(), |_, _| {}).await;
        let leader = group.leader().await;
        // In every other seed, the follower whose turn comes first has the shorter log.
        let first = u32::from(leader == 0);
        if world.seed() % 2 == 1 {
            let node = world.node(first).expect("it runs");
            let (kv, storage) = group.replicas.get(first).expect("it runs");
            chinwag_openraft::stop(&node, &kv.raft).await;
            node.remove_service::<raft_kv::Kv>();
            group.client(leader, secs(5)).write("a", Some("1")).await.expect("two of three");
            let voters = crate::group::VOTERS.into();
            let config = raft_kv::config();
            raft_kv::Kv::start(&node, voters, config, storage.restarted()).await.expect("starts");
        }
        let mut client = group.client(first, secs(10));
        world.now_goes_wrong().kill(leader);
        let killed = world.now();
        world.run_for(millis(1)).await;
        while let Err(status) = client.write("a", Some("2")).await {
            assert!(status.may_have_run(), "{status}");
        }
        let time = world.now() - killed;
        assert!(time < millis(150), "{time:?}");
    });
}

/// The election timeouts are so long that only the event can start an election.
#[test]
fn a_leader_that_is_wrongly_taken_for_dead_gives_no_stale_answer() {
    check(0..1, |world| async move {
        let config = Config {
            election_timeout_min: 60_000,
            election_timeout_max: 61_000,
            ..raft_kv::config()
        };
        let group = Group::start(&world, config, |_, _| {}).await;
        let old = group.leader().await;
        let others = [(old + 1) % 3, (old + 2) % 3];
        let mut client = group.client(others[0], secs(5));
        client.write("a", Some("old")).await.expect("written");

        world.now_goes_wrong().partition([old], others);
        world.run_for(secs(30)).await;
        client.write("a", Some("new")).await.expect("the others have elected a leader");
        let (kv, storage) = group.replicas.get(old).expect("it runs");
        assert!(kv.raft.is_leader() && storage.get("a").as_deref() == Some("old"));
        let node = world.node(old).expect("it runs");
        let read = KvClient(node.client(node.id())).read(&Cbor::new("a".into())).await;
        assert!(read.is_err(), "{read:?}");

        world.calm().converges_within(secs(120)).await;
        let read = group.client(old, secs(10)).read("a").await;
        assert_eq!(read.expect("healed").as_deref(), Some("new"));
    });
}
