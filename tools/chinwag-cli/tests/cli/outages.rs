//! The page of `serve` while the tool or the cluster is away.

use std::process::Stdio;

use chinwag_admin::Admin;
use chinwag_tokio::Secret;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::Child;

use crate::browser::Browser;
use crate::cluster::{Cluster, eventually, unused_addr};
use crate::serve::serve;

const VERDICT: &str = "document.getElementById('verdict')?.innerText";
const IS_LIVE: &str = "document.title === 'shop: 3 members'";

fn signal(tool: &Child, signal: Signal) {
    let pid = tool.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    kill_process(pid.expect("it runs"), signal).expect("it is a child");
}

/// Waits until the verdict and the tab's title say that the data is old, and its age grows.
async fn is_old(browser: &mut Browser, cause: &str) {
    browser
        .shows(&format!(r"/^Not live: .*{cause}\. The data is .*\ds old/.test({VERDICT})"))
        .await;
    browser.shows(r"/^Not live, .*\ds old: shop$/.test(document.title)").await;
    let title = browser.evaluate("document.title").await;
    browser.shows(&format!("document.title !== {title}")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn old_data_is_called_old() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let (mut tool, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows(&format!("{IS_LIVE} && {VERDICT} === 'Every reported part can serve'")).await;

    // After the host has slept for an hour, no request has failed, and yet the data is old.
    let title = browser.evaluate("arrived -= 3600000; drawVerdict(); document.title").await;
    assert!(title.as_str().is_some_and(|title| title.starts_with("Not live, 1h")), "{title}");
    browser.shows(IS_LIVE).await;

    signal(&tool, Signal::STOP);
    is_old(&mut browser, "does not answer").await;
    signal(&tool, Signal::CONT);
    browser.shows(IS_LIVE).await;

    signal(&tool, Signal::STOP);
    for node in &cluster.nodes {
        node.shutdown().await;
    }
    signal(&tool, Signal::CONT);
    is_old(&mut browser, "no member answers").await;
    browser.evaluate("document.querySelector('#members button').click()").await;
    let detail = "document.getElementById('detail').innerText";
    browser.shows(&format!("{detail}.includes('Nobody could be asked')")).await;
    browser
        .shows(&format!(r"/Uptime\s+–/.test({detail}) && !/State\s+alive/.test({detail})"))
        .await;
    let rows = "[...document.querySelectorAll('#members tr')]";
    browser.shows(&format!("{rows}.every(row => row.cells[3].innerText === '–')")).await;

    tool.kill().await.expect("it runs");
    is_old(&mut browser, "does not answer").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_outdated_secret_of_the_tool_is_no_outage() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let (_tool, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows(IS_LIVE).await;

    let keyrings = cluster.nodes.iter().map(|node| node.security().expect("it has a secret"));
    let keyrings = Vec::from_iter(keyrings);
    let old = keyrings[0].key_in_use();
    let secret = Secret::generate().expect("random bytes");
    let new = Vec::from_iter(keyrings.iter().map(|it| it.install(&secret).expect("there is room")));
    for keyring in &keyrings {
        keyring.use_key(new[0]).expect("it is installed");
    }

    // At first only one member refuses the tool.
    let health = "document.getElementById('health').innerText";
    let is_not_down = format!("!/down|silent/.test({health})");
    keyrings[2].remove_anyway(old).expect("it is not in use");
    browser.shows(&format!("{health}.includes('2 ready, 1 unknown') && {is_not_down}")).await;

    for keyring in &keyrings[..2] {
        keyring.remove_anyway(old).expect("it is not in use");
    }
    is_old(&mut browser, "secret or certificate").await;
    browser.shows(&format!("{health}.includes('3 unknown') && {is_not_down}")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn scenes_pass_a_thin_link() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let (_tool, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows(&format!("{IS_LIVE} && scene.status !== null")).await;

    // The link takes 8 s for a scene, and so longer than the page waits for an answer to begin.
    let rate = browser.evaluate("JSON.stringify(scene).length / 8").await;
    let link = json!({
        "offline": false, "latency": 0, "downloadThroughput": rate, "uploadThroughput": -1,
    });
    browser.call("Network.enable", json!({})).await;
    browser.call("Network.emulateNetworkConditions", link).await;
    for _ in 0..2 {
        let version = browser.evaluate("scene.version").await;
        browser.shows(&format!("scene.version > {version}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restarted_tool_shows_no_old_event() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let listen = unused_addr().to_string();
    let start = || {
        let mut command = cluster.command(&["serve", "--listen", &listen]);
        command.stdout(Stdio::null()).spawn().expect("started")
    };
    let mut tool = start();
    eventually(async || TcpStream::connect(&listen).await.map_err(|error| error.to_string())).await;
    browser.open(&format!("http://{listen}/")).await;
    browser.shows(IS_LIVE).await;
    cluster.nodes[2].leave().await.expect("it runs");
    let events = "document.getElementById('events').closest('section').innerText";
    browser.shows(&format!("{events}.includes('left')")).await;

    tool.kill().await.expect("it runs");
    let _tool = start();
    let is_empty = format!("{events}.includes('Nothing has happened')");
    browser.shows(&format!("{is_empty} && !{events}.includes('left')")).await;
}
