//! The functions that C libraries use, and std does not.

#![expect(unsafe_code, reason = "they are C functions")]

use std::collections::BTreeSet;
use std::ptr::null_mut;
use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use chinwag_sim::{Finding, check, millis, secs, step};
use chinwag_tests::output::assert_warns;
use chinwag_tests::reports::nothing;

use super::clocks::on;

/// Asserts that `gettimeofday` and `time` agree with std's wall clock.
fn assert_clocks_agree(tolerance: Duration) {
    let mut fine = libc::timeval { tv_sec: 0, tv_usec: 0 };
    let mut seconds = 0;
    // SAFETY: Each pointer is null or valid for writes.
    unsafe {
        assert_eq!(libc::gettimeofday(&raw mut fine, null_mut()), 0);
        assert_eq!(libc::time(&raw mut seconds), seconds);
        assert!(libc::time(null_mut()) >= seconds);
    }
    let now = UNIX_EPOCH.elapsed().expect("it is later");
    let fine = Duration::from_micros((fine.tv_sec * 1_000_000 + fine.tv_usec).unsigned_abs());
    assert!(now.abs_diff(fine) < tolerance, "{fine:?} at {now:?}");
    assert!(now.abs_diff(secs(seconds.unsigned_abs())) < tolerance + secs(1));
}

fn entropy(len: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; len];
    // SAFETY: The buffer has `len` bytes.
    let result = unsafe { libc::getentropy(bytes.as_mut_ptr().cast(), len) };
    (result == 0).then_some(bytes)
}

#[test]
fn the_wall_clock_is_that_of_the_host() {
    assert_clocks_agree(secs(600));
    check(0..1, |world| async move {
        let nodes = world.cluster(1, nothing).await;
        world.now_goes_wrong().clock(0, step(secs(100)));
        world.run_for(millis(250)).await;
        on(&nodes[0], || assert_clocks_agree(Duration::from_micros(1))).await;
    });
}

#[test]
fn entropy_follows_the_seed() {
    assert_ne!(entropy(16), entropy(16));
    let drawn = Mutex::new(BTreeSet::new());
    for _ in 0..2 {
        check(0..3, async |world| {
            world.tolerate(Finding::NoHosts);
            drawn.lock().unwrap().insert(entropy(16));
            assert_eq!(entropy(257), None);
        });
    }
    assert_eq!(drawn.into_inner().unwrap().len(), 3);
}

#[test]
fn a_forked_child_of_a_run_can_exit() {
    let test = || {
        check(0..1, async |world| {
            world.tolerate(Finding::NoHosts);
            let mut status = -1;
            // SAFETY: The child only exits, and `status` is valid for writes.
            unsafe {
                match libc::fork() {
                    0 => libc::exit(0),
                    child => assert_eq!(libc::waitpid(child, &raw mut status, 0), child),
                }
            }
            assert_eq!(status, 0);
        });
    };
    // It runs alone, so that no other test holds a lock at the fork.
    assert_warns("a fork", &[], test);
}
