//! A leave saves the state as a witness, and a program that replays the log to another state is
//! refused.

#![expect(clippy::disallowed_types, reason = "the states of users hold a `HashMap`")]

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use chinwag_openraft::{RedbLog, ReplicaError, Replicated, Settings, StateMachine};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::reports::assert_says;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::founding::nodes;
use crate::group::{FILE, VOTERS};

#[derive(Serialize, Deserialize)]
struct Deposit {
    amount: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bonus: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
    /// A field that only some releases fill.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deposits: Option<u64>,
    /// Makes the state large.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    padding: String,
}

/// A release of the program, by its `apply`.
type Release = fn(&mut Account, &Deposit);

const FIRST: Release = |account, deposit| account.balance += deposit.amount;
const WITH_FEE: Release = |account, deposit| account.balance += deposit.amount - 15;
const WITH_BONUS: Release =
    |account, deposit| account.balance += deposit.amount + deposit.bonus.unwrap_or(0);
const COUNTING: Release = |account, deposit| {
    FIRST(account, deposit);
    *account.deposits.get_or_insert(0) += 1;
};

struct Bank(Account, Release);

impl StateMachine for Bank {
    const NAME: &'static str = "bank";
    type Command = Deposit;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = Account;

    fn apply(&mut self, deposit: Deposit) {
        self.1(&mut self.0, &deposit);
    }

    fn query(&self, (): ()) -> u64 {
        self.0.balance
    }

    fn snapshot(&self) -> Account {
        self.0.clone()
    }

    fn restore(&mut self, account: Account) {
        self.0 = account;
    }
}

/// The first release, whose state has gained a field that it always encodes.
struct WithLimit(Limited);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Limited {
    balance: u64,
    #[serde(default)]
    limit: u64,
}

impl StateMachine for WithLimit {
    const NAME: &'static str = "bank";
    type Command = Deposit;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = Limited;

    fn apply(&mut self, deposit: Deposit) {
        self.0.balance += deposit.amount;
    }

    fn query(&self, (): ()) -> u64 {
        self.0.balance
    }

    fn snapshot(&self) -> Limited {
        self.0.clone()
    }

    fn restore(&mut self, state: Limited) {
        self.0 = state;
    }
}

/// A state that saves a `HashMap` as JSON, after passing that through its function, which undoes
/// itself.
struct Encoded(HashMap<u64, u64>, fn(String) -> String);

impl StateMachine for Encoded {
    const NAME: &'static str = "encoded";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = String;

    fn apply(&mut self, key: u64) {
        self.0.insert(key, key);
    }

    fn query(&self, (): ()) -> u64 {
        self.0.len() as u64
    }

    fn snapshot(&self) -> String {
        self.1(serde_json::to_string(&self.0).expect("it has numbers"))
    }

    fn restore(&mut self, text: String) {
        self.0 = serde_json::from_str(&self.1(text)).expect("it is a snapshot");
    }
}

/// Changes each character by its position, so that the order matters, as in compressed bytes.
fn scrambled(text: String) -> String {
    let keys = (0..32).cycle();
    text.into_bytes().into_iter().zip(keys).map(|(byte, key)| char::from(byte ^ key)).collect()
}

fn bank(release: Release) -> Bank {
    Bank(Account::default(), release)
}

async fn start_with<S: StateMachine>(
    world: &World,
    host: u32,
    voters: &[u64],
    state: S,
    settings: Settings,
) -> Result<Replicated<S>, ReplicaError> {
    let node = world.node(host).expect("it runs");
    let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
    Replicated::start_with(&node, voters.to_vec(), log, state, settings).await
}

/// Starts the only voter.
async fn start<S: StateMachine>(world: &World, state: S) -> Result<Replicated<S>, ReplicaError> {
    start_with(world, 0, &[1], state, Settings::default()).await
}

async fn deposit(replica: &Replicated<Bank>, count: usize, bonus: Option<u64>) {
    for _ in 0..count {
        replica.write(Deposit { amount: 45, bonus }).await.expect("written");
    }
}

/// Returns the balance of a replica that has `started`, or why it has not.
async fn balance<S>(started: Result<Replicated<S>, ReplicaError>) -> Result<u64, String>
where
    S: StateMachine<Query = (), Answer = u64>,
{
    let replica = started.map_err(|refusal| refusal.to_string())?;
    Ok(replica.read(()).await.expect("it has a leader"))
}

/// Lets the node on `host` leave, and starts one without a replica there.
async fn leave(world: &World, host: u32) {
    world.now_goes_wrong().leave(host);
    while world.node(host).is_some() {
        world.run_for(millis(10)).await;
    }
    world.start(host).await;
}

async fn kill(world: &World, host: u32) {
    world.now_goes_wrong().kill(host);
    world.run_for(millis(10)).await;
    world.start(host).await;
}

#[test]
fn a_program_that_replays_to_another_state_is_refused_and_the_old_one_starts() {
    let local_data: Release = |account, deposit| {
        FIRST(account, deposit);
        account.padding = "of this run".into();
    };
    let cases = [
        case("`apply` has changed", [0], (FIRST, None, WITH_FEE, 450)),
        case("a used field is rolled back", [1], (WITH_BONUS, Some(5), FIRST, 500)),
        case("old commands fill a new field", [2], (FIRST, None, COUNTING, 450)),
        case("the snapshot has local data", [3], (local_data, None, FIRST, 450)),
    ];
    check_cases(0..4, &cases, |world, (old, bonus, new, expected)| async move {
        nodes(&world, 1).await;
        deposit(&start(&world, bank(old)).await.expect("it starts"), 10, bonus).await;

        // A refused start leaves the witness as it is.
        for _ in 0..2 {
            leave(&world, 0).await;
            let refusal = balance(start(&world, bank(new)).await).await.expect_err("it differs");
            assert_says(&refusal, &["entry 11", "old program", "`Replicated::recover`"]);
        }
        assert_eq!(balance(start(&world, bank(old)).await).await, Ok(expected));
    });
}

#[test]
fn a_state_may_gain_a_field_that_old_commands_do_not_fill_and_lose_it_again() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        deposit(&start(&world, bank(FIRST)).await.expect("it starts"), 10, None).await;
        leave(&world, 0).await;
        assert_eq!(balance(start(&world, WithLimit(Limited::default())).await).await, Ok(450));
        leave(&world, 0).await;
        assert_eq!(balance(start(&world, bank(FIRST)).await).await, Ok(450));
    });
}

#[test]
fn an_unchanged_program_starts_although_its_snapshot_has_no_fixed_order() {
    let plain: fn(String) -> String = |text| text;
    let cases = [case("two entries", [0], (2, plain)), case("scrambled", [1], (30, scrambled))];
    check_cases(0..2, &cases, |world, (count, code)| async move {
        nodes(&world, 1).await;
        let replica = start(&world, Encoded(HashMap::new(), code)).await.expect("it starts");
        for key in 0..count {
            replica.write(key).await.expect("written");
        }

        for _ in 0..6 {
            leave(&world, 0).await;
            let started = start(&world, Encoded(HashMap::new(), code)).await;
            assert_eq!(balance(started).await, Ok(count));
        }
    });
}

/// The stuck guard leaves only the reserved end of `drain_timeout` for the flush and the witnesses.
#[test]
#[ignore = "slow"]
fn the_witnesses_of_later_shards_take_no_time_from_a_flush() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let node = world.node(0).expect("it runs");
        let _stuck = node.work_guard("stuck").expect("it is early");
        let guard = node.work_guard("flush").expect("it is early");
        let is_flushed = Arc::new(AtomicBool::new(false));
        let (runtime, flag) = (node.runtime(), is_flushed.clone());
        node.spawn(async move {
            guard.drained().await;
            runtime.sleep(millis(300)).await;
            flag.store(true, Relaxed);
        });

        for shard in 0..8 {
            let file = format!("{FILE}{shard}");
            let log = RedbLog::open_simulated(&world.disk(0), &file).expect("it opens");
            let settings = Settings::default().shard(shard);
            let replica = Replicated::start_with(&node, [1], log, bank(FIRST), settings).await;
            deposit(&replica.expect("it starts"), 1, None).await;
        }
        world.now_goes_wrong().lasting(secs(60)).disk(0, DiskFault::SlowSyncs(millis(300)));
        world.run_for(millis(1)).await;

        node.run(async { Ok(()) }, async {}).await.expect_err("the stuck guard is cut off");
        assert!(is_flushed.load(Relaxed));
    });
}

#[test]
fn a_stop_saves_a_witness_of_several_parts_and_a_kill_saves_none() {
    let cases = [case("a stop", [0], true), case("a kill", [1], false)];
    check_cases(0..2, &cases, |world, is_stopped| async move {
        let large = |release| {
            Bank(Account { padding: "x".repeat(1_100_000), ..Account::default() }, release)
        };
        nodes(&world, 1).await;
        let replica = start(&world, large(FIRST)).await.expect("it starts");
        deposit(&replica, 10, None).await;
        if is_stopped {
            replica.stop().await;
        }
        kill(&world, 0).await;

        let changed = balance(start(&world, large(WITH_FEE)).await).await;
        if is_stopped {
            changed.expect_err("it differs");
            assert_eq!(balance(start(&world, large(FIRST)).await).await, Ok(450));
        } else {
            assert_eq!(changed, Ok(300));
        }
    });
}

#[test]
fn a_snapshot_replaces_the_witness_that_it_has_passed() {
    check(0..1, |world| async move {
        let settings = Settings::default().snapshot_every(20);
        nodes(&world, 1).await;
        for count in [10, 8] {
            let replica = start_with(&world, 0, &[1], bank(FIRST), settings).await;
            deposit(&replica.expect("it starts"), count, None).await;
            world.run_for(secs(1)).await;
            leave(&world, 0).await;
        }

        // The snapshot ends at the last entry, so no command is replayed.
        let disk = world.disk(0);
        let recovered = Replicated::recover_simulated(&disk, FILE, "new", 1, bank(WITH_FEE), 7);
        assert_eq!(recovered.await.expect("recovered").index, 20);
        assert_eq!(balance(start(&world, bank(WITH_FEE)).await).await, Ok(810));
        disk.rename("new", FILE).expect("renamed");
        disk.sync_dir("data").expect("synced");
        kill(&world, 0).await;
        assert_eq!(balance(start(&world, bank(WITH_FEE)).await).await, Ok(810));
    });
}

#[test]
fn a_corrected_program_starts_after_a_panic() {
    let panicking: Release = |account, deposit| {
        FIRST(account, deposit);
        if deposit.bonus.is_some() {
            account.balance = 0;
            panic!("a planted defect");
        }
    };
    check(0..1, |world| async move {
        world.tolerate(chinwag_sim::Finding::Panic);
        nodes(&world, 1).await;
        let replica = start(&world, bank(panicking)).await.expect("it starts");
        deposit(&replica, 10, None).await;
        replica.write(Deposit { amount: 45, bonus: Some(5) }).await.expect_err("it panics");
        leave(&world, 0).await;
        assert_eq!(balance(start(&world, bank(WITH_BONUS)).await).await, Ok(500));
    });
}

#[test]
fn a_bad_disk_neither_holds_nor_fails_a_leave() {
    let cases = [
        case("it hangs", [0], DiskFault::SlowSyncs(Duration::MAX)),
        case("it fails", [1], DiskFault::Failing),
        case("it is full", [2], DiskFault::Full),
    ];
    check_cases(0..3, &cases, |world, fault| async move {
        nodes(&world, 1).await;
        deposit(&start(&world, bank(FIRST)).await.expect("it starts"), 10, None).await;
        world.run_for(secs(1)).await;
        world.now_goes_wrong().lasting(secs(20)).disk(0, fault);
        world.run_for(millis(1)).await;

        let began = world.now();
        let node = world.node(0).expect("it runs");
        node.run(async { Ok(()) }, async {}).await.expect("the leave succeeds");
        assert!(world.now() - began < secs(3), "{:?}", world.now() - began);

        world.run_for(secs(20)).await;
        kill(&world, 0).await;
        assert_eq!(balance(start(&world, bank(FIRST)).await).await, Ok(450));
    });
}

/// The replicas leave at different entries, so their witnesses differ.
#[test]
#[ignore = "slow"]
fn a_new_program_takes_over_by_a_recovery_from_one_witness_and_the_log_after_it() {
    check(0..1, |world| async move {
        let start = async |host, release, settings| {
            start_with(&world, host, &VOTERS, bank(release), settings).await
        };
        let usual = Settings::default();
        nodes(&world, 3).await;
        let replicas = join_all((0..3).map(|host| start(host, FIRST, usual))).await;
        deposit(replicas[0].as_ref().expect("it starts"), 10, None).await;

        // Host 0 has two entries after its witness.
        leave(&world, 0).await;
        let first = start(0, FIRST, usual).await.expect("it starts");
        deposit(&first, 2, None).await;
        world.run_for(secs(1)).await;
        kill(&world, 0).await;
        join_all([1, 2].map(|host| leave(&world, host))).await;
        for host in 0..3 {
            start(host, WITH_FEE, usual).await.expect_err("it differs");
        }

        let disk = world.disk(0);
        let recovered = Replicated::recover_simulated(&disk, FILE, "new", 1, bank(WITH_FEE), 7);
        recovered.await.expect("recovered");
        disk.rename("new", FILE).expect("renamed");
        let mut replicas = Vec::new();
        for host in 0..3 {
            if host > 0 {
                world.disk(host).remove_file(FILE).expect("it was there");
            }
            replicas.push(start(host, WITH_FEE, usual.may_found(false)).await.expect("it starts"));
        }
        replicas[0].set_voters(VOTERS).await.expect("all have joined");
        deposit(&replicas[1], 1, None).await;

        for host in 0..3 {
            leave(&world, host).await;
            let replica = start(host, WITH_FEE, usual).await.expect("it starts");
            replica.catch_up().await.expect("a majority runs");
            assert_eq!(replica.read_stale(()).await, Ok(450 + 3 * 30));
        }
    });
}
