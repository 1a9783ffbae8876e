//! Calls between members that openraft makes only in rare races. The test plays the leader.

use chinwag::messages::{Cbor, Layouts, Method, Never, Streaming};
use chinwag::server::{Handler, Methods, StreamHandler};
use chinwag::{Client, Context, Incoming, Node, Outgoing, Raw, Service, Status};
use chinwag_openraft::RedbLog;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};
use openraft::testing::log_id;
use openraft::type_config::alias::{EntryOf, SnapshotMetaOf, VoteOf};
use openraft::{RaftLogReader, Vote};

use crate::bare::{self, Raft, Types};
use crate::group::FILE;

/// A client-side declaration of a replica's Raft service, without handlers.
enum Member {}
struct Append;
struct Install;

impl Service for Member {
    const NAME: &'static str = "map";

    fn methods(_: &mut Methods<Self>) {}
}

impl Method for Append {
    type Request = Cbor<AppendEntriesRequest<Types>>;
    /// The name of a reply without fields, such as `Success`.
    type Reply = Cbor<String>;
    const NAME: &'static str = "append";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Method for Install {
    type Request = Cbor<(VoteOf<Types>, SnapshotMetaOf<Types>)>;
    type Reply = Cbor<SnapshotResponse<Types>>;
    const NAME: &'static str = "install snapshot";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Install {
    type In = Raw;
    type Out = Never;
}

impl Handler<Append> for Member {
    async fn handle(
        &self,
        _: &Context,
        _: <Append as Method>::Request,
    ) -> Result<<Append as Method>::Reply, Status> {
        match *self {}
    }
}

impl StreamHandler<Install> for Member {
    async fn handle(
        &self,
        _: &Context,
        _: <Install as Method>::Request,
        _: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<<Install as Method>::Reply, Status> {
        match *self {}
    }
}

/// Starts a member on host 0 that has entry 0 from node 2. Returns it and that node's client.
async fn follower(world: &World) -> (Raft, Client<Member>) {
    world.cluster(2, |_: &Node| Ok::<(), String>(())).await;
    let log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
    let started = bare::start(&world.node(0).expect("it runs"), bare::config(), log).await;
    let client = world.node(1).expect("it runs").client(1);
    client.call_method::<Append>(&append(0).into()).await.expect("appended");
    (started.expect("starts").0, client)
}

/// Returns the request by which node 2 sends the committed entry at `index`, in term 1.
fn append(index: u64) -> AppendEntriesRequest<Types> {
    let at = |index| log_id::<Types>(1, 2, index);
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 2),
        prev_log_id: index.checked_sub(1).map(at),
        entries: vec![EntryOf::<Types>::new_blank(at(index))],
        leader_commit: Some(at(index)),
    }
}

/// While the follower still syncs an entry, the leader sends a snapshot that ends at that entry,
/// or a heartbeat. A reply to either confirms the entry, so it must wait for the sync.
#[test]
fn an_entry_is_confirmed_only_when_it_is_synced() {
    let cases = [case("by a snapshot", [0], true), case("by a heartbeat", [1], false)];
    check_cases(0..2, &cases, |world, is_snapshot| async move {
        let (raft, leader) = follower(&world).await;
        world.now_goes_wrong().disk(0, DiskFault::Slow(millis(100)));
        world.run_for(millis(1)).await;
        let hasty = leader.clone().timeout(millis(50));
        hasty.call_method::<Append>(&append(1).into()).await.expect_err("the disk is slow");
        let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..append(2) };
        let (vote, last_log_id) = (heartbeat.vote, heartbeat.prev_log_id);
        if is_snapshot {
            let meta = SnapshotMetaOf::<Types> { last_log_id, ..Default::default() };
            let call = leader.request::<Install>(&(vote, meta).into()).open().await;
            assert_eq!(call.expect("opened").reply().await.expect("skipped").body.vote, vote);
        } else {
            let reply = leader.call_method::<Append>(&heartbeat.into()).await.expect("answered");
            assert_eq!(*reply, "Success");
        }
        assert_eq!(
            raft.watch_log_progress().get().expect("it has synced").last_log_id,
            last_log_id
        );
    });
}

/// The test acts as a leader that missed the follower's acknowledgements, and has since committed
/// and purged some of the entries.
#[test]
fn a_snapshot_that_ends_inside_the_log_leaves_the_later_entries_usable() {
    check(0..1, |world| async move {
        let (raft, leader) = follower(&world).await;
        for index in 1..4 {
            let uncommitted = AppendEntriesRequest { leader_commit: None, ..append(index) };
            leader.call_method::<Append>(&uncommitted.into()).await.expect("appended");
        }
        let heartbeat = AppendEntriesRequest { entries: Vec::new(), ..append(4) };
        let last_log_id = Some(log_id::<Types>(1, 2, 2));
        let meta = SnapshotMetaOf::<Types> { last_log_id, ..Default::default() };
        let call = leader.request::<Install>(&(heartbeat.vote, meta).into()).open().await;
        let mut call = call.expect("opened");
        let empty_map = Raw(vec![0xa0].into());
        call.send(&empty_map).await.expect("sent");
        call.reply().await.expect("taken");
        leader.call_method::<Append>(&heartbeat.into()).await.expect("it runs");
        world.run_for(millis(100)).await;
        assert_eq!(raft.watch_apply_progress().get(), Some(log_id::<Types>(1, 2, 3)));
    });
}

/// The leader of term 3 has left entries that were never committed. The next leader sends a
/// snapshot with a greater index and a lesser term, and the power fails at some step of that.
#[test]
#[ignore = "slow"]
fn a_snapshot_replaces_a_shorter_log_of_a_later_term() {
    check(0..12, |world| async move {
        let (raft, leader) = follower(&world).await;
        let deposed = |index| EntryOf::<Types>::new_blank(log_id::<Types>(3, 3, index));
        let mut request = AppendEntriesRequest { leader_commit: None, ..append(1) };
        request.vote = Vote::new_committed(3, 3);
        request.entries.extend([deposed(2), deposed(3)]);
        leader.call_method::<Append>(&request.into()).await.expect("appended");
        drop(raft);

        let vote = Vote::new_committed(4, 2);
        let last_log_id = Some(log_id::<Types>(2, 2, 6));
        let install = async || {
            let meta = SnapshotMetaOf::<Types> { last_log_id, ..Default::default() };
            let mut call = leader.request::<Install>(&(vote, meta).into()).open().await?;
            let empty_map = Raw(vec![0xa0].into());
            call.send(&empty_map).await?;
            call.reply().await.map(drop)
        };

        // The last seeds cut the power only after the installation.
        world.now_goes_wrong().lasting(secs(1)).disk(0, DiskFault::SlowSyncs(millis(10)));
        world.at(world.now() + millis(5 + 10 * world.seed())).power_off(0);
        let _may_be_cut = install().await;
        world.run_for(secs(1)).await;

        let node = world.start(0).await;
        let mut log = RedbLog::open_simulated(&world.disk(0), FILE).expect("it opens");
        let _raft = bare::start(&node, bare::config(), log.clone()).await.expect("it starts");
        world.run_for(secs(1)).await;
        install().await.expect("installed");

        let entries = vec![EntryOf::<Types>::new_blank(log_id::<Types>(4, 2, 7))];
        let next =
            AppendEntriesRequest { vote, prev_log_id: last_log_id, entries, leader_commit: None };
        assert_eq!(*leader.call_method::<Append>(&next.into()).await.expect("it runs"), "Success");
        let entries = RaftLogReader::<Types>::try_get_log_entries(&mut log, ..).await;
        assert!(entries.expect("read").iter().map(RaftEntry::index).eq([7]));
    });
}
