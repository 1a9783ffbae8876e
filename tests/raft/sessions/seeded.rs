//! A counter under kills, partitions, cancellations and frequent snapshots. Its table holds four
//! sessions for five handles, and each replica saves another number of outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::{Guest, Node, NodeRuntime};
use chinwag_openraft::{Once, RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::history::{History, Model, Pending};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::seeds;

use super::{CLIENT, Counter, FOUR, add};
use crate::group::{FILE, VOTERS, host};
use crate::ledger::Ledger;

#[test]
#[ignore = "slow"]
fn each_write_counts_as_its_result_says() {
    let cases = [case("a single group", [0], None), case("a shard", [1], Some(7))];
    check_cases(seeds!(quick: 2, whole: 6), &cases, |world, shard| async move {
        let clients = Clients::default();
        world.spare_hosts(1);
        let boot = {
            let world = world.clone();
            let clients = clients.clone();
            move |node| start_replica(world.clone(), node, shard, clients.clone())
        };
        let (nodes, replicas) = world.cluster_of(3, boot).await;
        let guest = Guest::builder_at(nodes.into_iter().map(|node| node.advertised_addr()));
        let guest = guest.connect_on(world.runtime(CLIENT)).await.expect("connects");
        let new_handle = || {
            let counter = Counter::new(Replicated::guest(&guest, VOTERS));
            shard.map_or(counter.clone(), |shard| counter.shard(shard))
        };
        clients.spawn(&guest.runtime(), &new_handle());
        clients.spawn(&guest.runtime(), &new_handle());

        // On slow links, most faults find writes under way.
        world.now_goes_wrong().delay(millis(25), millis(25));
        let observer = new_handle().timeout(secs(120));
        for _ in 0..4 {
            let leader = host(observer.report().await.expect("each fault ends").leader);
            world.run_for(millis(world.choose(500).into())).await;
            goes_wrong(&world, leader);
            world.run_for(millis(500)).await;
        }
        clients.results().is_done = true;
        world.run_for(secs(5)).await;
        world.calm().lasts(secs(1)).await;

        let counted = observer.read(()).await.expect("after the faults");
        clients.check(&counted);
        let report = observer.report().await.expect("a leader");
        assert!(report.differing.is_empty(), "the snapshots differ: {report:?}");
        world.run_for(secs(2)).await;
        for host in 0..3 {
            let own = replicas.get(host).expect("it runs").read_stale(()).await.expect("read");
            assert_eq!(own, counted, "host {host} has decided otherwise");
        }
    });
}

/// Starts a replica, and two clients that share its handle.
async fn start_replica(
    world: World,
    node: Node,
    shard: Option<u64>,
    clients: Clients,
) -> Result<Counter, ReplicaError> {
    let settings = Settings::default().snapshot_every(10);
    let settings = shard.map_or(settings, |shard| settings.shard(shard));
    let log = RedbLog::open_simulated(&world.disk_of(&node), FILE).expect("it opens");
    let outputs_len_max = [3, 10, 1_000][world.choose(3) as usize];
    let state = Once::new(Ledger::unchecked()).outputs_len_max(outputs_len_max);
    let counter = Counter::new(Replicated::start_with(&node, VOTERS, log, state, settings).await?);
    clients.spawn(&node.runtime(), &counter);
    clients.spawn(&node.runtime(), &counter);
    Ok(counter)
}

fn goes_wrong(world: &World, leader: u32) {
    let victim = if world.choose(4) == 0 { world.choose(3) } else { leader };
    let others = (0..=CLIENT).filter(|&host| host != victim);
    let time = [millis(1), millis(500), secs(3)][world.choose(3) as usize];
    let fault = || world.now_goes_wrong().lasting(time);
    match world.choose(6) {
        0 => fault().partition([victim], others),
        1 => fault().one_way([victim], others),
        2 => fault().power_off(victim),
        3 => (0..3).for_each(|host| fault().kill(host)),
        _ => fault().kill(victim),
    }
}

/// The model of the counter. An operation adds an amount, and returns the count before it.
struct Count;

const READ: usize = 0;
const WRITE: usize = 1;

impl Model for Count {
    type State = usize;
    type Op = usize;
    type Answer = usize;

    fn apply(count: &mut usize, amount: &usize) -> usize {
        std::mem::replace(count, *count + amount)
    }
}

#[derive(Clone, Default)]
struct Clients {
    history: History<Count>,
    results: Arc<Mutex<Results>>,
}

/// The results of all writes, by their ids.
#[derive(Default)]
struct Results {
    last_id: u64,
    outputs: BTreeMap<u64, usize>,
    never_ran: Vec<u64>,
    /// The writes that are under way, were cancelled or killed, or have failed as "may have run".
    unknown: BTreeMap<u64, Pending<Count>>,
    is_done: bool,
}

impl Clients {
    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().expect("whole")
    }

    fn spawn(&self, runtime: &NodeRuntime, counter: &Counter) {
        runtime
            .spawn(self.clone().run(runtime.clone(), counter.sessions_max(FOUR).timeout(secs(4))));
    }

    async fn run(self, runtime: NodeRuntime, counter: Counter) {
        let mut rng = runtime.rng();
        while !self.results().is_done {
            let patience = millis(rng.below_u64(300));
            match rng.below(6) {
                0 => self.read(&counter).await,
                1 => self.write(&counter.timeout(patience)).await,
                2 => {
                    let _may_be_cancelled = runtime.timeout(patience, self.write(&counter)).await;
                    self.write(&counter).await;
                }
                _ => self.write(&counter).await,
            }
            runtime.sleep(millis(rng.below_u64(500))).await;
        }
    }

    async fn read(&self, counter: &Counter) {
        let pending = self.history.begin(READ);
        match counter.read(()).await {
            Ok(counted) => pending.ok(counted.len()),
            Err(_) => pending.fail(),
        }
    }

    async fn write(&self, counter: &Counter) {
        let id = {
            let mut results = self.results();
            results.last_id += 1;
            results.last_id
        };
        self.results().unknown.insert(id, self.history.begin(WRITE));
        let result = add(counter, id).await;
        let mut results = self.results();
        match result {
            Ok(output) => {
                results.unknown.remove(&id).expect("under way").ok(output);
                results.outputs.insert(id, output);
            }
            Err(status) if status.may_have_run() => {}
            Err(_) => {
                results.unknown.remove(&id).expect("under way").fail();
                results.never_ran.push(id);
            }
        }
    }

    /// Checks all results against the writes that the final state has `counted`.
    fn check(&self, counted: &[u64]) {
        let mut results = self.results();
        let mut distinct = BTreeSet::new();
        for id in counted {
            assert!(distinct.insert(id), "write {id} counts twice");
            assert!(!results.never_ran.contains(id), "write {id} never ran, but counts");
        }
        assert!(!results.outputs.is_empty(), "no write has succeeded");
        for (id, &output) in &results.outputs {
            assert_eq!(counted.get(output), Some(id), "write {id} has another write's output");
        }
        // The final state decides the unknown writes, so the search need not try each subset.
        for (id, pending) in std::mem::take(&mut results.unknown) {
            match counted.iter().position(|&it| it == id) {
                Some(output) => pending.ok(output),
                None => pending.fail(),
            }
        }
        self.history.check().unwrap_or_else(|error| panic!("{error}"));
    }
}
