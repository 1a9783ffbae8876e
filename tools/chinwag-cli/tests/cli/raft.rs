//! `chinwag raft`, beside a plain group and a shard of the same type.

use std::time::Duration;

use chinwag_admin::Admin;
use chinwag_openraft::{RedbLog, Replicated, Settings, StateMachine};
use chinwag_tokio::Node;

use crate::cluster::{Cluster, GENEROUS, eventually};

#[derive(Default)]
pub(crate) struct Text(String);

impl StateMachine for Text {
    const NAME: &'static str = "text";
    type Command = String;
    type Output = ();
    type Query = ();
    type Answer = String;
    type Snapshot = String;

    fn apply(&mut self, more: String) {
        self.0 += &more;
    }

    fn query(&self, (): ()) -> String {
        self.0.clone()
    }

    fn snapshot(&self) -> String {
        self.0.clone()
    }

    fn restore(&mut self, text: String) {
        self.0 = text;
    }
}

/// Starts a replica of a group whose first voter is node 1.
async fn start(node: &Node, log: RedbLog, shard: Option<u64>) -> Replicated<Text> {
    let settings = Settings::default().election_timeout(Duration::from_secs(3));
    let settings = shard.map_or(settings, |shard| settings.shard(shard));
    let started = Replicated::start_with(node, [1], log, Text::default(), settings).await;
    started.expect("it starts").timeout(GENEROUS)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_group_gets_its_own_voters_and_a_backup_that_recovers() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let elsewhere = Cluster::start(false, None).await;
    for (shard, group) in [(None, &["text"][..]), (Some(7), &["text", "--shard", "7"])] {
        let voters = |more: &[&'static str]| [&["raft", "voters"], group, more].concat();
        let text = format!("{shard:?}").repeat(50_000);
        let first = start(&cluster.nodes[0], RedbLog::in_memory(), shard).await;
        first.write(text.clone()).await.expect("it leads");
        start(&cluster.nodes[1], RedbLog::in_memory(), shard).await;
        let (_, why) = cluster.fails(&voters(&["--set", "1,db-3"])).await;
        assert!(why.contains("node db-3 (3) reports no replica"), "{why}");
        let (_, why) = cluster.fails(&voters(&["--set", "1,2,db-2"])).await;
        assert!(why.contains("node db-2 (2) is named twice"), "{why}");
        let changed = cluster.prints(&voters(&["--set", "1, db-2"])).await;
        assert!(changed.ends_with("are db-1, db-2\n"), "{changed}");
        assert_eq!(first.report().await.expect("it leads").voters, [1, 2].into());
        eventually(async || {
            let table = cluster.prints(&voters(&[])).await;
            (table.contains("leader") && table.contains("follower")).then_some(()).ok_or(table)
        })
        .await;

        let file = cluster.folder.path().join(format!("{shard:?}"));
        let backup = [&["raft", "backup"], group, &[file.to_str().expect("text")]].concat();
        assert_eq!(cluster.json(&backup).await[0]["confirmed"], true);
        #[cfg(unix)]
        {
            use std::os::unix::fs::MetadataExt as _;
            assert_eq!(file.metadata().expect("it exists").mode() & 0o777, 0o600);
        }
        assert!(cluster.fails(&backup).await.1.contains("it exists already"));
        let log = file.with_extension("log");
        Replicated::recover(&file, &log, 1, Text::default()).await.expect("it is a backup");
        let log = RedbLog::open(log).await.expect("it is a log");
        let recovered = start(&elsewhere.nodes[0], log, shard).await;
        assert!(recovered.read(()).await.expect("it leads") == text);
    }
    let (_, why) = cluster.fails(&["raft", "voters", "text", "--shard", "8"]).await;
    assert!(why.ends_with("there are: text, text shard 7"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_commands_are_refused_wherever_a_leave_is() {
    for (is_secured, admin) in [(true, Admin::ReadOnly), (false, Admin::Secured)] {
        let cluster = Cluster::start(is_secured, Some(admin)).await;
        let group = start(&cluster.nodes[0], RedbLog::in_memory(), None).await;
        group.write("private".into()).await.expect("it leads");
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("backup");
        for args in [
            &["leave", "2"][..],
            &["raft", "voters", "text", "--set", "1"],
            &["raft", "backup", "text", file.to_str().expect("text")],
        ] {
            let (code, why) = cluster.fails(args).await;
            assert!(code == 1 && why.contains("it takes no commands"), "{why}");
        }
        assert_eq!(folder.path().read_dir().expect("it exists").count(), 0);
    }
}
