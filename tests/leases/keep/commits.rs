//! `commit`, `read` and `for_each`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use chinwag::node_runtime::JoinHandle;
use chinwag::{Consistency, Status};
use chinwag_leases::{CommitError, Kept, NotHolder};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::wait::until;
use serde::{Deserialize, Serialize, Serializer};

use super::deployment::{Deployment, Host, Replicas};
use super::rig::empty;
use super::table::Table;

const HOUR: Duration = Duration::from_hours(1);

type Counters = Deployment<Kept<u64>>;

/// Starts `hosts` nodes with one slot, which only commits and leaves save after its first change.
async fn start(world: &World, hosts: u32) -> (Counters, Table) {
    let table = Table::default();
    let own = table.clone();
    let program =
        move |host: &Host| Ok(host.spread(1)?.keep_with_checkpoints(own.clone(), HOUR, empty)?);
    (Deployment::new(world, (hosts, Replicas::None), program).await, table)
}

fn holder(counters: &Counters) -> u32 {
    (0..3).find(|host| counters.held(*host) > 0).expect("one holds the slot")
}

/// Commits the addition of `amount` in a task of `host`. Its result is the sum.
fn commit(counters: &Counters, host: u32, amount: u64) -> JoinHandle<Result<u64, CommitError>> {
    let kept = counters.on(host);
    let add = move |sum: &mut u64| {
        *sum += amount;
        *sum
    };
    counters.host(host).node.runtime().spawn(async move { kept.commit("", add).await })
}

/// Waits until some node serves the slot, and returns its sum.
async fn sum(world: &World, counters: &Counters) -> u64 {
    let read = || counters.running().iter().find_map(|kept| kept.read("", |sum| *sum).ok());
    until(world, world.now() + secs(20), millis(50), "it is served", async || read().is_some())
        .await;
    read().expect("it is served")
}

#[test]
fn concurrent_commits_share_a_save_and_survive_a_kill() {
    check(0..1, |world| async move {
        let (counters, table) = start(&world, 3).await;
        let host = holder(&counters);
        table.rows().delay = millis(100);

        let first = commit(&counters, host, 1);
        world.run_for(millis(10)).await;
        let others = Vec::from_iter((0..20).map(|_| commit(&counters, host, 1)));
        world.run_for(millis(10)).await;
        assert!(!first.is_finished());
        assert_eq!(counters.on(host).read("", |sum| *sum), Ok(21), "`read` sees unsaved changes");

        assert_eq!(first.await.expect("it ends"), Ok(1));
        assert!(others.iter().all(|other| !other.is_finished()));
        for other in others {
            other.await.expect("it ends").expect("it is saved");
        }
        assert_eq!(table.rows().saves, 2);

        world.now_goes_wrong().kill(host);
        world.run_for(millis(10)).await;
        assert_eq!(sum(&world, &counters).await, 21);
    });
}

#[test]
fn a_commit_that_changes_nothing_saves_the_state_that_it_has_seen() {
    check(0..1, |world| async move {
        let (counters, table) = start(&world, 1).await;
        let saves_after_commit = async |sum| {
            assert_eq!(commit(&counters, 0, 0).await.expect("it ends"), Ok(sum));
            table.rows().saves
        };
        assert_eq!(saves_after_commit(0).await, 1, "the result of `load` is unsaved");
        assert_eq!(saves_after_commit(0).await, 1);

        counters.on(0).with("", |sum| *sum = 5).expect("it is served");
        assert_eq!(saves_after_commit(5).await, 2);

        // A late save of the earlier lease could replace a checkpoint that was only loaded.
        counters.roll(0).await;
        assert_eq!(saves_after_commit(5).await, 3);
    });
}

#[test]
fn an_error_tells_whether_the_closure_has_run() {
    check(0..1, |world| async move {
        let (counters, table) = start(&world, 3).await;
        let host = holder(&counters);

        let refusal = commit(&counters, (host + 1) % 3, 1).await.expect("it ends");
        let refusal = refusal.expect_err("another node holds the slot");
        assert!(matches!(refusal, CommitError::NotHolder(_)) && !refusal.may_have_run());
        assert!(Status::from(refusal).app_error::<NotHolder>().is_some());

        table.rows().is_down = true;
        let failure = commit(&counters, host, 1).await.expect("it ends").expect_err("it is down");
        assert!(failure.may_have_run() && failure.to_string().contains("the table is locked"));
        let status = Status::from(failure);
        assert!(status.may_have_run() && status.app_error::<NotHolder>().is_none());

        table.rows().is_down = false;
        assert_eq!(commit(&counters, host, 1).await.expect("it ends"), Ok(2));

        let slots = counters.host(0).leases.spread("plain", 1).expect("a new name");
        let plain = slots.keep(empty::<u64>).expect("it is the first");
        world.run_for(secs(1)).await;
        assert_eq!(plain.commit("", |sum| *sum = 1).await, Err(CommitError::NoCheckpoints));
        assert_eq!(plain.read("", |sum| *sum), Ok(0));
    });
}

#[test]
fn a_commit_fails_if_its_lease_ends_during_the_save() {
    check(0..1, |world| async move {
        let (counters, table) = start(&world, 3).await;
        let host = holder(&counters);
        table.rows().delay = secs(1);

        let late = commit(&counters, host, 1);
        world.run_for(millis(10)).await;
        world.now_goes_wrong().lasting(secs(9)).pause(host);
        world.run_for(secs(8)).await;
        assert_eq!(sum(&world, &counters).await, 0, "the next holder has loaded before the save");

        assert!(late.await.expect("it ends").is_err_and(|error| error.may_have_run()));
    });
}

#[test]
fn a_move_finishes_the_waiting_commits_unless_their_save_hangs() {
    let cases = [case("a slow save", [0], secs(2)), case("a save that hangs", [1], HOUR)];
    check_cases(0..2, &cases, |world, delay| async move {
        let (counters, table) = start(&world, 3).await;
        let host = holder(&counters);
        table.rows().delay = delay;

        let first = commit(&counters, host, 1);
        world.run_for(millis(10)).await;
        let second = commit(&counters, host, 1);
        world.run_for(millis(10)).await;
        counters.on(host).slots().withdraw();

        for waiting in [first, second] {
            let result = waiting.await.expect("it ends");
            assert_eq!(
                result.map(drop).map_err(|it| it.may_have_run()).err(),
                (delay == HOUR).then_some(true)
            );
        }
        assert_eq!(sum(&world, &counters).await, 2);
        assert_eq!(counters.metric(host, "chinwag_leases_handed_over_total"), 1);
    });
}

/// The number of times that a [`Watched`] was serialised.
static ENCODINGS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default, Deserialize)]
struct Watched(u64);

impl Serialize for Watched {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ENCODINGS.fetch_add(1, Relaxed);
        self.0.serialize(serializer)
    }
}

#[test]
fn a_read_serialises_nothing() {
    check(0..1, |world| async move {
        let program = |host: &Host| {
            Ok(host.spread(1)?.keep_with_checkpoints(
                Table::default(),
                secs(1),
                empty::<Watched>,
            )?)
        };
        let kept = Deployment::new(&world, (1, Replicas::None), program).await.on(0);

        for _ in 0..10 {
            assert_eq!(kept.read("", |state| state.0), Ok(0));
            world.run_for(secs(1)).await;
        }
        assert_eq!(ENCODINGS.load(Relaxed), 0);
    });
}

#[test]
fn the_nodes_visit_each_slot_once_and_save_the_changes() {
    check(0..1, |world| async move {
        let table = Table::default();
        let own = table.clone();
        let program = move |host: &Host| {
            Ok(host.spread(16)?.keep_with_checkpoints(own.clone(), secs(1), empty::<u64>)?)
        };
        let counters = Deployment::new(&world, (3, Replicas::None), program).await;

        for kept in counters.running() {
            kept.for_each(|held, sum| *sum += u64::from(held.slot) + 1);
        }
        world.run_for(secs(1)).await;
        world.now_goes_wrong().kill(2);
        world.run_for(secs(8)).await;

        let mut found = Vec::new();
        for kept in counters.running() {
            kept.for_each(|held, sum| found.push((held.slot, *sum)));
        }
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter((0..16).zip(1..)));
    });
}

#[test]
#[ignore = "slow"]
fn commits_keep_up_with_the_puts_of_a_distant_store() {
    let cases = [case("8 slots", [0], 8), case("64 slots", [1], 64), case("256 slots", [2], 256)];
    check_cases(0..3, &cases, |world, count| async move {
        let program = move |host: &Host| {
            Ok(host.spread(count)?.keep_with_checkpoints(host.store(), secs(1), empty::<u64>)?)
        };
        let counters = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        world.now_goes_wrong().delay(millis(5), millis(1));
        let host = counters.host(holder(&counters));
        let kept = counters.on(holder(&counters));
        let mut keys = counters.keys(count);
        keys.retain(|key| kept.slots().check(key).is_ok());
        let keys = Arc::new(keys);

        let mut rates = Vec::new();
        for commits in [false, true] {
            let done = Arc::new(AtomicUsize::new(0));
            let writers = Vec::from_iter((0..64_u64).map(|writer| {
                let keyspace = host.store().keyspace("puts").expect("a name");
                let mut rng = host.node.runtime().rng();
                let (kept, keys, done) = (kept.clone(), keys.clone(), done.clone());
                host.node.runtime().spawn(async move {
                    loop {
                        if commits {
                            let key = &keys[rng.index(keys.len())];
                            kept.commit(key, |sum| *sum += 1).await.expect("it is saved");
                        } else {
                            keyspace.put(writer, "1", Consistency::Quorum).await.expect("written");
                        }
                        done.fetch_add(1, Relaxed);
                    }
                })
            }));
            world.run_for(millis(300)).await;
            writers.iter().for_each(JoinHandle::abort);
            rates.push(done.load(Relaxed));
        }
        assert!(rates[1] * 10 >= rates[0] * 7, "the puts and the commits: {rates:?}");
    });
}
