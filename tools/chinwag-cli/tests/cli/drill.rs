//! An outage of five processes of `queue`, as the tool, its page and Prometheus see it. The nodes
//! 1 to 3 vote for Raft and the leases, and all five for the store.

mod lost_disks;
mod processes;
mod prometheus;

use std::io::{self, Write as _};

use chinwag_tokio::Code;
use queue::QueueClient;
use rustix::process::Signal;
use serde_json::Value;

use self::processes::{HAS_FAULTS, IDS, Queues};
use self::prometheus::{Scrape, check, promtool};
use crate::browser::Browser;
use crate::cluster::{GENEROUS, ended, eventually, texts};
use crate::serve::{fits_each_screen, serve_with};

const HEALTHY: [&str; 3] = ["ok 3/3", "ok 3/3", "ok 5/5"];
const HEALTHY_FOUR: [&str; 3] = ["ok 3/3", "ok 3/3", "ok 4/4"];

/// How long each state lasts for Prometheus, in seconds. It exceeds the wait of every alert.
const LASTING: usize = 65 * 60;

async fn start() -> Option<Queues> {
    let has_promtool = promtool().arg("--version").output().await.is_ok();
    let Some(mut queues) = Queues::new().filter(|_| has_promtool) else {
        let _ = writeln!(io::stderr(), "skipped: the drill needs promtool, and `queue` built");
        return None;
    };
    IDS.into_iter().for_each(|id| queues.start(id));
    parts_are(&queues, HEALTHY).await;
    Some(queues)
}

/// Waits until the leases, Raft and the store have these states and voters. Checks the exit code.
async fn parts_are(queues: &Queues, expected: [&str; 3]) {
    let is_any_down = expected.iter().any(|it| it.starts_with("down"));
    let code = eventually(async || {
        let output = ended(queues.tool(&["status", "--json"])).await;
        let (out, err) = texts(&output);
        let lines = out.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        // The set-up of a starting node waits for a part that is down.
        let lines = lines.filter(|line| !(is_any_down && line["part"] == "set-up"));
        let parts = lines.filter(|line| line["kind"] == "part").map(|part| {
            let count = |key| part[key].as_array().expect("ids").len();
            let state = part["state"].as_str().expect("text");
            format!("{state} {}/{}", count("answering"), count("voters"))
        });
        let parts = Vec::from_iter(parts);
        let fits = parts.len() == 3 && parts.iter().zip(expected).all(|(a, b)| a.starts_with(b));
        fits.then_some(output.status.code()).ok_or(out + &err)
    });
    assert_eq!(code.await, Some(is_any_down.into()));
}

async fn status_says(queues: &Queues, text: &str) {
    eventually(async || {
        let (screen, _) = texts(&ended(queues.tool(&["status"])).await);
        screen.contains(text).then_some(()).ok_or(screen)
    })
    .await;
}

/// Waits until the metrics, if they stayed as they are, would fire exactly these alerts.
async fn alerts_are(queues: &Queues, expected: &[&str]) {
    eventually(async || check(&[(queues.scrape().await, LASTING)], expected).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn each_outage_is_named_and_fires_its_alerts() {
    let Some(mut queues) = start().await else { return };
    prometheus::assert_has_all_metrics(&queues.page(1).await);
    alerts_are(&queues, &[]).await;
    if HAS_FAULTS {
        a_hung_disk_is_noticed(&queues).await;
    } else {
        let _ = writeln!(io::stderr(), "skipped: the drill's hung disk and cut link need glibc");
    }

    queues.stop(3, Signal::KILL).await;
    parts_are(&queues, ["degraded 2/3", "degraded 2/3", "degraded 4/5"]).await;
    let minority = ["NoSpareVoter leases", "NoSpareVoter raft queue.jobs", "PurgesStopped"];
    alerts_are(&queues, &minority).await;

    queues.stop(2, Signal::KILL).await;
    parts_are(&queues, ["down 1/3", "down 1/3", "degraded 3/5"]).await;
    status_says(&queues, "no majority; missing: 2, 3").await;
    status_says(&queues, "on 1: the replica hears no leader").await;
    let majority = [
        "MajorityLost leases",
        "MajorityLost raft queue.jobs",
        "ConditionUnmet leases",
        "ConditionUnmet raft queue.jobs",
        "RefusesCalls raft queue.jobs",
        "NoSpareVoter store",
        "PurgesStopped",
    ];
    alerts_are(&queues, &majority).await;
    the_page_shows_the_outage(&queues).await;
    let mut backup = queues.tool(&["raft", "backup", "queue.jobs", "rescued"]);
    backup.current_dir(&queues.folder);
    let refused = ended(backup).await;
    assert_eq!(refused.status.code(), Some(1));
    assert!(texts(&refused).1.contains("majority"), "{refused:?}");
    assert!(!queues.folder.path().join("rescued").exists());

    queues.start(2);
    queues.start(3);
    parts_are(&queues, HEALTHY).await;
    queues.stop(5, Signal::KILL).await;
    parts_are(&queues, ["ok 3/3", "ok 3/3", "degraded 4/5"]).await;
    status_says(&queues, "purges have stopped, waiting for 5").await;
    alerts_are(&queues, &["PurgesStopped"]).await;
    if HAS_FAULTS {
        a_cut_link_is_noticed(&queues).await;
    }

    for args in [&["store", "forget", "5"][..], &["stats", "1"], &["keys", "list"]] {
        eventually(async || {
            let output = ended(queues.tool(args)).await;
            output.status.success().then_some(()).ok_or(texts(&output).1)
        })
        .await;
    }
    parts_are(&queues, HEALTHY_FOUR).await;
    alerts_are(&queues, &[]).await;
    // These checks reuse the cluster. As separate tests they would start a second one, and a small
    // host lacks the CPU time for both.
    an_orderly_rollout_fires_no_alert(&mut queues).await;
    the_death_of_all_nodes_is_critical(&mut queues).await;
}

/// Hangs the disk of node 3, and leaves it so.
async fn a_hung_disk_is_noticed(queues: &Queues) {
    let guest = queues.guest().await;
    let queue = QueueClient(guest.client(4).timeout(GENEROUS));
    queues.hang_disk(3);
    eventually(async || {
        queue.set_limit("acme".into(), 9).await.map_err(|it| it.to_string())?;
        queue.submit(1, "acme".into()).await.map_err(|it| it.to_string())
    })
    .await;
    parts_are(queues, ["ok 3/3", "degraded 2/3", "degraded 4/5"]).await;
    let alerts = [
        "NoSpareVoter raft queue.jobs",
        "ConditionUnmet raft queue.jobs",
        "ConditionUnmet store",
        "RefusesCalls raft queue.jobs",
        "RefusesCalls store",
        "NotReady",
        "PurgesStopped",
    ];
    tokio::join!(alerts_are(queues, &alerts), work_goes_around(queues, 3, 1));
}

/// Cuts the link between the leader and a follower, and then mends it. Node 5 is down.
async fn a_cut_link_is_noticed(queues: &Queues) {
    let leader = eventually(async || {
        for id in 1..=3 {
            if queues.page(id).await.contains("\nchinwag_raft_replicas_leading 1\n") {
                return Ok(id);
            }
        }
        Err("no node leads".to_owned())
    });
    let leader = leader.await;
    let follower = leader % 3 + 1;
    queues.cut_link(leader, follower);
    parts_are(queues, ["", "degraded 2/3", "degraded"]).await;
    let alerts = [
        "NoSpareVoter raft queue.jobs",
        "ConditionUnmet raft queue.jobs",
        "RefusesCalls raft queue.jobs",
        "PurgesStopped",
    ];
    tokio::join!(alerts_are(queues, &alerts), work_goes_around(queues, follower, follower % 3 + 1));
    queues.end_faults(leader);
    queues.end_faults(follower);
}

/// Waits until the voter `broken` refuses calls and has given up its slots. The voter `needed` may
/// not be stopped meanwhile.
async fn work_goes_around(queues: &Queues, broken: usize, needed: usize) {
    let output = ended(queues.tool(&["status", "--without", &needed.to_string()])).await;
    assert_eq!(output.status.code(), Some(1), "{:?}", texts(&output));
    let guest = queues.guest().await;
    let client = |id| QueueClient(guest.client(id as u64).timeout(GENEROUS));
    eventually(async || {
        let workers = client(needed).workers().await.map_err(|it| it.to_string())?;
        let workers = workers.into_owned().expect("a list");
        let has_moved = workers.len() == 8 && !workers.contains(&(broken as u64));
        has_moved.then_some(()).ok_or(format!("the workers are {workers:?}"))
    })
    .await;
    eventually(async || match client(broken).submit(2, "acme".into()).await {
        Err(status) if status.code == Code::Unavailable && status.message.contains("not ready") => {
            Ok(())
        }
        other => Err(format!("node {broken} does not refuse: {other:?}")),
    })
    .await;
}

/// Prometheus either keeps the dead nodes as targets, or service discovery removes them.
async fn the_death_of_all_nodes_is_critical(queues: &mut Queues) {
    let alive = (settled(queues).await, 60);
    for id in 1..=4 {
        queues.stop(id, Signal::KILL).await;
    }
    let down = [alive.clone(), (queues.scrape().await, 150)];
    let parts = ["MajorityLost leases", "MajorityLost raft queue.jobs", "MajorityLost store"];
    let alerts = [&parts[..], &["ClusterGone"]].concat();
    check(&down, &alerts).await.unwrap_or_else(|why| panic!("{why}"));
    let removed = [alive, (Scrape::default(), 150)];
    check(&removed, &["ClusterGone"]).await.unwrap_or_else(|why| panic!("{why}"));
}

async fn the_page_shows_the_outage(queues: &Queues) {
    let Some(mut browser) = Browser::start() else { return };
    let (_server, url) = serve_with(|args| queues.tool(args)).await;
    browser.open(&url).await;
    for text in ["leases, raft queue.jobs cannot serve", "missing: 2, 3", "hears no leader"] {
        let top = "document.querySelector('main > :first-child')?.innerText";
        browser.shows(&format!("{top}.includes('{text}')")).await;
    }
    fits_each_screen(&mut browser).await;
}

/// For Prometheus, each node is down for two and a half minutes, and takes half a minute to start.
async fn an_orderly_rollout_fires_no_alert(queues: &mut Queues) {
    let mut history = vec![(settled(queues).await, 600)];
    for id in 1..=4 {
        queues.stop(id, Signal::TERM).await;
        history.push((queues.scrape().await, 30));
        let voters = if id <= 3 { "degraded 2/3" } else { "ok 3/3" };
        parts_are(queues, [voters, voters, ""]).await;
        history.push((settled(queues).await, 120));
        queues.start(id);
        history.push((queues.scrape().await, 30));
        parts_are(queues, HEALTHY_FOUR).await;
        history.push((settled(queues).await, 30));
    }
    check(&history, &[]).await.unwrap_or_else(|why| panic!("{why}"));
}

/// Waits for a scrape that fires no alert, and returns it. Callers repeat a scrape for minutes of
/// Prometheus's time, so it must not show a brief disagreement between the nodes.
async fn settled(queues: &Queues) -> Scrape {
    eventually(async || {
        let history = [(queues.scrape().await, 150)];
        check(&history, &[]).await?;
        let [(scrape, _)] = history;
        Ok(scrape)
    })
    .await
}
