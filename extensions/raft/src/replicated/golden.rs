//! `Replicated` against the messages and the files of releases (`tests/upgrade/golden/README.md`).

use std::assert_matches;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chinwag::Service;
use chinwag::codec::CborCodec;
use chinwag::extension::RequestExt;
use chinwag::messages::{Cbor, Codec};
use chinwag_tokio::Node;
use openraft::{EntryPayload, Vote};

use super::bridge::{Proposal, Types};
use super::history::GroupClaim;
use super::replica::{Replica, Shards};
use super::state::vtable::services::NamedService;
use super::state::{SnapshotSummary, Snapshots, Vtable};
use super::wire::{
    Ballot, Ids, LOADING, OVERLOADED, Outcome, Position, Probe, ProbeAnswer, Report,
};
use crate::log::{MetadataKey, encode};
use crate::{RedbLog, Replicated, Settings, StateMachine, verbatim};

/// The id of the group in the files of c5a69bc1.
const GROUP: u64 = 163_187_152_204_461;

/// The number of the shard in the files of cf7fada8.
const SHARD: u64 = 258;

const PATIENCE: Duration = Duration::from_mins(1);

/// A state machine that lists its commands.
#[derive(Default)]
struct History(Vec<u64>);

impl StateMachine for History {
    const NAME: &'static str = "history";
    type Command = u64;
    type Output = usize;
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<u64>;

    fn apply(&mut self, command: u64) -> usize {
        self.0.push(command);
        self.0.len()
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }

    fn snapshot(&self) -> Vec<u64> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Vec<u64>) {
        self.0 = snapshot;
    }
}

fn golden(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/upgrade/golden")
        .join(release)
        .join("raft")
        .join(file)
}

fn read(release: &str, file: &str) -> Vec<u8> {
    std::fs::read(golden(release, file)).expect("a golden file")
}

fn decoded<T>(release: &str, file: &str) -> T
where
    CborCodec: Codec<T>,
{
    CborCodec::decode(read(release, file).into()).expect("decoded")
}

#[test]
fn the_methods_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
    chinwag::messages::check_layouts::<NamedService<History, Replica>>(
        "src/replicated/service.layouts",
    )
}

#[test]
fn the_answer_to_a_probe_keeps_its_fields() {
    let recorded = read("8102d770", "standing.cbor");
    let answer: ProbeAnswer = decoded("8102d770", "standing.cbor");
    assert_eq!(CborCodec::encode(&answer).expect("encoded"), recorded);
}

#[test]
fn the_answers_of_a_leader_are_read_whole() {
    let outcomes: [Outcome<Report>; 3] = decoded("c5a69bc1", "outcomes.cbor");
    let [Outcome::Done(report), Outcome::NotNow(later), Outcome::Refused(never)] = outcomes else {
        panic!("an outcome is read as another");
    };
    assert_eq!((report.leader, report.term, &*later, &*never), (1, 1 << 40, "later", "never"));
    assert_eq!((report.voters, report.ready), ([1, 2, 3].into(), [1, 2].into()));
    assert_eq!(report.behind, [(1, 0), (2, 0), (3, 152)].into());
    assert_eq!(report.differing, [2].into());
}

/// Nodes of other releases compare these texts.
#[test]
fn the_reasons_that_peers_compare_do_not_change() {
    assert_eq!(OVERLOADED, "it gets more writes than it can finish in time");
    assert_eq!(LOADING, "its log to be read");
}

#[test]
fn learners_are_read_from_answers() {
    let answer: ProbeAnswer = decoded("cf7fada8", "standing.cbor");
    assert!(answer.is_learner && !answer.leads);
    assert_eq!(answer.voters, [Ids::from([1, 2, 3])]);
    let Outcome::<Report>::Done(report) = decoded("cf7fada8", "report.cbor") else {
        panic!("an outcome is read as another");
    };
    assert_eq!((report.voters, report.learners), ([1, 2, 3].into(), [4].into()));
}

/// A leader compares these numbers between two answers, to tell a slow voter from a stalled one.
#[test]
fn the_activity_of_a_replica_is_read_from_its_answer() {
    let answer: ProbeAnswer = decoded("8102d770", "standing.cbor");
    let activity = answer.activity.expect("the replica ran");
    assert_eq!((activity.transactions, activity.received_len), (20, 8));
}

#[test]
fn verbatim_entries_are_read_whole_and_written_alike() {
    let body = read("c5a69bc1", "append-verbatim.bin");
    let (request, saved) =
        verbatim::unpack::<Types<History>>(&body, CborCodec::decode).expect("decoded");
    let at = |index| Position { leader: Ballot { term: 1 << 40, node: 1 }, index }.into();
    assert_eq!(request.vote, Vote::new_committed(1 << 40, 1));
    assert_eq!((request.prev_log_id, request.leader_commit), (Some(at(7)), Some(at(6))));
    assert!(request.entries.iter().map(|it| it.log_id).eq([at(8), at(9)]));
    assert_matches!(request.entries[1].payload, EntryPayload::Normal(Proposal(42)));
    assert_eq!(encode(&request.entries[1]).expect("encoded"), saved[1]);
    assert_eq!(verbatim::pack(&request, &saved).expect("encoded"), body);
}

/// A member of [`start`](crate::start) sends its commands in the plain form.
#[test]
fn an_append_with_commands_is_read_as_plain_cbor_too() {
    let body = read("c5a69bc1", "append-verbatim.bin");
    let (request, saved) =
        verbatim::unpack::<Types<History>>(&body, CborCodec::decode).expect("decoded");

    let vtable = Vtable::of::<History>();
    let plain = vtable.decode_append(encode(&request).expect("encoded")).expect("decoded");
    let entry = plain.entries.into_iter().nth(1).expect("it has two entries");
    assert_eq!((vtable.entries.encode)(entry).expect("encoded"), saved[1]);
}

#[test]
fn headers_are_written_alike() {
    let snapshots = Snapshots::new(None);
    snapshots.saved(16, SnapshotSummary::of(&encode(&vec![1_u64, 2, 3]).expect("encoded")));
    let claims = [GroupClaim::NoneYet, GroupClaim::Unsaved(1 << 39), GroupClaim::Saved(1 << 39)];
    let headers = claims.map(GroupClaim::header).into_iter().chain(snapshots.header());
    let lines = Vec::from_iter(headers.map(|(key, value)| format!("{key}: {value:02x?}\n")));
    assert_eq!(lines.concat().as_bytes(), read("c5a69bc1", "headers.txt"));
}

/// Starts a replica on the file `ID.redb` in `folder`. It joins the first of `others`.
async fn start_replica(
    folder: &Path,
    id: u64,
    others: &[(Node, Replicated<History>)],
    voters: &[u64],
    settings: Settings,
) -> (Node, Replicated<History>) {
    // An election after a slow sync could fail the write.
    let settings = settings.election_timeout(Duration::from_secs(3));
    let seed = others.first().map(|(node, _)| node.local_addr().to_string());
    let builder = Node::builder(id, ([127, 0, 0, 1], 0).into()).seeds(seed);
    let config = chinwag::Config { pause_forgiven: PATIENCE, ..Default::default() };
    let node = builder.config(config).start().await.expect("started");
    let log = RedbLog::open(folder.join(format!("{id}.redb"))).await.expect("it opens");
    let group = Replicated::start_with(&node, voters.to_vec(), log, History::default(), settings);
    let group = group.await.expect("started").timeout(PATIENCE);
    (node, group)
}

/// Starts three replicas on the files `1.redb` to `3.redb` in `folder`.
async fn start_group(folder: &Path, settings: Settings) -> Vec<(Node, Replicated<History>)> {
    let settings = settings.may_found(false);
    let mut replicas = Vec::new();
    for id in 1..=3 {
        replicas.push(start_replica(folder, id, &replicas, &[1, 2, 3], settings).await);
    }
    replicas
}

/// Returns a folder with copies of the release's logs of these replicas.
fn copy_logs(release: &str, ids: &[u64]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for file in ids.iter().map(|id| format!("{id}.redb")) {
        std::fs::copy(golden(release, &file), folder.path().join(&file)).expect("copied");
    }
    folder
}

/// Checks that all replicas get ready, and then that the group continues.
async fn assert_restarts(replicas: &[(Node, Replicated<History>)]) {
    for (node, _) in replicas {
        node.ready(PATIENCE).await.expect("it has caught up");
    }
    assert_continues(replicas).await;
}

/// Checks that the group has the commands 0 to 19, and takes another one.
async fn assert_continues(replicas: &[(Node, Replicated<History>)]) {
    assert_eq!(replicas[2].1.write(20).await.expect("written"), 21);
    for (_, group) in replicas {
        assert_eq!(group.read(()).await.expect("read"), Vec::from_iter(0..=20));
    }
}

/// The files hold the commands as a snapshot and later entries. Replica 3 had lost its file after
/// command 9, so it also has the metadata of its bootstrap.
async fn continue_on_the_files_of(release: &str, id: u64) {
    let folder = copy_logs(release, &[1, 2, 3]);
    let replicas = start_group(folder.path(), Settings::default()).await;
    assert_restarts(&replicas).await;
    for (_, group) in &replicas {
        assert_eq!(group.router.local().expect("it runs").answer().group(), Some(id));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_continues_on_its_files_and_keeps_its_id() {
    let journalled: ProbeAnswer = decoded("8102d770", "standing.cbor");
    tokio::join!(
        continue_on_the_files_of("b9e977b3", 0),
        continue_on_the_files_of("c5a69bc1", GROUP),
        continue_on_the_files_of("8102d770", journalled.group().expect("the id of the group"))
    );
}

/// The other tests have the files of the other releases.
#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_group_of_each_release_continues() {
    let restart = async |release| {
        let folder = copy_logs(release, &[1, 2, 3]);
        assert_restarts(&start_group(folder.path(), Settings::default()).await).await;
    };
    let releases = [
        "bfe90230",
        "932c2604",
        "999ba6f9",
        "89a30c8b",
        "75c9c8e8",
        "2667ce1b",
        "2667ce1b/migrated",
    ];
    futures_util::future::join_all(releases.map(restart)).await;
}

/// The file of the only voter was copied during a checkpoint, so its commands are only in the two
/// segments of its journal.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_continues_on_an_unclosed_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let copy = folder.path().join("1.redb");
    std::fs::copy(golden("8102d770", "unclosed.redb"), copy).expect("copied");
    assert_continues(&start_group(folder.path(), Settings::default()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_release_is_recovered_whole() {
    let folder = tempfile::tempdir().expect("a folder");
    let from = golden("c5a69bc1", "backup.redb");
    let to = folder.path().join("1.redb");
    let end = Replicated::recover(from, to, 1, History::default()).await.expect("recovered");
    assert_eq!((end.term, end.index, end.was_catching_up), (GROUP, 21, false));
    assert_continues(&start_group(folder.path(), Settings::default()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_starts_on_a_file_that_the_release_has_recovered() {
    let start = async |release| {
        let folder = tempfile::tempdir().expect("a folder");
        let to = folder.path().join("1.redb");
        std::fs::copy(golden(release, "recovered.redb"), to).expect("copied");
        assert_continues(&start_group(folder.path(), Settings::default()).await).await;
    };
    tokio::join!(start("c5a69bc1"), start("2667ce1b"));
}

/// `shard.txt` has the name of the service, and the key and the value of a call's header.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_continues_on_its_files_and_answers_the_calls_of_the_release() {
    let folder = copy_logs("cf7fada8", &[1, 2, 3]);
    let replicas = start_group(folder.path(), Settings::default().shard(SHARD)).await;
    assert_restarts(&replicas).await;

    let call = read("cf7fada8", "shard.txt");
    let call = Vec::from_iter(str::from_utf8(&call).expect("text").lines());
    let [service, key, value] = call[..] else { panic!("{call:?}") };
    assert_eq!(NamedService::<History, Shards>::NAME, service);
    let value = Vec::from_iter(value.split(' ').map(|byte| byte.parse().expect("a byte")));
    let client = replicas[0].0.client::<crate::shards::AnyService>(2).timeout(PATIENCE);
    let client = client.header(key, &value).expect("it fits");
    let answer = client
        .request::<Probe>(&Cbor::new(()))
        .service_name(NamedService::<History, Shards>::NAME)
        .send()
        .await
        .expect("answered")
        .body;
    let recorded: ProbeAnswer = decoded("cf7fada8", "standing.cbor");
    assert_eq!(answer.group(), Some(recorded.group().expect("the id of the group")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_reads_its_file_without_a_voter() {
    let folder = copy_logs("cf7fada8", &[4]);
    let settings = Settings::default().shard(SHARD).may_found(false).learner(true);
    let (_node, learner) = start_replica(folder.path(), 4, &[], &[], settings).await;
    assert_eq!(learner.read_stale(()).await.expect("read"), Vec::from_iter(0..20));
}

/// Replica 5 named only itself as a voter, and found the group of the others.
#[tokio::test]
async fn the_mark_of_a_replica_that_awaits_a_founder_is_read() {
    let folder = copy_logs("cf7fada8", &[5]);
    let log = RedbLog::open(folder.path().join("5.redb")).await.expect("it opens");
    assert_eq!(log.metadata(MetadataKey::AwaitsFounder).expect("read"), Some(true));
}
