//! A fault or another process at each step of a migration and of a creation, on simulated disks.

use std::assert_matches;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Bytes;
use chinwag_journal::{Changes, Error, Head, Journal, Layout};
use chinwag_openraft::RedbLog;
use chinwag_sim::disk::Disk;
use chinwag_sim::{World, check, secs};
use chinwag_store::{RedbError, RedbStorage, Storage};
use chinwag_tests::reports::{assert_says, nothing};
use chinwag_tests::seeds;
use redb::WriteTransaction;

use super::golden::{self, LOG, STORE, has_journal, is_log, tables};
use super::hooked::{HookedDisk, Step};

const FILE: &str = "data/file";
/// Three golden files have hundreds of pages. Of their middle pages, every hundredth gets a fault.
const PAGES_AT_EACH_END: usize = 20;
const ANY_TABLES: Layout = Layout { fill: |_| Ok(()), check: |_| Ok(()), cache_len: 1 << 20 };

/// The changes of a journal that is only opened.
#[derive(Default)]
struct NoChanges;

impl Changes for NoChanges {
    fn add(&mut self, _: Bytes) -> Option<()> {
        None
    }

    fn save(&self, _: &WriteTransaction) -> Result<(), redb::Error> {
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// The process ends, and changes nothing more.
    End,
    /// Only removals still work.
    Full,
}

/// Opens and closes the file by the code that the store and Raft share.
fn open_with(
    disk: &Disk,
    head: Head,
    hook: impl Fn(Step) -> io::Result<()> + Send + Sync + 'static,
) -> Result<(), Error> {
    let disk = HookedDisk::new(disk.clone(), hook);
    Journal::<NoChanges>::open(&disk, Path::new(FILE), head, ANY_TABLES).map(drop)
}

/// Opens the file with a `fault` that begins after so many `good` changes.
fn open_until(disk: &Disk, fault: Fault, good: usize) -> Result<(), Error> {
    let changes = AtomicUsize::new(0);
    open_with(disk, Head::SIMULATED, move |step| {
        if !step.is_change() || changes.fetch_add(1, Relaxed) < good {
            return Ok(());
        }
        match fault {
            Fault::End => Err(io::Error::other("the process has ended")),
            Fault::Full if step == Step::Remove => Ok(()),
            Fault::Full => Err(ErrorKind::StorageFull.into()),
        }
    })
}

/// Leaves the disk durably empty, or with one file of these bytes.
fn reset(disk: &Disk, bytes: Option<&[u8]>) {
    for path in files(disk) {
        disk.remove_file(path).expect("removed");
    }
    if let Some(bytes) = bytes {
        disk.write(FILE, bytes).expect("written");
        disk.open(FILE).and_then(|file| file.sync_all()).expect("synced");
    }
    disk.sync_dir("data").expect("synced");
}

fn files(disk: &Disk) -> Vec<PathBuf> {
    disk.list("").expect("listed")
}

/// Returns the disk of the next process.
async fn cut_power(world: &World) -> Disk {
    world.now_goes_wrong().power_off(0);
    world.start(0).await;
    world.disk(0)
}

/// Interrupts the migration of the golden file `name` at each step, and then cuts the power.
async fn interrupt_each_step(world: &World, name: &str) {
    let plain = golden::read(name);
    let expected = tables(&plain);
    let pages = plain.chunks(4_096).filter(|page| *page != [0; 4_096]).count();
    let need = format!("needs {} MiB of free space", (pages * 4_096).div_ceil(1 << 20));
    for fault in [Fault::End, Fault::Full] {
        for good in 0.. {
            if good > PAGES_AT_EACH_END && good + PAGES_AT_EACH_END < pages && good % 100 != 0 {
                continue;
            }

            let case = format!("{name}, {fault:?} after {good} changes");
            let disk = world.disk(0);
            reset(&disk, Some(&plain));
            let opened = open_until(&disk, fault, good);

            let left = disk.read(FILE).expect("it is there");
            assert!(has_journal(&left) || left == plain, "{case}: the old file was changed");
            if fault == Fault::Full && !has_journal(&left) {
                let Err(Error::Io(error)) = &opened else { panic!("{case}: {opened:?}") };
                assert_eq!(error.kind(), ErrorKind::StorageFull, "{case}");
                assert!(error.to_string().contains(&need), "{case}: {error}");
                assert_eq!(files(&disk), [Path::new(FILE)], "{case}");
            }

            let disk = cut_power(world).await;
            let reopened = match is_log(name) {
                true => RedbLog::open_simulated(&disk, FILE).map(drop).map_err(|it| it.to_string()),
                false => {
                    RedbStorage::open_simulated(&disk, FILE).map(drop).map_err(|it| it.to_string())
                }
            };
            assert_eq!(reopened, Ok(()), "{case}: data is lost");
            let file = disk.read(FILE).expect("it is there");
            assert!(has_journal(&file) && tables(&file) == expected, "{case}: data is lost");
            assert_eq!(files(&disk), [Path::new(FILE)], "{case}");

            if opened.is_ok() {
                assert!(good > 15, "{case}: nothing was copied");
                break;
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_store_and_a_log_survive_a_power_cut_or_a_full_disk_at_each_step() {
    check(seeds!(quick: 2, whole: 10), |world| async move {
        world.cluster(1, nothing).await;
        interrupt_each_step(&world, STORE).await;
        interrupt_each_step(&world, LOG).await;
    });
}

#[test]
#[ignore = "slow"]
fn so_do_the_files_of_every_release() {
    let mut names = golden::plain_files();
    if std::env::var_os("TEST_ALL_SEEDS").is_none() {
        // One store and one log of each release.
        names.sort_by_key(|name| is_log(name));
        names.dedup_by_key(|name| (name[..7].to_owned(), is_log(name)));
    }
    for name in &names {
        check(0..1, |world| async move {
            world.cluster(1, nothing).await;
            interrupt_each_step(&world, name).await;
        });
    }
}

/// The first process may have given the file its name, and not have synced the folder.
#[test]
#[ignore = "slow"]
fn a_write_after_an_interrupted_migration_or_creation_survives_a_power_cut() {
    check(0..4, |world| async move {
        world.cluster(1, nothing).await;
        for before in [Some(golden::read(STORE)), None] {
            for good in 0.. {
                let disk = world.disk(0);
                reset(&disk, before.as_deref());
                let opened = open_until(&disk, Fault::End, good);

                let storage = RedbStorage::open_simulated(&disk, FILE).expect("it opens");
                storage.save_mark("mark", "saved".into()).await.expect("saved");
                drop(storage);
                let disk = cut_power(&world).await;
                let storage = RedbStorage::open_simulated(&disk, FILE).expect("data is lost");
                let mark = storage.load_mark("mark").await.expect("read");
                assert!(mark.is_some(), "after {good} changes: data is lost");
                assert_eq!(files(&disk), [Path::new(FILE)], "after {good} changes");

                if opened.is_ok() {
                    break;
                }
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_creation_that_is_cut_at_any_step_leaves_a_whole_file_or_none() {
    check(0..2, |world| async move {
        world.cluster(1, nothing).await;
        for fault in [Fault::End, Fault::Full] {
            for good in 0.. {
                let disk = world.disk(0);
                reset(&disk, None);
                let opened = open_until(&disk, fault, good);
                if fault == Fault::Full {
                    assert!(files(&disk).iter().all(|path| path == Path::new(FILE)), "{good}");
                }

                let disk = cut_power(&world).await;
                RedbStorage::open_simulated(&disk, FILE).expect("it is whole");
                assert_eq!(files(&disk), [Path::new(FILE)], "{fault:?} after {good} changes");
                if opened.is_ok() {
                    break;
                }
            }
        }
    });
}

#[test]
fn the_room_that_the_error_names_is_enough_and_leaves_out_holes() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let disk = world.disk(0);
        // About half of these 4 MiB has data, and the journal takes 2 MiB.
        reset(&disk, Some(&golden::read("c5a69bc1/forgotten/1.redb")));
        let open_with_room = |room: usize| {
            let written = AtomicUsize::new(0);
            open_with(&disk, Head::random(1 << 20), move |step| match step {
                Step::Write(len) if written.fetch_add(len, Relaxed) + len > room => {
                    Err(ErrorKind::StorageFull.into())
                }
                _ => Ok(()),
            })
        };

        let error = open_with_room(4 << 20).expect_err("that is too little");
        assert!(format!("{error:?}").contains("needs 5 MiB of free space"), "{error:?}");
        open_with_room(5 << 20).expect("that is enough");
    });
}

#[test]
fn no_other_process_gets_the_file_at_any_step_of_its_migration_or_creation() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        for before in [Some(golden::read(STORE)), None] {
            let disk = world.disk(0);
            reset(&disk, before.as_deref());
            let rival = disk.clone();
            let refusals = Arc::new(AtomicUsize::new(0));
            let counter = refusals.clone();

            let opened = open_with(&disk, Head::SIMULATED, move |step| {
                // Before a creator has made its first file, there is nothing to lock.
                if step.is_change() && !files(&rival).is_empty() {
                    let opened = RedbStorage::open_simulated(&rival, FILE);
                    assert_matches!(opened, Err(RedbError::InUse), "before {step:?}: {opened:?}");
                    counter.fetch_add(1, Relaxed);
                }
                Ok(())
            });
            opened.expect("it opens");
            assert!(refusals.load(Relaxed) > 15);
        }
    });
}

/// The other process migrates or creates the file between this one's opening and its lock.
#[test]
fn a_file_that_has_lost_its_name_before_its_lock_is_not_used() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        for before in [Some(golden::read(STORE)), None] {
            let disk = world.disk(0);
            reset(&disk, before.as_deref());
            let rival = disk.clone();
            let rivals_file = Arc::new(Mutex::new(None));
            let noted = rivals_file.clone();

            let opened = open_with(&disk, Head::SIMULATED, move |step| {
                let mut noted = noted.lock().expect("whole");
                if step == Step::Lock && noted.is_none() {
                    RedbStorage::open_simulated(&rival, FILE).expect("it is faster");
                    *noted = Some(rival.open(FILE)?);
                }
                Ok(())
            });
            opened.expect("the replaced file was used");
            let rivals_file = rivals_file.lock().expect("whole").take().expect("it has run");
            assert!(rivals_file.is_at(FILE).expect("checked"), "the replaced file was used");
        }
    });
}

/// A process of another release takes the name at the last moment, or an operator does.
#[test]
fn a_file_that_has_taken_the_name_meanwhile_is_not_replaced() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        for (before, moment) in [(None, Step::Link), (Some(golden::read(STORE)), Step::Sync)] {
            let disk = world.disk(0);
            reset(&disk, before.as_deref());
            let rival = disk.clone();
            let opened = open_with(&disk, Head::SIMULATED, move |step| {
                if step == moment {
                    rival.write("other", "not ours")?;
                    rival.rename("other", FILE)?;
                }
                Ok(())
            });
            opened.expect_err("the name leads to another file");
            assert_eq!(disk.read(FILE).expect("it is there"), b"not ours");
            assert_eq!(files(&disk), [Path::new(FILE)]);
        }
    });
}

#[test]
fn a_file_is_created_on_a_disk_without_hard_links() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let without_links = |step| match step {
            Step::Link => Err(ErrorKind::Unsupported.into()),
            _ => Ok(()),
        };
        open_with(&world.disk(0), Head::SIMULATED, without_links).expect("created");
        assert_eq!(files(&world.disk(0)), [Path::new(FILE)]);
    });
}

#[test]
fn an_opening_waits_for_a_second_while_the_last_holder_closes_the_file() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        for (closing_time, opens) in [(secs(1), true), (secs(2), false)] {
            let holder = RedbStorage::open_simulated(&world.disk(0), FILE).expect("it opens");
            let holder = Mutex::new(Some(holder));
            let waited = Mutex::new(Duration::ZERO);
            let opened = open_with(&world.disk(0), Head::SIMULATED, move |step| {
                let mut waited = waited.lock().expect("whole");
                if let Step::Sleep(time) = step {
                    *waited += time;
                }
                if *waited >= closing_time {
                    holder.lock().expect("whole").take();
                }
                Ok(())
            });
            assert_eq!(opened.is_ok(), opens, "{opened:?}");
        }
    });
}

/// Linux's SMB client unlinks a target that is open, and before 6.17 the rename then fails.
#[test]
fn a_rename_that_removes_its_target_and_fails_loses_nothing() {
    const COPY: &str = "data/file.migrating";

    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let disk = world.disk(0);
        let plain = golden::read(STORE);
        for kind in [ErrorKind::PermissionDenied, ErrorKind::NotFound, ErrorKind::StorageFull] {
            reset(&disk, Some(&plain));
            let client = disk.clone();
            let opened = open_with(&disk, Head::SIMULATED, move |step| match step {
                Step::Rename => client.remove_file(FILE).and(Err(kind.into())),
                _ => Ok(()),
            });
            assert_eq!(files(&disk), [Path::new(COPY)], "{kind}: the data is lost");
            let error = format!("{:?}", opened.expect_err("the rename has failed"));
            assert!(error.contains(COPY) && !error.contains("unchanged"), "{error}");

            let refusal = RedbStorage::open_simulated(&disk, FILE).expect_err("it is missing");
            assert_says(&refusal.to_string(), &[COPY, "rename"]);
            let refusal = RedbLog::open_simulated(&disk, FILE).expect_err("it is missing");
            assert_says(&refusal.to_string(), &[COPY, "rename"]);
            assert_eq!(files(&disk), [Path::new(COPY)]);

            disk.rename(COPY, FILE).expect("renamed");
            RedbStorage::open_simulated(&disk, FILE).expect("it opens");
            assert!(tables(&disk.read(FILE).expect("it is there")) == tables(&plain));
        }
    });
}

/// An SMB server removes an unlinked file only when it is closed.
#[test]
fn the_copy_outlasts_a_failed_rename_whose_target_is_still_there() {
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        let disk = world.disk(0);
        reset(&disk, Some(&golden::read(STORE)));
        let opened = open_with(&disk, Head::SIMULATED, |step| match step {
            Step::Rename => Err(ErrorKind::PermissionDenied.into()),
            _ => Ok(()),
        });
        opened.expect_err("the rename has failed");
        assert_eq!(files(&disk).len(), 2);

        RedbStorage::open_simulated(&disk, FILE).expect("the next attempt succeeds");
        assert_eq!(files(&disk), [Path::new(FILE)]);
    });
}
