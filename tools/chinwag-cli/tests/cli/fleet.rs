//! Tests of the tool with a fleet whose ids are made from the names of pods.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chinwag_admin::wire::{Description, GoneMember, Keys, ListGone, ListKeys};
use chinwag_admin::{Administration, Describe};
use chinwag_tokio::cluster::Cause;
use chinwag_tokio::server::{Handler, Methods};
use chinwag_tokio::{Context, NodeId, Secret, Service, Status, View};
use serde_json::Value;
use tokio::time::timeout;

use crate::cluster::{Cluster, GENEROUS, ended, eventually, tool};
use crate::pods::{assert_no_ids, fleet, pod, sees, start};

#[tokio::test(flavor = "multi_thread")]
async fn every_command_takes_a_name_and_prints_names() {
    let cluster = fleet(4, true).await;
    let [first, called, evicted, leaving] = [0, 1, 2, 3].map(pod);
    assert_eq!(cluster.prints(&["call", &called, "echo", "back", "hello"]).await, "hello");
    assert!(cluster.prints(&["stats", &called]).await.contains("echo"));
    let pinged = cluster.prints(&["ping", &called, "-c", "1"]).await;
    assert!(pinged.starts_with(&format!("node {called} at 127.0.0.1:")), "{pinged}");
    assert_eq!(cluster.prints(&["leave", &leaving]).await, format!("node {leaving} has left\n"));
    for node in &cluster.nodes[..3] {
        sees(node, 3).await;
    }
    assert_eq!(cluster.prints(&["evict", &evicted]).await, format!("node {evicted} was evicted\n"));

    let why = cluster.prints(&["why", &evicted]).await;
    assert!(why.contains(&first) && why.contains("evicted, seen by checkout-service"), "{why}");
    assert_no_ids(&why);
    let secret = cluster.secret.as_ref().expect("it has one").to_string_lossy();
    let installed = cluster.prints(&["keys", "install", &secret]).await;
    assert!(installed.contains(&first) && installed.contains(&called), "{installed}");
    assert_no_ids(&installed);
    let (exit, line) = cluster.fails(&["ping", "x0001"]).await;
    let unknown = format!("no live member has the name x0001; there are: {called}, {first}");
    assert_eq!((exit, line), (1, unknown));

    let is_exact = |line: &Value, key: &str| {
        line[key].as_u64().is_some_and(|id| line[format!("{key}_str")] == id.to_string().as_str())
    };
    let members = cluster.json(&["members"]).await;
    assert!(members.len() == 4 && members.iter().all(|line| is_exact(line, "id")), "{members:?}");
    let observer = members[2]["observers_name"][0].as_str().expect("the latest end is first");
    assert_eq!(members[2]["observers_str"][0], NodeId::from_name(observer).to_string());
    assert!(cluster.json(&["why", &evicted]).await.iter().all(|line| is_exact(line, "seen_by")));
    assert!(is_exact(&cluster.json(&["stats", &called]).await[0]["connections"][0], "peer"));
    assert_eq!(cluster.json(&["keys", "list"]).await[0]["used_by_str"][0], members[0]["id_str"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_left_do_not_bury_the_live_ones() {
    let mut cluster = fleet(14, false).await;
    for node in cluster.nodes.split_off(2) {
        node.leave().await.expect("it is the first time");
    }
    sees(&cluster.nodes[0], 2).await;
    let table = cluster.prints(&["members"]).await;
    assert_eq!(table.lines().count(), 1 + 2 + 5 + 1, "{table}");
    assert!(table.ends_with("7 more left earlier: `--state left` lists them all\n"), "{table}");
    for (states, rows) in [("live", 2), ("left", 12), ("alive,suspect,dead", 2), ("all", 14)] {
        assert_eq!(cluster.prints(&["members", "--state", states]).await.lines().count(), 1 + rows);
        assert_eq!(cluster.json(&["members", "--state", states]).await.len(), rows);
    }
    assert_eq!(cluster.json(&["members"]).await.len(), 14, "programs get every line");
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_forges_no_row() {
    let mut cluster = fleet(1, false).await;
    let node = start(&cluster, "a\n7  forged  alive\u{202e}").await;
    cluster.nodes.push(node);
    sees(&cluster.nodes[0], 2).await;
    let table = cluster.prints(&["members"]).await;
    assert!(table.lines().count() == 3 && table.contains("a�7  forged  alive�"), "{table}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_with_spaces_is_quoted() {
    let mut cluster = fleet(1, false).await;
    let node = start(&cluster, "my db").await;
    node.set_metadata_entry("note", "was role=db").expect("it fits");
    node.set_metadata_entry("x=y", "\"z\"").expect("it fits");
    cluster.nodes.push(node);
    eventually(async || {
        let table = cluster.prints(&["members"]).await;
        let parts = [r#"  "my db"  "#, r#"note="was role=db""#, r#""x=y"="\"z\"""#];
        parts.iter().all(|part| table.contains(part)).then_some(()).ok_or(table)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_says_what_the_text_says() {
    let cluster = fleet(3, true).await;
    let key = cluster.json(&["keys", "list"]).await.remove(0)["key"].take();
    let used = cluster.json(&["keys", "use", key.as_str().expect("text")]).await;
    assert!(used[0]["note"].to_string().contains("running guests need"), "{used:?}");
    let pinged = cluster.json(&["ping", &pod(0), "-c", "1"]).await;
    assert_eq!(pinged[0]["addr"], cluster.nodes[0].local_addr().to_string());

    assert!(cluster.nodes[2].remove_service::<Administration>());
    let text = cluster.prints(&["why", &pod(1)]).await;
    let lines = cluster.json(&["why", &pod(1)]).await;
    let unasked = lines.iter().find(|line| line["name"] == pod(2)).expect("it is named");
    let error = unasked["error"].as_str().expect("a reason");
    assert!(text.contains(&format!("node {}: {error}", pod(2))), "{text}");
}

/// Stands in for `Admin` on one node.
enum Stand {
    /// Counts the requests, and answers none.
    Hung(Arc<AtomicUsize>),
    /// Remembers a death that no other node knows of.
    Witness,
}

impl Service for Stand {
    const NAME: &'static str = Administration::NAME;

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Describe>().add::<ListGone>().add::<ListKeys>();
    }
}

impl Stand {
    async fn answer<R>(&self, answer: R) -> Result<R, Status> {
        let Self::Hung(asked) = self else { return Ok(answer) };
        asked.fetch_add(1, Ordering::SeqCst);
        std::future::pending().await
    }

    /// Returns a cluster of three pods, of which the last runs `self` in place of `Admin`.
    async fn in_a_fleet(self, is_secured: bool) -> Cluster {
        let cluster = fleet(3, is_secured).await;
        assert!(cluster.nodes[2].remove_service::<Administration>());
        cluster.nodes[2].add_service(self).expect("the name is free");
        cluster
    }
}

impl Handler<Describe> for Stand {
    async fn handle(&self, _: &Context, _: View<Describe>) -> Result<Description, Status> {
        let mut description = Description::default();
        description.version = "0".into();
        self.answer(description).await
    }
}

impl Handler<ListKeys> for Stand {
    async fn handle(&self, _: &Context, _: View<ListKeys>) -> Result<Keys, Status> {
        let mut keys = Keys::default();
        keys.in_use = 1;
        keys.accepted = vec![1];
        self.answer(keys).await
    }
}

impl Handler<ListGone> for Stand {
    async fn handle(&self, _: &Context, _: View<ListGone>) -> Result<Vec<GoneMember>, Status> {
        let mut dead = GoneMember::default();
        dead.id = 77;
        dead.name = pod(77);
        dead.addr = "127.0.0.1:0".into();
        dead.data_center = String::new();
        dead.state = "dead".into();
        dead.ago_ms = 60_000;
        dead.cause = Some(Cause::Silence.name().into());
        dead.observers = vec![NodeId::from_name(&pod(2)).get()];
        self.answer(vec![dead]).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_hangs_is_asked_once() {
    let asked = Arc::<AtomicUsize>::default();
    let cluster = Stand::Hung(asked.clone()).in_a_fleet(false).await;
    let seed = cluster.nodes[0].local_addr().to_string();
    // Retry while the tool reaches no member (exit code 3). On a busy host, the seed may not answer
    // within 2 s.
    let connected = async {
        loop {
            let members = tool(&["members", "-s", &seed, "--cluster", "shop", "--timeout", "2s"]);
            let output = ended(members).await;
            if output.status.code() != Some(3) {
                return output;
            }
        }
    };
    let output = timeout(GENEROUS, connected).await.expect("the seed answers");
    let table = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && table.contains(&format!("node {}: ", pod(2))), "{output:?}");
    // On a stalled host, the request may expire before it arrives.
    assert!(asked.load(Ordering::SeqCst) <= 1, "{asked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_death_that_only_one_member_remembers_counts() {
    let cluster = Stand::Witness.in_a_fleet(true).await;
    let table = cluster.prints(&["members"]).await;
    let is_its_row = |row: &str| row.contains(&pod(77)) && row.ends_with(&format!("by {}", pod(2)));
    assert!(table.lines().any(is_its_row), "{table}");

    let security = cluster.nodes[0].security().expect("it has a secret");
    let old = security.install(&Secret::from_bytes([7; 32])).expect("there is room");
    let (exit, line) = cluster.fails(&["keys", "remove", &old.to_string()]).await;
    assert_eq!((exit, line.contains(&format!("{} died", pod(77)))), (1, true), "{line}");
}
