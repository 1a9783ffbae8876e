//! The faults that aim at critical moments. `cron` has a bug for each of their kinds.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use chinwag::{NodeRuntime, service};
use chinwag_sim::FaultKind::{CrashInSend, Kill, MassCrash, PowerOff, PowerOffInWrite};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Chaos, FaultKind, Process, World, check, millis, secs};
use chinwag_tests::reports::{assert_says, nothing, report};

use super::super::chaos::{crashes, idle, only};
use super::{Result, cannot_terminate, two};

/// Returns the number of seeds of 100 in which `story` returns true.
fn percent(story: impl AsyncFn(World) -> bool + Sync) -> usize {
    let seeds = Mutex::new(BTreeSet::new());
    check(0..100, async |world: World| {
        if story(world.clone()).await {
            seeds.lock().expect("no panic").insert(world.seed());
        }
    });
    seeds.into_inner().expect("no panic").len()
}

/// Syncs an entry after a second, and then a commit record. Only host 0 uses `unblock`.
async fn commits(world: World, process: Process<()>) -> Result<()> {
    let disk = process.disk();
    let mut files = [disk.append("entry")?, disk.append("commit")?];
    disk.sync_dir(".")?;
    process.ready(());
    world.run_for(secs(1)).await;
    let mut commit =
        || files.iter_mut().try_for_each(|it| it.write_all(b"data").and(it.sync_all()));
    if process.host() == 0 { disk.unblock(commit).await } else { commit() }?;
    std::future::pending().await
}

#[test]
fn a_power_cut_loses_the_data_of_a_sync_until_it_returns() {
    let hang = DiskFault::SlowSyncs(Duration::MAX);
    for (fault, cut_at, lost) in [
        (hang, 3, 50..=99),
        (hang, 6, 0..=0),
        (DiskFault::SlowSyncs(millis(1_500)), 2, 50..=99),
        (DiskFault::SlowSyncs(millis(1_500)), 3, 0..=0),
        (DiskFault::Slow(millis(700)), 2, 50..=99),
    ] {
        let found = percent(async |world| {
            two(&world, commits).await;
            let host = world.choose(2);
            world.now_goes_wrong().lasting(secs(5)).disk(host, fault);
            world.at(secs(cut_at)).power_off(host);
            world.run_for(secs(7)).await;
            let is_lost = world.disk(host).read("entry").unwrap() != b"data";
            assert!(!is_lost || world.disk(host).read("commit").unwrap().is_empty());
            is_lost
        });
        assert!(lost.contains(&found), "{fault:?}, cut at {cut_at} s: {found} %");
    }
}

#[test]
fn many_seeds_crash_no_host() {
    let found = percent(async |world| {
        idle(&world).await;
        crashes(&world, Chaos::lasting(secs(60)), secs(60)).await.is_empty()
    });
    assert!((35..70).contains(&found), "{found} %");
}

/// Runs two nodes that call each other and write to their disks. Returns whether `chaos` crashes
/// one.
async fn crashes_busy_node(world: World, chaos: Chaos) -> bool {
    let own = world.clone();
    let boot = move |node: &chinwag::Node| {
        let disk = own.disk_of(node);
        let peer = TransfersClient(node.client(3 - node.id().get()));
        node.spawn(async move {
            loop {
                NodeRuntime::current().sleep(millis(200)).await;
                _ = disk.write("file", "data");
                _ = peer.run().await;
            }
        });
        nothing(node)
    };
    world.cluster(2, boot).await;
    !crashes(&world, chaos, secs(5)).await.is_empty()
}

#[test]
#[ignore = "slow"]
fn a_chaos_without_kills_and_power_cuts_crashes_no_host_unless_it_names_a_kind() {
    let without_crashes = Chaos::lasting(secs(5)).without([Kill, PowerOff]);
    for (named, may_crash) in [
        (None, false),
        (Some(MassCrash), true),
        (Some(CrashInSend), true),
        (Some(PowerOffInWrite), true),
    ] {
        let found = percent(async |world| {
            crashes_busy_node(world, without_crashes.clone().with(named)).await
        });
        assert_eq!(found > 0, may_crash, "with {named:?}: {found} %");
    }
}

#[test]
fn a_chaos_without_power_cuts_loses_no_unsynced_data() {
    let found = percent(async |world| {
        idle(&world).await;
        world.disk(0).write("unsynced", "data").expect("no fault has begun");

        let chaos = Chaos::lasting(secs(30)).without([PowerOff]);
        crashes(&world, chaos, secs(31)).await;
        world.disk(0).read("unsynced").ok().as_deref() != Some(b"data")
    });
    assert_eq!(found, 0);
}

#[test]
#[ignore = "slow"]
fn chaos_finds_a_shutdown_that_always_fails() {
    let text = report(0..100, async |world: World| {
        world.chaos(Chaos::lasting(secs(30)));
        two(&world, cannot_terminate).await;
        world.run_for(secs(30)).await;
        world.calm().converges_within(secs(120)).await;
    });
    assert_says(&text, &["fails: shutdown: ", "(RollingRestart)"]);
}

#[test]
fn one_byte_of_one_host_is_damaged() {
    check(0..10, |world| async move {
        idle(&world).await;
        for disk in [0, 1, 2].map(|host| world.disk(host)) {
            disk.write("file", [7; 100]).unwrap();
            disk.open("file").unwrap().sync_all().unwrap();
        }
        crashes(&world, only(60, FaultKind::DamagedByte), secs(60)).await;
        let bytes = (0..3).flat_map(|host| world.disk(host).read("file").unwrap());
        assert_eq!(bytes.filter(|byte| *byte != 7).count(), 1);
    });
}

#[derive(Default)]
struct Transfers {
    is_half_done: AtomicBool,
}

#[service(name = "transfers")]
impl Transfers {
    #[method(name = "run")]
    async fn run(&self) {
        assert!(!self.is_half_done.swap(true, Relaxed), "a transfer is half done");
        NodeRuntime::current().sleep(millis(2)).await;
        self.is_half_done.store(false, Relaxed);
    }
}

#[test]
#[ignore = "slow"]
fn a_cut_cancels_a_brief_handler_halfway() {
    let text = report(0..20, async |world: World| {
        world.chaos(only(30, FaultKind::CutInSend));
        let nodes = world.cluster(2, |node| node.add_service(Transfers::default())).await;
        while world.now() < secs(30) {
            _ = TransfersClient(nodes[0].client(2)).run().await;
            world.run_for(millis(500)).await;
        }
    });
    assert_says(&text, &["a transfer is half done", "% of a send (CutInSend)"]);
}
