//! Scenario tests of the registry.

use std::assert_matches;
use std::iter::from_fn;

use chinwag::cluster::Metadata;
use chinwag::{Node, NodeId};
use chinwag_share::limits::{ENTRY_LEN_MAX, MEMBER_LEN_DEFAULT};
use chinwag_share::{Change, Changes, InitError, Registry, RegistryExtension, SetError, SyncError};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;
use chinwag_tests::wait::until;
use futures_lite::future::zip;

use crate::cluster::Cluster;

/// Takes the pending changes, and returns a short description of each.
fn due(changes: &mut Changes) -> Vec<String> {
    from_fn(|| changes.try_next()).map(describe).collect()
}

fn describe(change: Change) -> String {
    match change {
        Change::Set(it) => format!("{} of {} = {}", it.key, it.member, it.text().expect("text")),
        Change::Removed { key, member } => format!("{key} of {member} removed"),
        Change::Stale(member) => format!("{member} stale"),
        Change::Fresh(member) => format!("{member} fresh"),
        other => panic!("{other:?}"),
    }
}

async fn set_and_leave(
    cluster: &Cluster,
    host: u32,
    keys: impl IntoIterator<Item: AsRef<str>>,
    value: &str,
) {
    let registry = cluster.at(host).registry;
    for key in keys {
        registry.set(key, value).expect("it fits");
    }
    registry.flush().await.expect("all answer");
    cluster.node(host).leave().await.expect("it leaves");
}

fn holders(registry: &Registry, key: &str) -> Vec<u64> {
    registry.get(key).iter().map(|entry| entry.member.get()).collect()
}

async fn bare(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_: &Node| Ok::<(), String>(())).await
}

#[test]
fn a_watch_gets_the_present_entries_and_then_the_newest_of_each() {
    check(0..2, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let [one, two, three] = [0, 1, 2].map(|host| cluster.at(host).registry);
        for (registry, key) in [(&one, "a/1"), (&two, "a/1"), (&two, "a/2"), (&two, "b")] {
            registry.set(key, "x").expect("it fits");
            registry.flush().await.expect("all answer");
        }
        assert_eq!((holders(&three, "a/1"), holders(&three, "a/")), (vec![1, 2], vec![]));
        let mut changes = three.watch("a/");
        assert_eq!(due(&mut changes), ["a/1 of 1 = x", "a/1 of 2 = x", "a/2 of 2 = x"]);
        for value in 0..20 {
            two.set("a/2", value.to_string()).expect("it fits");
            two.flush().await.expect("all answer");
        }
        assert!(two.remove("a/1") && !two.remove("a/1"));
        two.flush().await.expect("all answer");
        assert_eq!(due(&mut changes), ["a/1 of 2 removed", "a/2 of 2 = 19"]);
        assert_eq!(cluster.node(2).stats().extension("chinwag_registry_entries"), Some(3));
    });
}

#[test]
fn a_slow_watch_gets_the_last_values_of_a_leaver_and_then_their_removal() {
    check(0..4, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let mut changes = cluster.at(0).registry.watch("");
        let watch = async {
            let mut seen = Vec::new();
            for _ in 0..200 {
                seen.extend(changes.try_next().map(describe));
                world.run_for(millis(5)).await;
            }
            seen
        };
        let (mut seen, ()) = zip(watch, set_and_leave(&cluster, 1, ["a", "b", "c"], "x")).await;
        let values = ["a of 2 = x", "b of 2 = x", "c of 2 = x"];
        let removals = ["a of 2 removed", "b of 2 removed", "c of 2 removed"];
        seen.chunks_mut(3).for_each(<[String]>::sort);
        assert_eq!(seen, [values, removals].concat());
    });
}

#[test]
#[ignore = "slow"]
fn a_watch_keeps_a_mebibyte_of_last_values_and_none_of_a_dead_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 4).await;
        let mut changes = cluster.at(0).registry.watch("");
        let value = "x".repeat(ENTRY_LEN_MAX - 2);
        for host in [1, 2] {
            set_and_leave(&cluster, host, (10..50).map(|key| key.to_string()), &value).await;
            let seen = due(&mut changes);
            let removed = seen.iter().filter(|it| it.ends_with("removed")).count();
            assert_eq!((seen.len(), removed), (64, 32));
        }
        cluster.at(3).registry.set("a", "x").expect("it fits");
        cluster.at(3).registry.flush().await.expect("all answer");
        world.now_goes_wrong().kill(3);
        world.run_for(secs(15)).await;
        assert_eq!(due(&mut changes), [""; 0]);
    });
}

#[test]
fn the_value_of_a_later_run_supersedes_a_last_value() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let mut changes = cluster.at(0).registry.watch("");
        set_and_leave(&cluster, 1, ["a", "b"], "old").await;
        world.now_goes_wrong().lasting(secs(1)).kill(1);
        world.run_for(secs(5)).await;
        cluster.at(1).registry.set("a", "new").expect("it fits");
        cluster.at(1).registry.flush().await.expect("all answer");
        assert_eq!(due(&mut changes), ["b of 2 = old", "a of 2 = new", "b of 2 removed"]);
    });
}

#[test]
fn the_entries_of_one_member_are_listed_with_its_epoch() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let reader = cluster.at(0).registry;
        reader.set("b", "x").expect("it fits");
        let listed = |host| {
            let node = cluster.node(host);
            let entries = reader.list_member(node.id());
            assert!(entries.iter().all(|it| (it.member, it.epoch) == (node.id(), node.epoch())));
            assert!(entries.iter().all(|it| reader.get(&it.key).contains(it)));
            entries.iter().map(|entry| entry.key.to_string()).collect::<Vec<_>>()
        };
        let mut changes = reader.watch("a");
        for keys in [["a", "b"], ["a", "c"]] {
            let writer = cluster.at(1).registry;
            keys.iter().rev().for_each(|key| writer.set(key, "x").expect("it fits"));
            writer.flush().await.expect("all answer");
            assert_eq!((listed(0), listed(1)), (vec!["b".into()], keys.map(String::from).into()));
            let epoch = cluster.node(1).epoch();
            assert_matches!(changes.try_next(), Some(Change::Set(it)) if it.epoch == epoch);
            world.now_goes_wrong().lasting(secs(1)).kill(1);
            world.run_for(secs(5)).await;
        }
        assert_eq!((reader.list_member(2), reader.list_member(9)), (vec![], vec![]));
    });
}

#[test]
#[ignore = "slow"]
fn entries_go_with_their_run_and_return_with_it() {
    check(0..2, |world| async move {
        let cluster = Cluster::start(&world, 5).await;
        (0..5).for_each(|host| cluster.at(host).registry.set("k", "").expect("it fits"));
        let reader = cluster.at(0).registry;
        cluster.node(1).set_metadata(Metadata::new()).expect("it fits");
        world.run_for(secs(5)).await;
        world.now_goes_wrong().kill(4);
        world.run_for(millis(100)).await;
        assert_eq!(holders(&reader, "k"), [1, 2, 3, 4]);
        world.now_goes_wrong().partition([0, 1], [2, 3]);
        world.run_for(secs(40)).await;
        assert_eq!(holders(&reader, "k"), [1, 2]);
        world.calm().converges_within(secs(60)).await;
        reader.ready().await.expect("all answer");
        assert_eq!(holders(&reader, "k"), [1, 2, 3, 4], "a restart begins empty");
    });
}

#[test]
fn a_member_that_cannot_be_read_is_stale_and_named() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let cluster = Cluster::start(&world, 2).await;
        let (reader, writer) = (cluster.at(0).registry, cluster.at(1).registry);
        writer.set("k", "old").expect("it fits");
        writer.flush().await.expect("it answers");
        let mut changes = reader.watch("");
        assert_eq!(due(&mut changes), ["k of 2 = old"]);
        let quality = Quality { no_streams: true, ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![], to: vec![], quality });
        writer.set("k", "new").expect("it fits");
        let error = writer.flush().await.expect_err("it cannot be reached");
        assert_matches!(error, SyncError::TimedOut { missing, .. } if missing == [NodeId::new(1)]);
        world.run_for(secs(30)).await;
        assert_eq!(due(&mut changes), ["2 stale"]);
        assert!(reader.get("k")[0].is_stale);
        assert_eq!(
            warnings.of(1, "from member 2 keeps failing").len(),
            2,
            "one for each extension"
        );
        world.calm().lasts(secs(20)).await;
        assert_eq!(due(&mut changes), ["k of 2 = new", "2 fresh"]);
    });
}

#[test]
fn waits_cover_members_that_have_just_added_it_and_no_others() {
    check(0..4, |world| async move {
        let nodes = bare(&world, 3).await;
        let one = nodes[0].add_extension(RegistryExtension::new()).await.expect("added");
        let two = nodes[1].add_extension(RegistryExtension::new()).await.expect("added");
        one.set("k", "").expect("it fits");
        one.flush().await.expect("the third is not waited for");
        assert_eq!(holders(&two, "k"), [1]);
        world.run_for(secs(60)).await;
        let three = nodes[2].add_extension(RegistryExtension::new()).await.expect("added");
        three.set("k", "").expect("it fits");
        one.ready().await.expect("all answer");
        assert_eq!(holders(&one, "k"), [1, 3]);
    });
}

#[test]
fn limits_are_checked_at_both_ends() {
    check(0..1, |world| async move {
        let (warnings, nodes) = (Log::warnings(), bare(&world, 2).await);
        let small = RegistryExtension::new().member_len_max(100).timeout(secs(5));
        let one = nodes[0].add_extension(small).await.expect("added");
        let two = nodes[1].add_extension(RegistryExtension::new()).await.expect("added");
        let again = nodes[1].add_extension(RegistryExtension::new()).await;
        assert_matches!(again, Err(InitError::AlreadyAdded));
        let value = vec![0; ENTRY_LEN_MAX - 3];
        assert_eq!(two.set("four", &value), Err(SetError::TooLarge { len: ENTRY_LEN_MAX + 1 }));
        (0..128).for_each(|key| two.set(format!("{key:03}"), &value).expect("it fits"));
        let full = SetError::Full { len: MEMBER_LEN_DEFAULT + 1, len_max: MEMBER_LEN_DEFAULT };
        assert_eq!(two.set("k", ""), Err(full));
        one.ready().await.expect_err("the other has too much");
        assert_eq!(warnings.of(1, "the same `member_len_max`").len(), 1);
        (0..128).for_each(|key| assert!(two.remove(format!("{key:03}"))));
        two.set("k", "").expect("there is room again");
        one.ready().await.expect("it fits now");
        assert_eq!(holders(&one, "k"), [2]);
    });
}

#[test]
fn it_works_within_a_leave_guard_and_ends_with_its_node() {
    check(0..2, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let (reader, leaver) = (cluster.at(0).registry, cluster.at(1).registry);
        let (mut seen, mut own) = (reader.watch(""), leaver.watch("none"));
        let (node, began) = (cluster.node(1), world.now());
        let guard = node.leave_guard("hand-over").expect("in time");
        let hand_over = async {
            guard.leaving().await;
            leaver.set("k", "moved").expect("it works");
            leaver.flush().await.expect("all answer");
            assert_eq!(due(&mut seen), ["k of 2 = moved"]);
            drop(guard);
        };
        futures_lite::future::zip(node.leave(), hand_over).await.0.expect("it leaves");
        assert!(world.now() - began < millis(500), "its streams do not delay the leave");
        assert_eq!(seen.next().await, Some(Change::Removed { key: "k".into(), member: node.id() }));
        assert_eq!((own.next().await, leaver.set("k", "")), (None, Err(SetError::Closed)));
        assert_eq!((leaver.flush().await, leaver.remove("k")), (Err(SyncError::Closed), false));
        world.shut_down(0).await;
        assert_eq!((seen.next().await, reader.list("")), (None, vec![]));
    });
}

#[test]
fn watches_see_the_value_that_a_member_sets_just_before_it_leaves() {
    check(0..3, |world| async move {
        let cluster = Cluster::start(&world, 4).await;
        let watches = [1, 2, 3].map(|host| {
            let mut changes = cluster.at(host).registry.watch("state");
            let runtime = cluster.node(host).runtime();
            let timer = runtime.clone();
            runtime.spawn(async move { timer.timeout(secs(5), changes.next()).await })
        });
        cluster.at(0).registry.set("state", "retired").expect("it fits");
        let began = world.now();
        cluster.node(0).leave().await.expect("it leaves");
        assert!(world.now() - began < secs(1));
        for watch in watches {
            let first = watch.await.expect("the node runs");
            assert_matches!(first, Ok(Some(Change::Set(_))));
        }
    });
}

#[test]
fn a_stalled_reader_delays_a_leave_only_briefly_and_only_if_it_lacks_a_change() {
    let cases = [case("it has all changes", [0], false), case("it lacks a change", [1], true)];
    check_cases(0..2, &cases, |world, lacks_change| async move {
        let cluster = Cluster::start(&world, 3).await;
        world.now_goes_wrong().pause(2);
        let mut limit = millis(500);
        if lacks_change {
            cluster.at(0).registry.set("state", "retired").expect("it fits");
            limit += secs(2);
        }
        world.now_goes_wrong().leave(0);
        let observer = cluster.node(1);
        observer.wait_for(|view| view.get(NodeId::new(1)).is_none(), limit).await.expect("it left");
    });
}

#[test]
fn a_plan_is_replaced_as_a_whole_or_not_at_all() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        // A plan is a set of 50 entries that spans several chunks. The size limit fits one plan.
        let settings = RegistryExtension::new().member_len_max(110_000);
        let writer = nodes[0].add_extension(settings).await.expect("added");
        let reader = nodes[1].add_extension(settings).await.expect("added");
        let plan = |name: char, len: Option<usize>| {
            (0..50).map(move |shard| (format!("{name}/{shard}"), len.map(|len| vec![7; len])))
        };
        writer.apply(plan('b', Some(2_000))).expect("it fits");
        writer.flush().await.expect("all answer");
        let old = reader.list("");

        assert_matches!(writer.apply(plan('a', Some(2_000))), Err(SetError::Full { .. }));
        let too_large = writer.apply(plan('b', None).chain(plan('c', Some(ENTRY_LEN_MAX))));
        assert_matches!(too_large, Err(SetError::TooLarge { .. }));
        assert!(writer.list("") == old);

        let overwritten = plan('a', Some(9_000));
        writer
            .apply(overwritten.chain(plan('a', Some(2_000))).chain(plan('b', None)))
            .expect("fits");
        world.now_goes_wrong().links(Quality { bandwidth: Some(1_000_000), ..Quality::default() });
        let deadline = world.now() + secs(5);
        let has_changed = async || reader.list("") != old;
        until(&world, deadline, millis(1), "the reader sees a change", has_changed).await;
        assert_eq!(reader.list("a/").len(), 50);
        assert!(reader.list("") == writer.list("a/"));
        nodes[0].leave().await.expect("it leaves");
        assert_eq!(writer.apply(plan('a', None)), Err(SetError::Closed));
    });
}
