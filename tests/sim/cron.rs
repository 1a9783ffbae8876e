//! A small cron service with switchable bugs, and one story that finds them all. The story
//! schedules no fault.
//!
//! Three workers share the jobs, and report each run to a database that has no node.

mod database;
mod ledger;
mod worker;

use chinwag_sim::{Chaos, FaultKind, Process, Supervisor, World, check, secs};
use chinwag_tests::reports::assert_found_and_replayed;
use chinwag_tests::seeds;

use self::ledger::Ledger;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const DATABASE: u32 = 0;
const JOB_COUNT: u8 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The database refuses a log whose last record is incomplete.
    TornRecord,
    /// The database confirms a record that it has not synced.
    NoSync,
    /// The database confirms a record that it could not write.
    IgnoredDiskError,
    /// A worker waits for the database's answer without a timeout.
    NoTimeout,
    /// A worker keeps the first address of the database.
    NameResolvedOnce,
    /// A worker's table of members keeps those that have died.
    DeadMembersKept,
    /// A worker exits without handing its last runs to the database.
    NoHandOver,
    /// A worker exits without a leave.
    NoLeave,
    /// A worker that starts before the database has no jobs.
    StartOrder,
    /// A worker plans its next round by the wall clock.
    WallClockTimer,
    /// A worker's back-off overflows after 32 failures in a row.
    BackOffOverflow,
    /// The database keeps a worker's lock if its connection is reset within a request.
    LockKept,
    /// The database panics if a stream ends within a request.
    TrustedCount,
    /// The database cannot start if its last recovery was interrupted.
    InterruptedRecovery,
    /// The database takes a log that it cannot read for an empty one.
    UnreadableAsEmpty,
    /// The database stops listening at the first error of `accept`.
    AcceptLoopEnds,
    /// The database reads only the first copy of each record.
    OneCopy,
}

async fn story(world: World, bug: Option<Bug>) {
    world.use_tokio().await;
    world.name("db", [DATABASE]);
    world.name("cron", 1..4);
    world.spare_hosts(1);
    let time = if world.seed() % 100 >= 90 { secs(300) } else { secs(40) };
    world.chaos(Chaos::lasting(time).with(FaultKind::all()));
    let ledger = Ledger::default();
    let own_ledger = ledger.clone();
    let main = move |process| run(process, own_ledger.clone(), bug);
    let hosts = world.processes(4, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(time.saturating_sub(world.now())).await;
    world.calm().converges_within(secs(120)).await;

    let first_calm_run = ledger.run_count();
    world.run_for(secs(15)).await;
    let is_database = |host| world.original_host(host) == DATABASE && hosts.get(host).is_some();
    let host = (0..5).find(|host| is_database(*host)).expect("a database runs");
    let stored = database::read(&world.disk(host), bug).expect("the disk works");
    ledger.verify(host, &stored, first_calm_run);
}

async fn run(process: Process<()>, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    match process.original_host() {
        DATABASE => database::main(process, ledger, bug).await,
        _ => worker::main(process, ledger, bug).await,
    }
}

#[test]
#[ignore = "slow"]
fn the_correct_service_passes() {
    check(seeds!(quick: 4, whole: 100), |world| story(world, None));
}

/// Defines a test that the story finds a bug, with a report that has the given text.
macro_rules! finds {
    ($name:ident, $bug:ident, $text:literal) => {
        #[test]
        #[ignore = "slow"]
        fn $name() {
            assert_found_and_replayed(0..100, &[$text], |world| story(world, Some(Bug::$bug)));
        }
    };
}

finds!(finds_a_torn_last_record, TornRecord, "the log is damaged");
finds!(finds_a_missing_sync, NoSync, "confirmed and lost");
finds!(finds_an_ignored_disk_error, IgnoredDiskError, "confirmed and lost");
finds!(finds_a_call_without_a_timeout, NoTimeout, "fails: test: ");
finds!(finds_a_name_resolved_once, NameResolvedOnce, "(LostHost)");
finds!(finds_a_table_that_keeps_dead_members, DeadMembersKept, "no longer runs");
finds!(finds_a_shutdown_without_a_hand_over, NoHandOver, "dropped by a clean exit");
finds!(finds_a_shutdown_without_a_leave, NoLeave, "without `node.leave()`");
finds!(finds_a_start_that_depends_on_the_order, StartOrder, "no longer runs");
finds!(finds_a_timer_on_the_wall_clock, WallClockTimer, "(ClockJump)");
finds!(finds_a_back_off_that_overflows, BackOffOverflow, "with overflow");
finds!(finds_a_lock_that_a_reset_leaks, LockKept, "(CutInSend)");
finds!(finds_a_trusted_count, TrustedCount, "(CrashInSend)");
finds!(finds_a_recovery_that_cannot_resume, InterruptedRecovery, "a recovery is under way");
finds!(finds_an_unreadable_log_taken_for_empty, UnreadableAsEmpty, "(DiskError)");
finds!(finds_an_accept_loop_that_ends, AcceptLoopEnds, "(AcceptError)");
finds!(finds_an_unused_second_copy, OneCopy, "(DamagedByte)");
