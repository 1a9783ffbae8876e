//! Simulated disks: which writes reach them, and which survive faults.

use std::io::{BufWriter, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::sync::Mutex;
use std::time::Duration;

use chinwag::{Node, View, service};
use chinwag_conformance::probe::Hang;
use chinwag_sim::disk::Disk;
use chinwag_sim::fault::{DiskFault, HostFault};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};

use super::wal::{CRASHES, Durability, no_acknowledged_entry_is_lost};
use super::{assert_says, nothing, report};

#[test]
#[ignore = "slow"]
fn a_log_that_syncs_loses_nothing() {
    check(0..20, |world| no_acknowledged_entry_is_lost(world, Durability::Sync, &CRASHES));
}

#[test]
#[ignore = "slow"]
fn a_log_without_its_sync_survives_kills_and_is_caught_by_a_power_cut() {
    check(0..4, |world| no_acknowledged_entry_is_lost(world, Durability::Flush, &CRASHES[..1]));
    let story = |world| no_acknowledged_entry_is_lost(world, Durability::Flush, &CRASHES);
    let text = report(|| check(0..20, story));
    assert_says(&text, &["acknowledged and lost", "host 1 loses power", "host 1: power cut: "]);
}

#[test]
#[ignore = "slow"]
fn a_write_that_only_drop_would_flush_is_lost_by_a_kill() {
    let story = |world| no_acknowledged_entry_is_lost(world, Durability::Buffer, &CRASHES[..1]);
    assert_says(&report(|| check(0..1, story)), &["acknowledged and lost", "host 1 is killed"]);
}

/// A value whose destructor gets a new handle to the disk of host 0, and writes to it.
struct LastWords(World);

impl Drop for LastWords {
    fn drop(&mut self) {
        _ = self.0.disk(0).write("last words", "bye");
    }
}

#[test]
fn what_a_process_drops_reaches_the_disk_unless_it_has_crashed() {
    for is_killed in [true, false] {
        check(0..1, |world| async move {
            let nodes = world.cluster(1, nothing).await;
            let disk = world.disk(0);
            let mut file = BufWriter::new(disk.create("file").expect("created"));
            file.get_mut().write_all(b"written").expect("written");
            file.write_all(b", buffered").expect("buffered");
            let held = (file, LastWords(world.clone()));
            nodes[0].spawn(async move {
                let _held = held;
                std::future::pending::<()>().await;
            });
            match is_killed {
                true => drop(world.restart(0).await),
                false => world.shut_down(0).await,
            }
            let found = world.disk(0).read("file").expect("it is there");
            assert_eq!(found, if is_killed { &b"written"[..] } else { b"written, buffered" });
            assert_eq!(world.disk(0).exists("last words").expect("it works"), !is_killed);
            assert_eq!(disk.read("file").is_err(), is_killed, "the handle of the old process");
        });
    }
}

#[test]
fn files_are_read_written_renamed_and_locked() {
    check(0..1, |world| async move {
        world.cluster(2, nothing).await;
        let disk = world.disk(0);
        let mut file = disk.create("dir/a").expect("created");
        file.write_all(b"hello").expect("written");
        file.write_all_at(b"!", 6).expect("written");
        assert_eq!(file.seek(SeekFrom::End(-3)).expect("moved"), 4);
        let mut rest = Vec::new();
        file.read_to_end(&mut rest).expect("read");
        assert_eq!(rest, b"o\0!");
        assert!(file.seek(SeekFrom::Current(-8)).is_err());
        let short = file.read_exact_at(&mut [0; 2], 6).expect_err("it ends");
        assert_eq!(short.kind(), ErrorKind::UnexpectedEof);
        disk.rename("dir/a", "dir/b").expect("renamed");
        assert_eq!(disk.list("dir").expect("listed"), [std::path::Path::new("dir/b")]);
        assert!(world.disk(1).list("").expect("listed").is_empty(), "each host has its own");
        file.try_lock().expect("free");
        let taken = disk.open("dir/b").expect("opened").try_lock().expect_err("taken");
        assert_eq!(taken.kind(), ErrorKind::WouldBlock);
        world.restart(0).await;
        world.disk(0).open("dir/b").expect("opened").try_lock().expect("the crash has freed it");
    });
}

#[test]
fn a_power_cut_in_a_write_comes_between_two_steps_of_one_poll() {
    let torn = Mutex::new(0);
    check(0..8, |world| async {
        let world = world;
        let nodes = world.cluster(1, nothing).await;
        world.now_goes_wrong().power_off_in_write(0);
        world.run_for(millis(1)).await;
        let mut file = world.disk(0).append("log").expect("opened");
        nodes[0].spawn(async move {
            for _ in 0..20 {
                file.write_all(b"x").and_then(|()| file.sync_all()).expect("a panic after death");
            }
        });
        world.run_for(millis(1)).await;
        assert!(world.node(0).is_none());
        let len = world.disk(0).read("log").map_or(0, |log| log.len());
        assert!(len <= 8, "{len}");
        *torn.lock().expect("whole") += usize::from(len > 0);
    });
    assert!(torn.into_inner().expect("whole") > 0);
}

#[test]
fn a_power_cut_reaches_a_host_whose_process_is_dead() {
    let lost = Mutex::new(0);
    check(0..8, |world| async {
        let world = world;
        world.cluster(1, nothing).await;
        world.disk(0).write("file", "unsynced").expect("written");
        world.now_goes_wrong().host_fault(0, HostFault::Kill);
        world.run_for(secs(1)).await;
        assert_eq!(world.disk(0).read("file").expect("kept"), b"unsynced");
        world.now_goes_wrong().power_off(0);
        world.start(0).await;
        let is_kept = world.disk(0).read("file").is_ok_and(|file| file == b"unsynced");
        *lost.lock().expect("whole") += usize::from(!is_kept);
    });
    assert!(lost.into_inner().expect("whole") > 0);
}

#[test]
fn a_disk_is_full_or_fails_for_as_long_as_that_lasts() {
    check(0..2, |world| async move {
        world.cluster(1, nothing).await;
        let disk = world.disk(0);
        for fault in [DiskFault::Full, DiskFault::Failing] {
            world.now_goes_wrong().lasting(secs(1)).disk(0, fault);
            world.run_for(millis(1)).await;
            let error = disk.write("file", [1; 100]).expect_err("it fails");
            assert_eq!(error.kind() == ErrorKind::StorageFull, fault == DiskFault::Full);
            assert_eq!(disk.read("file").is_ok(), fault == DiskFault::Full);
            world.run_for(secs(1)).await;
            disk.write("file", [1; 100]).expect("it works again");
            disk.remove_file("file").expect("removed");
        }
    });
}

#[test]
fn a_sync_that_succeeds_after_a_failed_one_has_not_saved_the_writes() {
    for fault in [DiskFault::Failing, DiskFault::FailingSyncs] {
        check(0..3, |world| async move {
            world.cluster(1, nothing).await;
            let mut log = world.disk(0).append("log").expect("opened");
            world.disk(0).sync_dir("").expect("synced");
            log.write_all(b"x").expect("written");
            world.now_goes_wrong().lasting(secs(1)).disk(0, fault);
            world.run_for(millis(1)).await;
            let mut saved = Vec::new();
            while log.sync_all().is_ok() {
                saved.push(b'x');
                assert!(saved.len() <= 3, "the syncs do not fail");
                log.write_all(b"x").expect("writes work");
            }
            world.run_for(secs(1)).await;
            log.sync_all().expect("the second try succeeds");
            world.restart(0).await;
            assert_eq!(world.disk(0).read("log").expect("read"), [&saved[..], b"x"].concat());
            world.now_goes_wrong().power_off(0);
            world.start(0).await;
            assert_eq!(world.disk(0).read("log").expect("read"), [&saved[..], b"\0"].concat());
        });
    }
}

/// A service that syncs its disk twice per call. It blocks the node's thread if the flag is set.
struct Syncs(Disk, bool);

#[service(name = "syncs")]
impl Syncs {
    async fn sync(&self, _: View<Hang>) {
        let work = || (0..2).try_for_each(|_| self.0.sync_dir(""));
        if self.1 { work() } else { self.0.unblock(work).await }.expect("synced");
    }
}

#[test]
fn a_slow_disk_delays_the_answer_and_blocks_the_process_unless_it_is_awaited() {
    for blocks in [true, false] {
        check(0..2, |world| async move {
            let own = world.clone();
            let boot = move |node: &Node| node.add_service(Syncs(own.disk_of(node), blocks));
            let nodes = world.cluster(2, boot).await;
            world.now_goes_wrong().disk(1, DiskFault::Slow(millis(300)));
            world.run_for(millis(1)).await;
            let (began, client) = (world.now(), nodes[0].client::<Syncs>(2));
            let call = nodes[0].runtime().spawn(async move { client.call(&Hang).await.is_ok() });
            world.run_for(millis(100)).await;
            nodes[1].runtime().spawn(async {}).await.expect("it runs");
            assert_eq!(world.now() - began >= millis(600), blocks);
            assert_eq!(call.await, Ok(true));
            assert!((millis(600)..millis(700)).contains(&(world.now() - began)));
        });
    }
}

#[test]
fn a_sync_returns_when_its_own_faults_end() {
    let hang = Duration::MAX;
    // Each fault has the time of its syncs, its beginning and its end. The sync begins at 11 s.
    let cases = [
        ([(hang, 10, 15), (secs(1), 10, 99)], 15),
        ([(hang, 10, 15), (secs(6), 10, 99)], 17),
        ([(hang, 10, 15), (secs(9), 12, 99)], 15),
        ([(hang, 10, 15), (hang, 10, 18)], 18),
        ([(hang, 10, 15), (secs(1), 10, 13)], 15),
    ];
    let callers = [case("in a blocking job", [0], true), case("in the process", [1], false)];
    for (faults, returns_at) in cases {
        check_cases(0..2, &callers, |world, is_in_job| async move {
            let nodes = world.cluster(1, nothing).await;
            for (time, at, until) in faults {
                world.at(secs(at)).lasting(secs(until - at)).disk(0, DiskFault::SlowSyncs(time));
            }
            world.run_for(secs(11) - world.now()).await;

            let disk = world.disk(0);
            if is_in_job {
                disk.unblock(|| disk.sync_dir(".")).await.expect("synced");
            } else {
                disk.sync_dir(".").expect("synced");
                nodes[0].runtime().spawn(async {}).await.expect("the process goes on");
            }
            assert_eq!(world.now(), secs(returns_at), "{faults:?}");
        });
    }
}
