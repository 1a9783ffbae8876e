//! End-to-end tests of the tool's binary against a running cluster.

mod browser;
mod cluster;
#[cfg(unix)]
mod descriptors;
#[cfg(unix)]
mod drill;
mod fleet;
mod golden;
mod headers;
mod init;
mod keys;
mod leases;
mod ordinals;
#[cfg(unix)]
mod outages;
#[cfg(unix)]
mod pipes;
mod pods;
mod raft;
mod refusals;
mod serve;
mod status;
mod store;
mod terminal;
mod timeouts;
mod top;
mod typed;
mod watch;

use std::process::Stdio;

use chinwag_admin::Admin;
use chinwag_tokio::Secret;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use cluster::{Cluster, GENEROUS, PATIENT, ended, failure, tool};

#[tokio::test(flavor = "multi_thread")]
async fn questions_are_answered() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;

    let table = cluster.prints(&["members"]).await;
    let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0][..4], ["ID", "NAME", "STATE", "UPTIME"], "{table}");
    assert_eq!((rows.len(), &rows[1][..3]), (4, &["1", "db-1", "alive"][..]), "{table}");
    assert!(table.contains(env!("CARGO_PKG_VERSION")) && table.contains("role=db"), "{table}");
    let members = cluster.json(&["members"]).await;
    assert_eq!(members.len(), 3);
    assert_eq!((&members[2]["id"], &members[2]["data_center"]), (&3.into(), &"eu".into()));
    // The true offset is zero on one host. The bound allows for a stall during the measurement.
    assert!(members[0]["clock_ahead_us"].as_i64().expect("measured").abs() < 30_000_000);

    assert_eq!(
        cluster.prints(&["ping", "2", "-c", "2"]).await.matches("node db-2 (2) at").count(),
        2
    );
    assert!(cluster.json(&["ping", "2", "-c", "1"]).await[0]["round_trip_us"].as_u64() > Some(0));

    assert_eq!(cluster.prints(&["call", "3", "echo", "back", "hello"]).await, "hello");
    let mut piped = cluster.command(&["call", "3", "echo", "back", "-"]);
    let mut piped = piped.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("started");
    let mut stdin = piped.stdin.take().expect("it is piped");
    stdin.write_all(&[0, 255, 10]).await.expect("it is read");
    drop(stdin);
    let piped =
        timeout(GENEROUS, piped.wait_with_output()).await.expect("it ends").expect("an output");
    assert_eq!(piped.stdout, [0, 255, 10]);

    let stats = cluster.prints(&["stats", "3"]).await;
    let has = |words: &[&str]| {
        stats.lines().any(|row| row.split_whitespace().zip(words).all(|(word, has)| word == *has))
    };
    assert!(has(&["3", "chinwag_members", "Live", "members"]), "{stats}");
    assert!(has(&["handles", "echo", "back", "2"]), "{stats}");
    let stats = &cluster.json(&["stats", "3"]).await[0];
    assert_eq!(stats["totals"]["chinwag_members"], 3);
    let methods = stats["methods"].as_array().expect("a list");
    let echo = methods.iter().find(|method| method["service"] == "echo").expect("it was called");
    assert_eq!((&echo["calls"], &echo["is_inbound"]), (&2.into(), &true.into()));

    // Node 1 is sure to have recorded the join of node 3, because its `Admin` extension was added
    // before node 3 started.
    let seen = cluster.json(&["why", "3"]).await;
    assert!(
        seen.iter().any(|event| event["seen_by"] == 1 && event["event"] == "joined"),
        "{seen:?}"
    );
    assert!(cluster.prints(&["completions", "bash"]).await.contains("complete -F"));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_put_out_and_leave_and_who_watches_sees_it() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let mut watching = cluster.command(&["watch", "--json"]);
    let mut watching = watching.stdout(Stdio::piped()).spawn().expect("started");
    let mut lines = BufReader::new(watching.stdout.take().expect("it is piped")).lines();
    let mut seen = async |event: &str, id: u64| loop {
        let line = timeout(GENEROUS, lines.next_line()).await.expect("a line in time");
        let line = line.expect("text").expect("it goes on");
        let line: Value = serde_json::from_str(&line).expect("JSON");
        if line["event"] == event && line["id"] == id {
            return line;
        }
    };
    seen("present", 3).await;

    assert_eq!(cluster.prints(&["evict", "3"]).await, "node db-3 (3) was evicted\n");
    assert_eq!(seen("died", 3).await["cause"], "evicted");
    let members = cluster.json(&["members"]).await;
    assert_eq!(members.len(), 3, "{members:?}");
    assert_eq!((&members[2]["state"], &members[2]["cause"]), (&"dead".into(), &"evicted".into()));
    let table = cluster.prints(&["members"]).await;
    assert!(table.lines().any(|row| row.starts_with("3   db-3  dead")), "{table}");
    let why = cluster.prints(&["why", "3"]).await;
    assert!(why.lines().any(|row| row.contains("died") && row.contains("evicted")), "{why}");

    assert_eq!(cluster.json(&["leave", "2"]).await[0]["event"], "left");
    seen("left", 2).await;
    assert_eq!(cluster.prints(&["leave", "1"]).await, "node db-1 (1) has left\n", "the last one");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_is_one_line_and_an_exit_code() {
    let cluster = Cluster::start(true, Some(Admin::ReadOnly)).await;
    let seed = cluster.nodes[0].local_addr().to_string();
    let seed = seed.as_str();
    let other = cluster.folder.path().join("other.key");
    Secret::generate().and_then(|secret| secret.write_new(&other)).expect("a new file");
    let secret = cluster.secret.clone().expect("it has one");
    let [secret, other] = [secret, other].map(|path| path.to_string_lossy().into_owned());
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let silent = silent.local_addr().expect("it is bound").to_string();
    for (args, code, part) in [
        // Nothing listens on port 1.
        (&["members", "-s", "127.0.0.1:1"][..], 3, "no member answered: 127.0.0.1:1: "),
        (&["members", "-s", "db-1"], 2, "the seed \"db-1\" is not `host:port`"),
        (&["members", "-s", &silent], 3, "no member answered"),
        (&["members", "-s", "no.such.host.invalid:7000"], 3, "no.such.host.invalid:7000"),
        (&["members", "-s", seed, "--cluster", "bank", "--secret", &secret], 1, "refused: "),
        (&["members", "-s", seed, "--cluster", "shop", "--secret", &other], 1, "secret"),
        (&["members", "-s", seed, "--cluster", "shop"], 1, "secret"),
        (&["members", "-s", seed, "--secret", "no-such-file"], 1, "no-such-file"),
    ] {
        let patience = if args.contains(&seed) { &PATIENT[..] } else { &[] };
        let (exit, line) = failure(tool(&[args, patience].concat())).await;
        assert_eq!((exit, line.contains(part)), (code, true), "{args:?}: {line}");
    }
    for (args, part) in [
        (&["ping", "9"][..], "no live member has the id 9; there are: db-1, db-2, db-3"),
        (&["stats", "9"], "no live member has the id 9"),
        (&["leave", "9"], "no live member has the id 9"),
        (&["why", "9"], "no member has seen anything of node 9"),
        (&["call", "2", "echo", "forth"], "forth"),
        (&["call", "2", "shop", "buy"], "shop"),
        (&["call", "2", "chinwag.admin", "describe"], "are typed"),
        (&["leave", "2"], "`Admin::ReadOnly`"),
        (&["evict", "2"], "`Admin::ReadOnly`"),
        (&["keys", "install", &other], "`Admin::ReadOnly`"),
        (&["keys", "remove", "00000000"], "no member accepts key 00000000"),
    ] {
        let (exit, line) = cluster.fails(args).await;
        assert_eq!((exit, line.contains(part)), (1, true), "{args:?}: {line}");
    }
    for args in [
        &["ping"][..],
        &["ping", ""],
        &["members", "--state", "asleep"],
        &["ping", "2", "-c", "0"],
        &["dance"],
        &["keys", "use", "7"],
        &[],
    ] {
        assert_eq!(ended(tool(args)).await.status.code(), Some(2), "{args:?}");
    }
    for node in &cluster.nodes {
        assert_eq!(node.members().live(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_secret_nobody_commands_unless_the_program_says_so() {
    let cluster = Cluster::start(false, Some(Admin::default())).await;
    assert_eq!(cluster.json(&["members"]).await.len(), 3);
    let (exit, line) = cluster.fails(&["keys", "list"]).await;
    assert_eq!((exit, &*line), (1, "node db-1 (1): it has no secret"));
    for command in ["leave", "evict"] {
        let (exit, line) = cluster.fails(&[command, "2"]).await;
        assert_eq!((exit, line.contains("it has no secret")), (1, true), "{line}");
    }
    let open = Cluster::start(false, Some(Admin::Open)).await;
    assert_eq!(open.prints(&["leave", "2"]).await, "node db-2 (2) has left\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_extension_the_cause_of_a_death_is_known() {
    let cluster = Cluster::start(false, None).await;
    cluster.nodes[0].evict(3).expect("it is there");
    cluster.nodes[0].wait_for(|view| view.live() == 2, GENEROUS).await.expect("it is out");
    let why = cluster.prints(&["why", "3"]).await;
    assert!(why.lines().any(|row| row.contains("died") && row.contains("evicted")), "{why}");
    let seen = &cluster.json(&["why", "3"]).await[0];
    assert_eq!((&seen["seen_by"], &seen["detail"]), (&1.into(), &"evicted, seen by 1".into()));
    assert_eq!(cluster.json(&["members"]).await[2]["cause"], "evicted");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_extension_the_members_are_seen_all_the_same() {
    let cluster = Cluster::start(false, None).await;
    // A node whose thread gets no CPU time is briefly suspected.
    let unsuspected = async {
        loop {
            let members = cluster.prints(&["members"]).await;
            if !members.contains("db-2  suspect") {
                return members;
            }
        }
    };
    let members = timeout(GENEROUS, unsuspected).await.expect("it refutes");
    assert!(members.contains("db-2  alive") && members.contains("Admin"), "{members}");
    assert_eq!(cluster.prints(&["ping", "2", "-c", "1"]).await.lines().count(), 1);
    let not_added = "its program has not added the extension `chinwag::admin::Admin`";
    for args in [
        &["stats", "2"][..],
        &["why", "2"],
        &["leave", "2"],
        &["evict", "2"],
        &["keys", "list"],
        &["keys", "use", "00000001"],
    ] {
        let (exit, line) = cluster.fails(args).await;
        assert_eq!((exit, line.contains(not_added)), (1, true), "{args:?}: {line}");
    }
    let seed = cluster.nodes[0].local_addr().to_string();
    let (exit, line) =
        failure(tool(&[&["members", "--seed", &seed, "--cluster", "bank"][..], &PATIENT].concat()))
            .await;
    let names = "the peer is in cluster \"shop\", this node in \"bank\"";
    assert_eq!((exit, line.contains(names)), (1, true), "{line}");
}
