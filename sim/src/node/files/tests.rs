use super::contents::SECTOR_LEN;
use super::*;
use crate::base::choices::{Choices as _, Key, Seeded, Site};

fn create(files: &mut Files, path: &str, bytes: &[u8]) -> FileId {
    let id = files.open_or_create(Path::new(path)).expect("created");
    assert_eq!(files.write(id, 0, bytes).expect("written"), bytes.len());
    id
}

/// Returns the contents that `path` can have after `work` and a power cut, over many seeds.
fn outcomes(path: &str, work: impl Fn(&mut Files)) -> BTreeSet<Option<Vec<u8>>> {
    let outcome = |seed| {
        let mut files = Files::default();
        let mut choices = Seeded::new(seed);
        let mut nth = 0;
        work(&mut files);
        files.close_all();
        files.cut_power(|odds| {
            nth += 1;
            choices.choose(Key { site: Site::Disk, who: 0, whom: 0, nth }, odds)
        });
        let losses = files.cut_power(|_| panic!("what is left is durable"));
        assert!(losses.is_empty());
        files.find(Path::new(path)).ok().map(|id| files.contents(id))
    };
    (0..300).map(outcome).collect()
}

fn set<const N: usize>(all: [Option<&[u8]>; N]) -> BTreeSet<Option<Vec<u8>>> {
    all.into_iter().map(|bytes| bytes.map(<[u8]>::to_vec)).collect()
}

#[test]
fn what_was_synced_stays_and_the_rest_is_kept_lost_torn_or_zero() {
    let found = outcomes("log", |files| {
        let id = create(files, "log", b"ab");
        files.sync(id);
        files.sync_dir(Path::new(""));
        files.write(id, 2, b"cd").expect("written");
    });
    assert_eq!(found, set([Some(b"ab"), Some(b"abc"), Some(b"abcd"), Some(b"ab\0\0")]));
}

#[test]
fn a_later_sector_may_be_kept_without_an_earlier_one() {
    let found = outcomes("big", |files| _ = create(files, "big", &[1; 2 * SECTOR_LEN]));
    assert!(found.contains(&Some([[0; SECTOR_LEN], [1; SECTOR_LEN]].concat())));
    assert!(found.contains(&None), "its name was not synced either");
}

#[test]
fn a_file_is_replaced_safely_only_with_both_syncs() {
    let replace = |syncs_file: bool, syncs_dir: bool| {
        outcomes("db/state", |files| {
            let old = create(files, "db/state", b"o");
            files.sync(old);
            files.sync_dir(Path::new("db"));
            let new = create(files, "db/state.new", b"n");
            if syncs_file {
                files.sync(new);
            }
            files.rename(Path::new("db/state.new"), Path::new("/db/./state")).expect("renamed");
            files.sync_dir(Path::new(if syncs_dir { "db" } else { "other" }));
        })
    };
    assert_eq!(replace(true, true), set([Some(b"n")]));
    assert_eq!(replace(true, false), set([Some(b"n"), Some(b"o")]));
    assert_eq!(replace(false, true), set([Some(b"n"), Some(b""), Some(b"\0")]));
}

#[test]
fn a_link_replaces_no_file_and_is_durable_after_a_sync_of_its_directory() {
    let link = |syncs_dir: bool| {
        outcomes("db/state", |files| {
            let new = create(files, "db/new", b"n");
            files.sync(new);
            files.link(Path::new("db/new"), Path::new("db/state")).expect("linked");
            files.rename(Path::new("db/new"), Path::new("db/state")).expect("it does nothing");
            files.remove(Path::new("db/new")).expect("removed");

            create(files, "db/new", b"second");
            let taken = files.link(Path::new("db/new"), Path::new("db/state")).expect_err("taken");
            assert_eq!(taken.kind(), ErrorKind::AlreadyExists);
            assert!(files.is_at(new, Path::new("db/state")));
            assert!(!files.is_at(new, Path::new("db/new")));
            files.sync_dir(Path::new(if syncs_dir { "db" } else { "other" }));
        })
    };
    assert_eq!(link(true), set([Some(b"n")]));
    assert_eq!(link(false), set([Some(b"n"), None]));
}

#[test]
fn a_full_disk_takes_what_fits_and_has_room_again_after_a_removal() {
    let mut files = Files::default();
    let id = create(&mut files, "log", b"abc");
    let old = create(&mut files, "old", b"12");
    files.set_room(Some(1));
    assert_eq!(files.write(id, 3, b"de").expect("a part"), 1);
    assert_eq!(files.write(id, 4, b"e").expect_err("full").kind(), ErrorKind::StorageFull);
    assert_eq!(files.write(id, 0, b"ABCD").expect("it does not grow"), 4);
    files.remove(Path::new("old")).expect("removed");
    files.write(id, 4, b"E").expect_err("the removed file is still open");
    files.close(old, false);
    assert_eq!(files.write(id, 4, b"EFG").expect("a part"), 2);
    assert_eq!(files.contents(id), b"ABCDEF");
}

#[test]
fn a_hole_takes_room_only_when_it_is_written() {
    let mut files = Files::default();
    let id = create(&mut files, "db", b"ab");
    files.set_room(Some(3));
    files.set_len(id, 8).expect("a hole needs no room");
    assert_eq!(files.write(id, 4, b"e").expect("written"), 1);
    assert_eq!(files.write(id, 0, b"ABCDEFGH").expect("a part"), 5);
    assert_eq!(files.write(id, 7, b"H").expect_err("full").kind(), ErrorKind::StorageFull);
    assert_eq!(files.contents(id), b"ABCDE\0\0\0");
    files.set_len(id, 4).expect("it frees one byte");
    assert_eq!(files.write(id, 6, b"GH").expect("a part"), 1);
    assert_eq!(files.contents(id), b"ABCD\0\0G");
}

#[test]
fn a_new_name_is_durable_only_after_a_sync_of_its_own_directory() {
    let after_sync_of = |dir| {
        outcomes("db/log", |files| {
            let id = create(files, "db/log", b"a");
            files.sync(id);
            create(files, "other/file", b"b");
            files.sync_dir(Path::new(dir));
        })
    };
    assert_eq!(after_sync_of("other"), set([Some(b"a"), None]));
    assert_eq!(after_sync_of("db"), set([Some(b"a")]));
    let moved = outcomes("db/log", |files| {
        let id = create(files, "tmp/log", b"a");
        files.sync(id);
        files.rename(Path::new("tmp/log"), Path::new("db/log")).expect("renamed");
        files.sync_dir(Path::new("db"));
        assert!(files.name_changes.is_empty());
    });
    assert_eq!(moved, set([Some(b"a")]));
}

#[test]
fn writes_before_a_failed_sync_are_readable_and_durable_only_if_repeated() {
    let retried = |writes_again: bool| {
        outcomes("log", |files| {
            let id = create(files, "log", b"ab");
            files.sync(id);
            files.sync_dir(Path::new(""));
            files.write(id, 1, b"BC").expect("written");
            files.fail_sync(id);
            assert_eq!(files.contents(id), b"aBC");
            if writes_again {
                files.write(id, 1, b"BC").expect("written");
            }
            files.write(id, 3, b"D").expect("written");
            files.sync(id);
        })
    };
    assert_eq!(retried(false), set([Some(b"ab\0D")]));
    assert_eq!(retried(true), set([Some(b"aBCD")]));
}

#[test]
fn bad_input_is_an_error_and_a_file_that_nobody_can_reach_is_forgotten() {
    let mut files = Files::default();
    let id = create(&mut files, "log", b"abc");
    assert_eq!(files.write(id, u64::MAX, b"x").expect_err("far").kind(), ErrorKind::FileTooLarge);
    assert_eq!(files.read(id, u64::MAX, &mut [0]), 0);
    assert_eq!(files.open(Path::new("none")).expect_err("none").kind(), ErrorKind::NotFound);
    let nameless = files.open_or_create(Path::new("/")).expect_err("no name");
    assert_eq!(nameless.kind(), ErrorKind::InvalidInput);
    files.remove(Path::new("log")).expect("removed");
    files.sync_dir(Path::new("."));
    assert_eq!(files.contents(id), b"abc", "it is still open");
    files.close(id, false);
    assert!(files.files.is_empty());
}
