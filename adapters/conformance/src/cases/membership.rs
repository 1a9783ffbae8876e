//! Cluster membership and its events.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::{Planes, Snapshot};
use chinwag::error::{
    AddServiceError, BroadcastError, EvictError, LeaveError, MetadataError, SendError, WaitError,
};
use chinwag::{ClusterExtension, Config, Consistency, Event, Member, Node, Watch};

use crate::Host;
use crate::patient_nodes::{cluster, start};
use crate::probe::{PATIENCE, Probe, cluster_with, echo, sees, start_with};
use crate::tools::Tally;

/// Reads events until `wanted` returns `Some`, and returns that value.
async fn hear<T>(watch: &mut Watch, mut wanted: impl FnMut(Event) -> Option<T>) -> T {
    loop {
        let event = watch.next().await.expect("the watcher's node is there");
        if let Some(heard) = wanted(event) {
            return heard;
        }
    }
}

/// Checks that three nodes see, call and select each other.
pub async fn three_nodes_see_each_other_and_call_both_ways(host: &dyn Host) {
    let nodes = cluster(host, 3).await;
    for (from, _) in &nodes {
        for (to, _) in &nodes {
            let from_id = from.id().get();
            let to_id = to.id().get();
            assert_eq!(
                echo(from, to_id).await,
                Ok((from_id, to_id)),
                "{from_id} to {to_id}, itself too"
            );
        }
    }
    let picks = nodes[0].0.select(Consistency::Two).expect("two others");
    assert_eq!(picks.len(), 2);
    assert!(nodes[0].0.select(Consistency::Three).is_err());
}

/// All other members report a dropped node as dead, and never as having left.
pub async fn a_node_that_is_dropped_is_found_dead(host: &dyn Host) {
    let mut nodes = cluster_with(host, 3, Config::local()).await;
    let mut watches: Vec<_> = nodes[..2].iter().map(|(node, _)| node.watch()).collect();
    let (victim, _) = nodes.pop().expect("three");
    let id = victim.id();
    drop(victim);
    for watch in &mut watches {
        hear(watch, |event| match event {
            Event::Died(member) if member.id == id => Some(()),
            Event::Left(member) => panic!("{} did not leave", member.id),
            _ => None,
        })
        .await;
    }
    for (node, _) in &nodes {
        sees(node, 1).await;
    }
}

/// The node restarts at another address, while its old run may still be considered alive.
pub async fn a_restart_replaces_the_old_run(host: &dyn Host) {
    let mut nodes = cluster_with(host, 3, Config::local()).await;
    assert_eq!(echo(&nodes[0].0, 3).await, Ok((1, 3)));
    let (old, _) = nodes.pop().expect("three");
    let old_epoch = old.epoch();
    drop(old);
    let new = start(host, 3, &[&nodes[0].0]).await;
    new.add_service(Probe::default()).expect("added");
    sees(&new, 2).await;
    let epoch = new.epoch();
    assert!(epoch > old_epoch, "a later run");
    for (node, _) in &nodes {
        let is_new = |view: &chinwag::cluster::Snapshot| {
            view.get(3.into()).is_some_and(|member| member.epoch == epoch)
        };
        node.wait_for(is_new, PATIENCE).await.expect("the new run");
        assert_eq!(echo(node, 3).await, Ok((node.id().get(), 3)), "a call reaches the new run");
    }
}

/// A node with a live member's id neither replaces that member nor receives its calls
/// (`docs/protocol.md` §4.9, §4.9.5).
pub async fn a_second_node_with_a_live_id_takes_nothing(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let one = &nodes[0].0;
    let two = &nodes[1].0;
    assert_eq!(echo(one, 2).await, Ok((1, 2)));
    let held = two.epoch();
    let mut at_one = one.watch();
    let mut at_two = two.watch();
    // It has no service, so that a call that reaches it fails.
    let twin = start(host, 2, &[one]).await;
    let conflict = |event| match event {
        Event::Conflict { id, known, other } => Some((id.get(), known, other)),
        _ => None,
    };
    let expected = (2, two.advertised_addr(), twin.advertised_addr());
    assert_eq!(hear(&mut at_one, conflict).await, expected);
    assert_eq!(hear(&mut at_two, conflict).await, expected);
    for _ in 0..20 {
        assert_eq!(echo(one, 2).await, Ok((1, 2)));
        assert_eq!(echo(two, 1).await, Ok((2, 1)));
    }
    assert_eq!(one.members().get(2.into()).map(|member| member.epoch), Some(held));
}

/// All other members report the leave. A second `leave` returns the same report.
pub async fn a_leave_is_reported_as_left_and_never_as_died(host: &dyn Host) {
    let nodes = cluster(host, 3).await;
    let mut watches: Vec<_> = nodes[..2].iter().map(|(node, _)| node.watch()).collect();
    let leaver = &nodes[2].0;
    let report = leaver.leave().await.expect("the node is there");
    assert!(report.acked <= 3, "{report:?}");
    assert_eq!(leaver.leave().await, Ok(report), "a second time is the same leave");
    leaver.shutdown().await;
    for watch in &mut watches {
        hear(watch, |event| match event {
            Event::Left(member) if member.id == leaver.id() => Some(()),
            Event::Died(member) => panic!("{} was reported dead", member.id),
            _ => None,
        })
        .await;
    }
    sees(&nodes[0].0, 1).await;
}

/// A join appears in the view and then as an event. `wait_for` returns at its timeout, or when the
/// node ends.
pub async fn an_event_comes_after_the_view_that_contains_it(host: &dyn Host) {
    let node = start(host, 1, &[]).await;
    let mut watch = node.watch();
    let lonely = node.wait_for(|view| !view.members().is_empty(), Duration::from_millis(10)).await;
    assert_eq!(lonely.expect_err("alone"), WaitError::TimedOut);
    let peer = start(host, 2, &[&node]).await;
    sees(&node, 1).await;
    // The event is published after the view, under the same lock, so it may arrive slightly later.
    let joined = watch.next().await.expect("an event");
    assert_matches!(joined, Event::Joined(member) if member.id == peer.id());
    node.shutdown().await;
    assert_eq!(node.wait_for(|_| false, PATIENCE).await.expect_err("ended"), WaitError::Closed);
}

/// Neither node joins the other's cluster. The case uses no secret, because encrypted nodes learn
/// only that the other has a different key, not its cluster's name.
pub async fn a_foreign_cluster_is_reported_by_name_on_both_sides(host: &dyn Host) {
    let here = Node::builder(1, host.addr()).insecure().cluster("test").config(Config::local());
    let here = here.start_on(host.runtime()).await.expect("starts");
    let mut watch_here = here.watch();
    let elsewhere = Node::builder(2, host.addr()).cluster("elsewhere").config(Config::local());
    let elsewhere = elsewhere.insecure().seeds([here.advertised_addr().to_string()]);
    let there = elsewhere.start_watched_on(host.runtime()).await;
    let (there, mut watch_there) = there.expect("a foreign seed does not fail the start");
    for (watch, wanted) in [(&mut watch_here, "elsewhere"), (&mut watch_there, "test")] {
        let named = hear(watch, |event| match event {
            Event::ForeignCluster { cluster, .. } => cluster.map(|name| name.to_string()),
            _ => None,
        });
        assert_eq!(named.await, wanted);
    }
    assert!(here.members().members().is_empty() && there.members().members().is_empty());
}

/// Checks that a cluster works without datagrams.
pub async fn it_works_on_streams_alone(host: &dyn Host) {
    let config = Config { planes: Planes::StreamOnly, ..Config::local() };
    let mut nodes = cluster_with(host, 3, config.clone()).await;
    assert_eq!(echo(&nodes[2].0, 1).await, Ok((3, 1)));
    assert_eq!(nodes[0].0.stats().membership.datagrams_out, 0);
    drop(nodes.pop());
    sees(&nodes[0].0, 1).await;
    let again = start_with(host, 3, &[&nodes[1].0], config).await;
    sees(&again, 2).await;
}

/// Collects the ids that join.
struct Listen {
    joined: Arc<Mutex<Vec<u64>>>,
    heard: Arc<Tally>,
}

impl ClusterExtension for Listen {
    type Output = usize;
    type Error = AddServiceError;

    async fn init(self, node: &Node) -> Result<usize, AddServiceError> {
        node.add_service(Probe::default())?;
        let mut changes = node.watch();
        let before = changes.members().members().len();
        node.spawn(async move {
            while let Some(event) = changes.next().await {
                if let Event::Joined(member) = event {
                    self.joined.lock().expect("nobody panics with it").push(member.id.get());
                    self.heard.add();
                }
            }
        });
        Ok(before)
    }
}

/// An extension can add services, watch events and spawn tasks.
pub async fn an_extension_uses_the_node_like_anybody(host: &dyn Host) {
    let node = start(host, 1, &[]).await;
    let joined = Arc::new(Mutex::default());
    let heard = Arc::new(Tally::default());
    let listen = || Listen { joined: joined.clone(), heard: heard.clone() };
    assert_eq!(node.add_extension(listen()).await, Ok(0));
    let peer = start(host, 2, &[&node]).await;
    heard.reaches(1).await;
    assert_eq!(*joined.lock().expect("nobody panics with it"), [2]);
    sees(&peer, 1).await;
    assert_eq!(echo(&peer, 1).await, Ok((2, 1)));
    assert_eq!(node.add_extension(listen()).await, Err(AddServiceError::DuplicateService("probe")));

    // Changing one metadata entry leaves the other entries unchanged.
    for (key, value) in [("one", "1"), ("listen", "1"), ("listen", "2")] {
        node.set_metadata_entry(key, value).expect("there is room");
    }
    let too_long = node.set_metadata_entry("listen", &"x".repeat(1_000));
    assert_matches!(too_long, Err(MetadataError::TooLong { .. }));
    node.remove_metadata_entry("one").expect("it is there");
    let is_updated = |view: &Snapshot| {
        let said = &view.get(1.into())?.metadata;
        Some((said.get("listen").map(str::to_owned), said.get("one").is_none()))
    };
    let wanted = Some((Some("2".to_owned()), true));
    peer.wait_for(|view| is_updated(view) == wanted, PATIENCE)
        .await
        .expect("the other hears of it");

    // A pinned entry outlasts `set_metadata`, until it is removed. A failed pin pins nothing.
    node.pin_metadata_entry("pinned", "1").expect("there is room");
    node.pin_metadata_entry("listen", &"x".repeat(1_000)).expect_err("it is too long");
    for (round, wanted) in [("1", Some("1")), ("2", Some("other"))] {
        let metadata = chinwag::cluster::Metadata::new().with("round", round).expect("it is short");
        node.set_metadata(metadata.with("pinned", "other").expect("short")).expect("it fits");
        let is_new = |view: &Snapshot| view.local().metadata.get("round") == Some(round);
        let view = node.wait_for(is_new, PATIENCE).await.expect("the view has it");
        let said = &view.local().metadata;
        assert_eq!((said.get("pinned"), said.get("listen")), (wanted, None));
        node.remove_metadata_entry("pinned").expect("it is there");
    }
}

/// Checks member names, and that `wait_for_seed` returns once the seed is in the view.
pub async fn members_have_names_and_a_seed_is_waited_for(host: &dyn Host) {
    let named = |name: &str| match host.secret() {
        Some(secret) => Node::builder(name, host.addr()).cluster("names").secret(secret),
        None => Node::builder(name, host.addr()).cluster("names").insecure(),
    };
    let one = named("web-1").start_on(host.runtime()).await.expect("starts");
    let seed = one.advertised_addr().to_string();
    let two = named("web-2").name("other").seeds([seed.clone()]);
    let two = two.start_on(host.runtime()).await.expect("starts");
    let view = two.wait_for_seed(&seed, PATIENCE).await.expect("it joins");
    let member = view.get("web-1".into()).expect("its id is made of its name");
    assert_eq!(member.to_string(), format!("web-1 ({})", one.id()));
    assert_eq!(view.get(two.id()).map(Member::name), Some("other"), "a node finds itself");
    let never = two.wait_for_seed("web-3:1", Duration::from_millis(10)).await;
    assert_eq!(never.expect_err("it is none of its seeds"), WaitError::TimedOut);
}

/// After a shutdown, every command reports that the node has ended.
pub async fn after_its_end_a_node_says_so_to_every_verb(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let node = &nodes[0].0;
    node.shutdown().await;
    assert_eq!(node.broadcast(b"all"), Err(BroadcastError::HasLeft));
    assert_eq!(node.add_seed("db:7000"), Err(chinwag::error::AddSeedError::HasLeft));
    assert_eq!(node.evict(2), Err(chinwag::error::EvictError::HasLeft));
    let moved = node.set_advertised(node.advertised_addr()).await;
    assert_eq!(moved, Err(chinwag::error::AdvertiseError::HasLeft));
    assert_eq!(node.send(2, b"one"), Err(SendError::HasLeft));
    assert_eq!(node.set_metadata_entry("key", "value"), Err(MetadataError::HasLeft));
    assert_eq!(node.remove_metadata_entry("key"), Err(MetadataError::HasLeft));
    assert_eq!(node.leave().await, Err(LeaveError::ShutDown));
    let waited = node.wait_for(|view| view.live() == 9, PATIENCE).await;
    assert_eq!(waited.expect_err("no view comes"), WaitError::Closed);
}

/// Eviction removes even a responsive member, and the evicted node is notified.
pub async fn who_is_evicted_is_out_until_it_starts_anew(host: &dyn Host) {
    let nodes = cluster(host, 3).await;
    let one = &nodes[0].0;
    let out = &nodes[2].0;
    let mut watch = out.watch();
    assert_eq!(one.evict(9), Err(EvictError::UnknownMember(9.into())));
    one.evict(3).expect("it is a member");
    for (node, _) in &nodes[..2] {
        sees(node, 1).await;
    }
    hear(&mut watch, |event| (event == Event::Evicted).then_some(())).await;
    assert!(echo(one, 3).await.is_err(), "nobody calls it");
    assert_eq!(out.broadcast(b"still here"), Err(BroadcastError::HasLeft));
    out.shutdown().await;
    let again = start(host, 3, &[one]).await;
    sees(&again, 2).await;
    sees(one, 2).await;
}
