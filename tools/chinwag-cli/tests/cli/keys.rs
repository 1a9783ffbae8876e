//! Tests of rotating a cluster's secret with the tool.

use std::fs;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use chinwag_admin::Admin;
use chinwag_tests::authority::Authority;
use chinwag_tokio::{Config, Node, Secret, Tokio};

use crate::cluster::{Cluster, GENEROUS, PATIENT, ended, failure, tool};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_changes_its_secret_and_nobody_prints_it() {
    let mut cluster = Cluster::start(true, Some(Admin::default())).await;
    let old = cluster.json(&["keys", "list"]).await[0]["key"].as_str().expect("text").to_owned();
    let file = cluster.folder.path().join("new.key");
    let path = file.to_string_lossy().into_owned();
    let mut printed = cluster.prints(&["keys", "generate", &path]).await;
    let secret = fs::read_to_string(&file).expect("it was written");
    let (exit, line) = cluster.fails(&["keys", "generate", &path]).await;
    assert_eq!((exit, line.contains("exists")), (1, true), "a secret is not overwritten: {line}");

    // Install the new key on one member only.
    let installed = Secret::from_file(&file).expect("it was written");
    let security = cluster.nodes[1].security().expect("it has a secret");
    let new = security.install(&installed).expect("there is room").to_string();
    printed += &cluster.prints(&["keys", "list"]).await;
    let row = |cells: [&str; 4]| {
        let cells = cells.map(str::to_owned);
        move |text: &str| text.lines().any(|row| row.split_whitespace().eq(cells.iter()))
    };
    assert!(row([&new, "-", "db-2", "db-1,db-3"])(&printed), "{printed}");
    assert!(row([&old, "all", "all", "-"])(&printed), "{printed}");
    let (exit, line) = cluster.fails(&["keys", "use", &new]).await;
    assert_eq!((exit, line.contains("accepted by db-1, db-3,")), (1, true), "{line}");

    let done = cluster.prints(&["keys", "install", &path]).await;
    assert_eq!(done, format!("key {new} is installed on db-1, db-2, db-3\n"));
    let (_, line) = cluster.fails(&["keys", "remove", &old]).await;
    assert!(line.contains("give the new secret"), "{line}");
    let given = cluster.secret.replace(file);
    let (_, line) = cluster.fails(&["keys", "remove", &old]).await;
    assert!(line.contains("is still used by db-1, db-2, db-3"), "{line}");
    let done = cluster.json(&["keys", "use", &new]).await;
    assert_eq!((&done[0]["event"], &done[0]["key"]), (&"used".into(), &new.as_str().into()));
    let removed = cluster.prints(&["keys", "remove", &old]).await;
    assert_eq!(removed, format!("key {old} is removed from db-1, db-2, db-3\n"));

    let keys = cluster.json(&["keys", "list"]).await;
    assert_eq!((keys.len(), &keys[0]["key"]), (1, &new.as_str().into()));
    printed += &(done[0].to_string() + &removed + &line);
    assert!(!printed.contains(secret.trim()), "{printed}");
    cluster.secret = given;
    assert_eq!(cluster.fails(&["members"]).await.0, 1, "the old secret is worth nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_sent_in_clear() {
    let cluster = Cluster::start(false, Some(Admin::Open)).await;
    let file = cluster.folder.path().join("new.key");
    Secret::generate().and_then(|secret| secret.write_new(&file)).expect("a new file");
    let (exit, line) = cluster.fails(&["keys", "install", &file.to_string_lossy()]).await;
    assert_eq!((exit, line.contains("only sent encrypted")), (1, true), "{line}");
}

/// Nodes 1 and 2 with the secrets of `files`, both using the last. Node 2 has a thread of its own.
async fn pair(files: &[String], config: Config, apart: &tokio::runtime::Runtime) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for (id, runtime) in [(1, tokio::runtime::Handle::current()), (2, apart.handle().clone())] {
        let read = |at: usize| Secret::from_file(&files[at]).expect("it was written");
        let node = Node::builder(id, ([127, 0, 0, 1], 0).into()).config(config.clone());
        let node = node.seeds(nodes.first().map(|first| first.local_addr().to_string()));
        let node = node.secret(read(1)).also_accept(read(0));
        let node = Node::from(node.start_on(Arc::new(Tokio::new(runtime))).await.expect("a port"));
        node.add_extension(Admin::default()).await.expect("it is new");
        nodes.push(node);
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == 2, GENEROUS).await.expect("they find each other");
    }
    nodes
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_paused_member_is_named_and_the_command_fails() {
    for is_declared_dead in [false, true] {
        let folder = tempfile::tempdir().expect("a folder");
        let files =
            ["old", "new"].map(|name| folder.path().join(name).to_string_lossy().into_owned());
        for file in &files {
            Secret::generate().and_then(|secret| secret.write_new(file)).expect("a new file");
        }
        let mut apart = tokio::runtime::Builder::new_multi_thread();
        let apart = apart.worker_threads(1).enable_all().build().expect("a runtime");
        let patient = Config { pause_forgiven: Duration::from_mins(10), ..Config::lan() };
        let nodes =
            pair(&files, if is_declared_dead { Config::local() } else { patient }, &apart).await;
        let keys = |at: usize| nodes[at].security().expect("it has a secret").keys();
        let [new, old] = [0, 1].map(|at| keys(0)[at].to_string());
        let seed = nodes[0].local_addr().to_string();
        // A command connects with its first secret. A connection with the old secret closes when
        // another command removes that key, so only `remove` connects with the old secret.
        let command = |args: &[&str], timeout| {
            let shown = usize::from(args[0] != "remove");
            let given = ["-s", &seed, "--secret", &files[shown], "--secret", &files[1 - shown]];
            tool(&[&["keys"], args, &given, &["--timeout", timeout]].concat())
        };
        // A dead member is not asked, so the timeout expires only for a paused one.
        let timeout = if is_declared_dead { "50s" } else { "20s" };

        let (resume, paused) = mpsc::channel::<()>();
        apart.spawn(async move { paused.recv() });
        if is_declared_dead {
            nodes[0].wait_for(|view| view.live() == 1, GENEROUS).await.expect("it is silent");
        }
        let (removed, listed, used) = tokio::join!(
            failure(command(&["remove", &old], timeout)),
            ended(command(&["list"], timeout)),
            ended(command(&["use", &new], timeout)),
        );
        let named = if is_declared_dead { "2 died" } else { "no answer came from 2" };
        assert_eq!((removed.0, removed.1.contains(named)), (1, true), "{}", removed.1);
        assert_eq!((keys(0).len(), keys(1).len()), (1, 2));
        assert_eq!(listed.status.code(), Some(i32::from(!is_declared_dead)), "{listed:?}");
        assert!(used.status.success(), "the silent member announces the key: {used:?}");
        assert!(String::from_utf8_lossy(&used.stdout).contains("running guests need"));
        if is_declared_dead {
            let repeated = ended(command(&["remove", &old, "--ignore-dead"], "60s")).await;
            assert!(repeated.status.success(), "{repeated:?}");
        }

        drop(resume);
        nodes[0].wait_for(|view| view.live() == 2, GENEROUS).await.expect("it is back");
        let removed = ended(command(&["remove", &old], "60s")).await;
        assert!(removed.status.success() && keys(1).len() == 1, "{removed:?}");
        apart.shutdown_background();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tool_gets_into_a_cluster_with_certificates() {
    let authority = Authority::new("chinwag", [1, 99]);
    let file = |name: &str| authority.path(name).to_string_lossy().into_owned();
    let node = Node::builder(1, ([127, 0, 0, 1], 0).into()).certificates(authority.certificates(1));
    let node = node.secret(Secret::from_bytes([1; 32])).start().await.expect("a free port");
    node.add_extension(Admin::default()).await.expect("it is new");
    let seeds = format!(" {0}, {0},", node.local_addr());
    let (cert, key, ca) = (file("99.pem"), file("99.key"), file("roots.pem"));
    let given = ["-s", &seeds, "--trust-domain", "example.org", "--cert", &cert, "--key", &key];
    let with = |args: &[&str]| tool(&[&given, args, &PATIENT].concat());
    let in_use = node.security().expect("it has a secret").key_in_use().to_string();
    for args in [&["ping", "1", "-c", "1", "--id", "99"][..], &["keys", "use", &in_use]] {
        let output = ended(with(&[args, &["--ca", &ca]].concat())).await;
        assert!(output.status.success(), "{output:?}");
    }
    let no_domain = ["members", "-s", &seeds, "--cert", &cert, "--key", &key, "--ca", &ca];
    let (_, why) = failure(tool(&no_domain)).await;
    let parts = ["spiffe://chinwag/chinwag/ID", "example.org/chinwag/99", "trust domain"];
    assert!(parts.iter().all(|part| why.contains(part)), "{why}");
    for (args, part) in [(&["members"][..], "`--ca`"), (&["members", "--ca", &key], "99.key")] {
        let (exit, line) = failure(with(args)).await;
        assert_eq!((exit, line.contains(part)), (2, true), "{line}");
    }
}
