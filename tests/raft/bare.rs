//! Tests of the low-level `start`, which returns openraft's own handle.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use chinwag::Node;
use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag_openraft::bridge::{self, Machine, Proposal};
use chinwag_openraft::{RedbLog, StartError};
use chinwag_sim::check::At;
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases, combine};
use chinwag_tokio::Guest;
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::testing::log_id;
use openraft::type_config::alias::{EntryOf, SnapshotMetaOf, VoteOf};
use openraft::{Config, Membership, ReadPolicy, Snapshot, StoredMembership, Vote};

use crate::group::{FILE, VOTERS, restart_empty};
use crate::machine::{Map, put};

pub(crate) type Types = bridge::Types<Map>;
pub(crate) type Raft = openraft::Raft<Types, Machine<Map>>;

pub(crate) fn config() -> Config {
    let (election_timeout_min, election_timeout_max) = (1_000, 2_000);
    Config {
        heartbeat_interval: 100,
        election_timeout_min,
        election_timeout_max,
        ..Config::default()
    }
}

pub(crate) async fn start(
    node: &Node,
    config: Config,
    log: RedbLog,
) -> Result<(Raft, Map), StartError<Types>> {
    let map = Map::default();
    let machine = Machine::new(map.clone(), log.clone());
    Ok((chinwag_openraft::start(node, config, log, machine).await?, map))
}

/// Starts `count` members that are in no group yet. `config` is called with each node's id.
async fn members(world: &World, count: usize, config: fn(u64) -> Config) -> Handles<(Raft, Map)> {
    let own = world.clone();
    let boot = move |node: Node| {
        let log = RedbLog::open_simulated(&own.disk_of(&node), FILE).expect("it opens");
        async move { start(&node, config(node.id().get()), log).await }
    };
    world.cluster_of(count, boot).await.1
}

/// Starts three voters. Host 0 is the leader, and has written the key `a`.
async fn group(world: &World, config: fn(u64) -> Config) -> Handles<(Raft, Map)> {
    let members = members(world, 3, config).await;
    let raft = members.get(0).expect("it runs").0;
    raft.initialize(BTreeSet::from(VOTERS)).await.expect("a new group");
    world.run_for(secs(1)).await;
    raft.client_write(Proposal(put("a", "1"))).await.expect("it leads");
    world.run_for(secs(1)).await;
    members
}

#[test]
#[ignore = "slow"]
fn a_follower_with_an_empty_disk_catches_up() {
    check(0..1, |world| async move {
        let members = group(&world, |_| config()).await;
        restart_empty(&world, 1).await;
        world.run_for(secs(3)).await;
        assert_eq!(members.get(1).expect("it runs").1.get("a").as_deref(), Some("1"));
    });
}

#[test]
fn a_voter_that_must_not_lead_helps_another_one() {
    type End = fn(At, u32);
    let cases: [Case<End>; 2] = [case("a kill", [0], At::kill), case("a leave", [1], At::leave)];
    check_cases(0..2, &cases, |world, end| async move {
        let members = group(&world, |id| Config { enable_elect: id != 2, ..config() }).await;
        end(world.now_goes_wrong(), 0);
        world.run_for(millis(200)).await;
        let metrics = members.get(1).expect("it runs").0.metrics().borrow_watched().clone();
        assert_eq!((metrics.current_leader, metrics.current_term), (Some(3), 2));
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_that_leaves_reads_by_its_lease_no_more() {
    check(0..2, |world| async move {
        let members = group(&world, |_| config()).await;
        let (old, _) = members.get(0).expect("it runs");
        old.ensure_linearizable(ReadPolicy::LeaseRead).await.expect("it has the lease");
        // The guard keeps the node running, as an open call would.
        let _guard = world.node(0).expect("it runs").leave_guard("test").expect("not leaving");
        world.now_goes_wrong().leave(0);
        while !(1..3).any(|host| members.get(host).expect("it runs").0.is_leader()) {
            world.run_for(millis(1)).await;
        }
        let read = old.ensure_linearizable(ReadPolicy::LeaseRead).await;
        let refused = read.expect_err("another one leads");
        assert!(refused.forward_to_leader().is_some(), "it runs, and knows: {refused}");
    });
}

/// The entries come from a leader that is then replaced.
#[test]
fn a_snapshot_installs_over_conflicting_entries_after_a_restart() {
    #[derive(Clone, Copy)]
    struct Setup {
        ends_with_membership: bool,
        knows_commit: bool,
    }

    let logs = [case("a blank entry is last", [0], false), case("a membership is last", [1], true)];
    let commits =
        [case("no commit is known", [0, 1], false), case("a commit is known", [2, 3], true)];
    let cases = combine(&logs, &commits, |ends_with_membership, knows_commit| Setup {
        ends_with_membership,
        knows_commit,
    });

    check_cases(0..4, &cases, |world, Setup { ends_with_membership, knows_commit }| async move {
        let members = members(&world, 1, |_| config()).await;
        let voters = |ids: [u64; 3]| Membership::new_with_defaults(vec![BTreeSet::from(ids)], []);
        let at = |index| log_id::<Types>(1, 2, index);
        let mut entries =
            vec![EntryOf::<Types>::new_membership(log_id::<Types>(0, 2, 0), voters(VOTERS))];
        entries.extend((1..6).map(|index| EntryOf::<Types>::new_blank(at(index))));
        if ends_with_membership {
            entries.push(EntryOf::<Types>::new_membership(at(6), voters(VOTERS)));
        }
        let (vote, leader_commit) = (Vote::new_committed(1, 2), knows_commit.then(|| at(1)));
        let raft = members.get(0).expect("it runs").0;
        let append = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit };
        raft.append_entries(append).await.expect("it runs").expect("appended");
        if knows_commit {
            chinwag_openraft::stop(&world.node(0).expect("it runs"), &raft).await;
        }
        drop(raft);
        world.restart(0).await;
        world.run_for(millis(100)).await;

        let (raft, map) = members.get(0).expect("it runs");
        let last_membership = StoredMembership::new(Some(log_id::<Types>(0, 2, 0)), voters(VOTERS));
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: Some(log_id::<Types>(2, 3, 4)),
            last_membership,
        };
        let data = CborCodec::encode(&BTreeMap::from([("a".to_owned(), "1".to_owned())]));
        let snapshot = Snapshot { meta, snapshot: data.expect("encoded").into() };
        raft.install_full_snapshot(Vote::new_committed(2, 3), snapshot).await.expect("installed");
        assert_eq!(map.get("a").as_deref(), Some("1"));
    });
}

#[test]
fn a_member_stops_and_starts_again_on_its_node() {
    check(0..1, |world| async move {
        let members = group(&world, |_| config()).await;
        let (node, (raft, _)) = (world.node(1).expect("it runs"), members.get(1).expect("it runs"));
        let refusal =
            async |config| start(&node, config, RedbLog::in_memory()).await.err().expect("no");
        let twice = refusal(config()).await;
        assert_matches!(twice, StartError::Service(_), "{twice}");
        let invalid = refusal(Config { election_timeout_max: 1, ..config() }).await;
        assert!(invalid.to_string().contains("election timeout"), "{invalid}");
        let no_room = refusal(Config { api_channel_size: Some(0), ..config() }).await;
        assert_matches!(no_room, StartError::Config(_), "{no_room}");

        chinwag_openraft::stop(&node, &raft).await;
        world.run_for(millis(1)).await;
        let log = RedbLog::open_simulated(&world.disk(1), FILE).expect("it was closed");
        let (_, map) = start(&node, config(), log).await.expect("the name is free");
        world.run_for(secs(1)).await;
        assert_eq!(map.get("a").as_deref(), Some("1"));
        // This fails if a task of openraft outlives its node.
        world.shut_down(1).await;
    });
}

#[tokio::test]
async fn a_guest_cannot_stand_for_election() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct VoteRequest {
        vote: VoteOf<Types>,
        leadership_transfer: bool,
    }

    let node =
        chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into()).cluster("test").start().await;
    let node = node.expect("starts");
    start(&node, config(), RedbLog::in_memory()).await.expect("starts");
    let guest = Guest::builder([node.local_addr().to_string()]).cluster("test").connect().await;
    let request =
        CborCodec::encode(&VoteRequest { vote: Vote::new(9, 2), leadership_transfer: false });
    let (guest, request) = (guest.expect("connects"), request.expect("encoded"));
    let refused = guest.call_raw(1, ("map", "vote"), request, secs(60)).await;
    assert!(refused.expect_err("a guest").message.contains("a guest cannot take part"));
}
