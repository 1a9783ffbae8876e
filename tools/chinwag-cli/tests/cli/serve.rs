//! Tests of `serve`: the page in a real browser, and its access checks.

use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;

use chinwag_admin::Admin;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::browser::Browser;
use crate::cluster::{Back, Cluster, Echo, GENEROUS, any_port};
use crate::pods::{self, fleet, pod};
use crate::store::two_of_three;

/// Starts `serve` on a free port, and returns the process and the page's URL.
pub(crate) async fn serve(cluster: &Cluster) -> (Child, String) {
    serve_with(|args| cluster.command(args)).await
}

pub(crate) async fn serve_with(tool: impl Fn(&[&str]) -> Command) -> (Child, String) {
    let mut command = tool(&["serve", "--listen", "127.0.0.1:0", "--json"]);
    let mut server = command.stdout(Stdio::piped()).spawn().expect("started");
    let mut lines = BufReader::new(server.stdout.take().expect("it is piped")).lines();
    let line = timeout(GENEROUS, lines.next_line()).await.expect("a line in time");
    let line: Value = serde_json::from_str(&line.expect("text").expect("a line")).expect("JSON");
    (server, line["url"].as_str().expect("text").to_owned())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_page_shows_members_their_calls_and_what_happens_to_them() {
    let Some(mut browser) = Browser::start() else {
        // Writing to stderr directly bypasses the test harness's capture.
        let _ = writeln!(io::stderr(), "skipped: the page of `serve`: no Chromium is on PATH");
        return;
    };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let client = cluster.nodes[0].client::<Echo>(2);
    let calls = tokio::spawn(async move {
        loop {
            let _ = client.call_method::<Back>(&b"hello".to_vec().into()).await;
            sleep(Duration::from_millis(20)).await;
        }
    });
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows("document.querySelectorAll('#members tr').length === 3").await;
    browser.shows("document.querySelectorAll('#ring .member.alive').length === 3").await;
    let call = "document.querySelector('#ring .call')?.textContent";
    browser.shows(&format!("{call}?.startsWith('db-1 (1) → db-2 (2): ') === true")).await;
    browser.shows("document.getElementById('status').textContent === 'live'").await;

    cluster.nodes[0].evict(3).expect("it is there");
    browser.shows("document.getElementById('gone').innerText.includes('evicted')").await;
    browser.shows("document.querySelectorAll('#ring .member.dead').length === 1").await;
    browser.shows("document.getElementById('events').innerText.includes('db-3 (3)')").await;
    browser.evaluate("document.querySelector('#gone button').click()").await;
    browser.shows("document.getElementById('why').innerText.includes('died')").await;

    fits_each_screen(&mut browser).await;
    // A phone shows no headings, so each row must say that its member is only a witness.
    resize(&mut browser, 360).await;
    browser.shows(r"/died\s+seen by db-/.test(document.getElementById('why').innerText)").await;

    let note = "scene.gone[0].death = 'silence, seen by db-1'; draw(); byId('gone-note').innerText";
    let note = browser.evaluate(note).await;
    assert!(note.as_str().is_some_and(|note| note.contains("beyond a partition")), "{note}");

    let mut backs = Vec::new();
    for (scheme, width) in [("light", 1_300), ("dark", 400)] {
        let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
        browser.call("Emulation.setEmulatedMedia", json!({ "features": features })).await;
        resize(&mut browser, width).await;
        browser.shows("document.documentElement.scrollWidth <= innerWidth").await;
        backs.push(browser.evaluate("getComputedStyle(document.body).backgroundColor").await);
    }
    assert_ne!(backs[0], backs[1], "there is a dark page");
    calls.abort();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn without_the_extension_the_page_says_that_calls_are_unknown() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(false, None).await;
    cluster.nodes[0].evict(3).expect("it is there");
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser
        .shows("/^Calls are unknown.*Admin/.test(document.querySelector('#legend')?.innerText)")
        .await;
    browser.shows("document.getElementById('summary').innerText.includes('calls unknown')").await;
    browser.shows("!document.body.innerText.includes('`')").await;
    browser.shows("document.getElementById('gone').innerText.includes('evicted')").await;
    browser.evaluate("document.querySelector('#gone button').click()").await;
    browser.shows("document.getElementById('why').innerText.includes('died')").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_page_shows_long_names_whole() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = fleet(3, false).await;
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    let names = "[...document.querySelectorAll('#members button')]";
    let pods = [0, 1, 2].map(pod).join(",");
    browser.shows(&format!("{names}.map(name => name.innerText).join() === '{pods}'")).await;
    cluster.nodes[0].set_metadata_entry("role", &"database".repeat(20)).expect("it fits");
    cluster.nodes[0].condition("cache".repeat(30)).set_waiting("cold".repeat(50));
    browser.evaluate(&format!("{names}[0].click()")).await;
    browser.shows("document.getElementById('facts').innerText.includes('role=database')").await;
    browser.shows("document.getElementById('health').innerText.includes('coldcold')").await;
    fits_each_screen(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_ring_tells_hosts_of_one_domain_apart() {
    let Some(mut browser) = Browser::start() else { return };
    let mut cluster = Cluster::empty(false);
    for number in 201..=203 {
        let name = format!("ip-10-120-33-{number}.eu-central-1.compute.internal");
        let node = pods::start(&cluster, &name).await;
        cluster.nodes.push(node);
    }

    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    let labels = "[...document.querySelectorAll('.member text')].map(label => label.textContent)";
    browser.shows(&format!("{labels}.join() === '3-201,3-202,3-203'")).await;
    fits_each_screen(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn backticks_mark_code_in_messages_but_not_in_names_or_metadata() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let node = cluster.start_node(4, "<b>`x`</b>", any_port()).await;
    node.add_extension(Admin::default()).await.expect("it is new");
    node.set_metadata_entry("start", "`date`").expect("it fits");
    let cache = node.condition("cache");
    cache.set_waiting("run `warm` <i>now</i>");

    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    let health = "document.getElementById('health')?.innerText";
    browser.shows(&format!("{health}.includes('on <b>`x`</b>: run warm <i>now</i>')")).await;
    browser.shows("document.querySelector('#health code')?.innerText === 'warm'").await;

    browser.evaluate(r#"document.querySelector('#members [data-member="4"]').click()"#).await;
    browser.shows("document.getElementById('who').innerText === '<b>`x`</b> (4)'").await;
    browser.shows("document.getElementById('facts').innerText.includes('start=`date`')").await;
    assert_eq!(browser.evaluate("document.querySelectorAll('b, i').length").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_title_of_the_tab_shows_an_outage() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let cache = cluster.nodes[1].condition("cache");
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows("document.title === '✖ shop: cache cannot serve'").await;

    cache.set_ready();
    browser.shows("document.title === 'shop: 3 members'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_unready_member_does_not_look_healthy_in_the_table_or_the_graph() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let cache = cluster.nodes[1].condition("cache");
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    let states = "[...document.querySelectorAll('#members tr')].map(row => row.cells[2].innerText)";
    let circles = "[...document.querySelectorAll('.member circle')]";
    let colours = format!("new Set({circles}.map(circle => getComputedStyle(circle).stroke)).size");
    browser.shows(&format!("{states}.join() === 'alive,unready,alive' && {colours} === 2")).await;
    cache.set_ready();
    browser.shows(&format!("{states}.join() === 'alive,alive,alive' && {colours} === 1")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_headline_names_a_degraded_part() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let _stores = two_of_three(&cluster).await;
    cluster.nodes[0].evict(3).expect("it is there");
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows("document.getElementById('verdict')?.innerText.endsWith('serving: store')").await;
    browser.shows("document.title === '⚠ shop: degraded, but serving: store'").await;
    browser.shows("document.getElementById('warning').innerText.includes('only on db-3')").await;
    browser.shows("document.getElementById('members-head').innerText.includes('Uptime')").await;
    fits_each_screen(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_click_and_a_selection_survive_a_redraw() {
    let Some(mut browser) = Browser::start() else { return };
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let (_server, url) = serve(&cluster).await;
    browser.open(&url).await;
    browser.shows("document.querySelectorAll('.member circle').length === 3").await;
    browser.shows("!document.getElementById('health').hidden").await;
    let redraw = async |browser: &mut Browser| {
        let version = browser.evaluate("scene.version").await;
        browser.shows(&format!("scene.version > {version}")).await;
    };

    let circle = "document.querySelector('.member circle')";
    browser.evaluate(&format!("{circle}.scrollIntoView()")).await;
    for kind in ["mousePressed", "mouseReleased"] {
        let place = browser.evaluate(&format!("{circle}.getBoundingClientRect().toJSON()")).await;
        let [x, y] = ["x", "y"].map(|axis| place[axis].as_f64().expect("a number") + 20.0);
        let mouse = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 });
        browser.call("Input.dispatchMouseEvent", mouse).await;
        redraw(&mut browser).await;
    }
    assert_eq!(browser.evaluate("document.getElementById('who').innerText").await, "db-1 (1)");

    for (selector, text) in [("#facts dd:last-child", "role=db"), ("#cluster", "shop")] {
        let place = format!("document.querySelector('{selector}').firstChild");
        let select =
            format!("getSelection().setBaseAndExtent({place}, 0, {place}, {place}.length)");
        browser.evaluate(&select).await;
        redraw(&mut browser).await;
        assert_eq!(browser.evaluate("String(getSelection())").await, text);
    }
}

/// Checks that no name is cut off, that neither the page nor a table scrolls sideways, and that no
/// word breaks.
pub(crate) async fn fits_each_screen(browser: &mut Browser) {
    for width in [1_300, 1_000, 960, 700, 545, 360] {
        resize(browser, width).await;
        let boxes = "[...document.querySelectorAll('html, section, .scroll, button')]";
        let fit = format!("{boxes}.every(box => box.scrollWidth <= box.clientWidth)");
        browser.shows(&format!("innerWidth === {width} && {fit}")).await;
        assert_eq!(browser.evaluate(BROKEN_WORDS).await, json!([]), "at {width} px");
    }
}

async fn resize(browser: &mut Browser, width: u32) {
    let screen = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", screen).await;
}

/// JavaScript that returns the words of ordinary length that lie on more than one line.
const BROKEN_WORDS: &str = r"
    [...document.querySelectorAll('main :not(svg *)')].flatMap(box => [...box.childNodes])
        .filter(node => node instanceof Text)
        .flatMap(text => [...text.data.matchAll(/\w+/g)].filter(word => {
            const range = new Range();
            range.setStart(text, word.index);
            range.setEnd(text, word.index + word[0].length);
            return word[0].length <= 20 && range.getClientRects().length > 1;
        }).map(word => word[0]))";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn only_a_local_name_gets_the_page() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let (_server, url) = serve(&cluster).await;
    let addr = url.trim_start_matches("http://").trim_end_matches('/').to_owned();
    let ask = async |line: &str, host: &str| {
        let mut stream = TcpStream::connect(&addr).await.expect("it listens");
        let request = format!("{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut answer = String::new();
        let read = timeout(GENEROUS, stream.read_to_string(&mut answer)).await;
        read.expect("it answers in time").expect("text");
        answer
    };
    for (line, host, status) in [
        ("GET /", &*addr, "200"),
        ("GET /", "localhost", "200"),
        ("GET /", "attacker.example", "403"),
        ("GET /scene?after=", "attacker.example", "403"),
        ("GET /why/2", "10.0.0.1", "403"),
        ("POST /", &addr, "405"),
        ("GET /else", &addr, "404"),
    ] {
        let answer = ask(line, host).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{line} {host}: {answer}");
    }
    let scene = ask("GET /scene", &addr).await;
    let (_, scene) = scene.split_once("\r\n\r\n").expect("a body");
    let scene: Value = serde_json::from_str(scene).expect("JSON");
    assert_eq!((&scene["cluster"], &scene["members"][2]["id"]), (&"shop".into(), &"3".into()));

    let (exit, line) = cluster.fails(&["serve", "--listen", &addr]).await;
    assert_eq!((exit, line.contains("cannot listen on")), (1, true), "{line}");
}
