//! `Replicated` against the messages and the files that b9e977b3 wrote (`tests/golden/README.md`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use chinwag::Codec;
use chinwag::codec::CborCodec;
use chinwag_tokio::Node;

use super::service::Replica;
use super::wire::{Ballot, Ids, Outcome, Position, Report, Standing};
use super::{Replicated, Settings, StateMachine};
use crate::RedbLog;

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

fn golden(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/b9e977b3/raft").join(file)
}

fn decoded<T>(file: &str) -> T
where
    CborCodec: Codec<T>,
{
    CborCodec::decode(std::fs::read(golden(file)).expect("a golden file").into()).expect("decoded")
}

#[test]
fn the_methods_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
    chinwag::messages::check_layouts::<Replica<History>>("src/replicated/service.layouts")
}

#[test]
fn the_answer_to_a_probe_is_read_whole() {
    let standing: Standing = decoded("standing.cbor");
    assert_eq!((standing.run, &standing.founded_with[..]), (7, &[7, 8][..]));
    assert!(standing.may_found && standing.leads);
    assert_eq!(standing.voters, [Ids::from([1, 2]), Ids::from([2, 3])]);
    assert_eq!(standing.waits_for, "its log to be read");
    let (progress, leader) = (standing.progress.expect("admitted"), Ballot { term: 3, node: 1 });
    let at = |index| Some(Position { leader, index });
    assert_eq!((progress.vote, progress.last, progress.floor), (leader, at(9), at(5)));
}

#[test]
fn the_answers_of_a_leader_are_read_whole() {
    let outcomes: [Outcome<Report>; 3] = decoded("outcomes.cbor");
    let [Outcome::Done(report), Outcome::NotNow(later), Outcome::Refused(never)] = outcomes else {
        panic!("an outcome is read as another");
    };
    assert_eq!((report.leader, report.term, &*later, &*never), (1, 3, "later", "never"));
    assert_eq!((report.voters, report.ready), ([1, 2, 3].into(), [1, 2].into()));
    assert_eq!(report.behind, [(1, 0), (2, 0), (3, 152)].into());
}

/// Starts three replicas on the files `1.redb` to `3.redb` in `folder`.
async fn start_group(folder: &Path, settings: Settings) -> Vec<(Node, Replicated<History>)> {
    let mut replicas: Vec<(Node, _)> = Vec::new();
    for id in 1..=3 {
        let seed = replicas.first().map(|(node, _)| node.local_addr().to_string());
        let builder = Node::builder(id, ([127, 0, 0, 1], 0).into()).seeds(seed);
        let node = builder.start().await.expect("started");
        let log = RedbLog::open(folder.join(format!("{id}.redb"))).await.expect("it opens");
        let group = Replicated::start_with(&node, [1, 2, 3], log, History::default(), settings);
        let group = group.await.expect("started").timeout(Duration::from_secs(60));
        replicas.push((node, group));
    }
    replicas
}

/// The files hold the commands 0 to 19, as a snapshot and later entries. Replica 3 had lost its
/// file after command 9, so it also has the mark of its admission.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_continues_on_the_files_of_the_release() {
    let folder = tempfile::tempdir().expect("a folder");
    for file in ["1.redb", "2.redb", "3.redb"] {
        std::fs::copy(golden(file), folder.path().join(file)).expect("copied");
    }
    let replicas = start_group(folder.path(), Settings::default().may_found(false)).await;
    assert_eq!(replicas[2].1.write(20).await.expect("written"), 21);
    for (_, group) in &replicas {
        assert_eq!(group.read(()).await.expect("read"), Vec::from_iter(0..=20));
    }
}
