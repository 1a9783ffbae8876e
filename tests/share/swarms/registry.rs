//! The oracle of the registry:
//!
//! - Every entry that a node lists belongs to the node itself, or to a run in its view.
//! - If a node lists entries of a member, they equal a state that the member has had. That state is
//!   never older than one that the node listed before.
//! - After a writer's `flush` succeeds, no member in its view lists entries of an older state.
//! - After the faults, every registry and every watch has exactly the running members' entries.
//! - A node's clock has passed the timestamp of each entry that it lists or watches.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chinwag::cluster::{Epoch, NodeRuntime};
use chinwag::{NodeId, Timestamp};
use chinwag_share::TopicsExtension;
use chinwag_share::{Change, Entry, SetError};
use chinwag_sim::{millis, secs};
use chinwag_tests::cases::check_cases;
use chinwag_tests::chaos;
use chinwag_tests::seeds;
use futures_lite::future::or;

use super::super::cluster::{Cluster, Process, lock};
use super::causes::Causes;
use super::{HOSTS, SETTLES_WITHIN, Trouble, run_under_chaos};

/// For each key, the number of the write that has set it.
type State = BTreeMap<Arc<str>, usize>;

/// One process as a writer and as a reader.
struct Record {
    process: Process,
    id: NodeId,
    causes: Causes,
    /// Every epoch seen for this process. A node's epoch can change while it runs.
    epochs: BTreeSet<Epoch>,
    /// The entries of this process after each of its writes. Index 0 is the empty initial state.
    states: Vec<State>,
    /// For each writer, the index of the oldest state that this process may still see.
    floors: BTreeMap<usize, usize>,
    /// The entries that this process's watch has reported, each as its writer and write number.
    watched: BTreeMap<(Arc<str>, NodeId), (usize, usize)>,
    stale: BTreeSet<NodeId>,
}

#[derive(Default)]
struct Oracle {
    records: Vec<Record>,
    is_over: bool,
}

type Shared = Arc<Mutex<Oracle>>;

/// Returns the index of the writer of `entry`, and the number of the write.
fn origin(entry: &Entry) -> (usize, usize) {
    let number =
        |at: usize| usize::from(u16::from_le_bytes([entry.value[at], entry.value[at + 1]]));
    (number(0), number(2))
}

/// Returns the timestamp that the writer of `entry` took before the write.
fn cause(entry: &Entry) -> Timestamp {
    let raw = entry.value[4..].first_chunk().expect("every value has a timestamp");
    Timestamp::from_raw(u64::from_le_bytes(*raw))
}

impl Oracle {
    fn write(&mut self, me: usize, choice: [u32; 2]) {
        let record = &mut self.records[me];
        let (key, mut state) =
            (format!("k{}", choice[0]), record.states[record.states.len() - 1].clone());
        let registry = &record.process.registry;
        if choice[1] < 10 {
            if registry.remove(&key) != state.remove(key.as_str()).is_some() {
                return assert_eq!(registry.set(&key, ""), Err(SetError::Closed), "it has left");
            }
        } else {
            let numbers = [me, record.states.len()].map(|it| u16::try_from(it).expect("few"));
            let mut value = numbers.map(u16::to_le_bytes).concat();
            value.extend(record.causes.stamp().get().to_le_bytes());
            if choice[1] == 10 {
                value.resize(30_000, 0);
            }
            if registry.set(&key, value).is_err() {
                return;
            }
            state.insert(key.into(), record.states.len());
        }
        record.states.push(state);
    }

    fn look(&mut self, me: usize) {
        for record in &mut self.records {
            record.epochs.extend(record.process.node.upgrade().map(|node| node.epoch()));
        }
        let process = self.records[me].process.clone();
        let Some(view) = process.node.upgrade().map(|node| node.members()) else { return };
        let mut by_member = BTreeMap::<NodeId, (usize, State)>::new();
        for entry in process.registry.list("") {
            self.records[me].causes.assert_passed(cause(&entry));
            let (writer, write) = origin(&entry);
            let seen = by_member.entry(entry.member).or_insert((writer, State::new()));
            assert_eq!(seen.0, writer, "entries of two runs of {} are mixed", entry.member);
            seen.1.insert(entry.key, write);
        }
        for (member, (writer, state)) in by_member {
            let record = &self.records[writer];
            let is_in_view = view.get(member).is_some_and(|it| record.epochs.contains(&it.epoch));
            assert!(record.id == member && (is_in_view || writer == me), "{member} is not in view");
            let floor = self.records[me].floors.get(&writer).copied().unwrap_or(0);
            let at = record.states[floor..].iter().position(|past| *past == state);
            let at = at.unwrap_or_else(|| panic!("{member} has not had {state:?} since {floor}"));
            self.records[me].floors.insert(writer, floor + at);
        }
    }

    /// Checks, after a flush by `me`, that no member in its view lists entries of a state from
    /// before write number `writes`.
    fn flushed(&mut self, me: usize, writes: usize) {
        let Some(view) = self.records[me].process.node.upgrade().map(|node| node.members()) else {
            return;
        };
        for reader in 0..self.records.len() {
            let record = &mut self.records[reader];
            let member = view.get(record.id).filter(|it| record.epochs.contains(&it.epoch));
            if member.is_some_and(|it| it.metadata.get("chinwag.registry").is_some()) {
                let floor = record.floors.entry(me).or_default();
                *floor = writes.max(*floor);
                self.look(reader);
            }
        }
    }

    fn watched(&mut self, me: usize, change: Change) {
        let Record { causes, watched, stale, .. } = &mut self.records[me];
        match change {
            Change::Set(entry) => {
                causes.assert_passed(cause(&entry));
                let (writer, write) = origin(&entry);
                let before = watched.insert((entry.key, entry.member), (writer, write));
                assert!(before.is_none_or(|it| it.0 != writer || it.1 <= write), "an older value");
            }
            Change::Removed { key, member } => {
                assert!(watched.remove(&(key, member)).is_some(), "it was never reported");
            }
            Change::Stale(member) => assert!(stale.insert(member), "stale twice"),
            Change::Fresh(member) => assert!(stale.remove(&member), "it was not stale"),
            other => panic!("{other:?}"),
        }
    }

    fn assert_settled(&self) {
        let running = |(_, record): &(usize, &Record)| record.process.node.upgrade().is_some();
        let running: Vec<_> = self.records.iter().enumerate().filter(running).collect();
        let mut union = BTreeMap::new();
        for (writer, record) in &running {
            for (key, write) in &record.states[record.states.len() - 1] {
                union.insert((key.clone(), record.id), (*writer, *write));
            }
        }
        for (_, record) in running {
            let entries = record.process.registry.list("");
            assert!(entries.iter().all(|entry| !entry.is_stale) && record.stale.is_empty());
            let listed = entries.iter().map(|it| ((it.key.clone(), it.member), origin(it)));
            assert_eq!(listed.collect::<BTreeMap<_, _>>(), union, "the registry of {}", record.id);
            assert_eq!(record.watched, union, "the watch of {}", record.id);
        }
    }
}

/// Starts a writer, a reader, a watch and a task that flushes.
fn program(oracle: &Shared, process: &Process, trouble: Trouble) {
    let (node, runtime) = (process.node.upgrade().expect("it runs"), process.node.runtime());
    let me = lock(oracle).records.len();
    let (floors, watched, stale) = Default::default();
    let (id, epochs, states) = (node.id(), [node.epoch()].into(), vec![State::new()]);
    let causes = Causes::of(&node, trouble);
    let record =
        Record { process: process.clone(), id, causes, epochs, states, floors, watched, stale };
    lock(oracle).records.push(record);
    let pause = |runtime: &NodeRuntime, most| runtime.sleep(millis(runtime.rng().below_u64(most)));

    let (shared, own) = (oracle.clone(), runtime.clone());
    node.spawn(async move {
        while !lock(&shared).is_over {
            for _ in 0..=own.rng().below(3) {
                lock(&shared).write(me, [own.rng().below(5), own.rng().below(30)]);
            }
            pause(&own, 600).await;
        }
    });
    let (shared, own, mut events) = (oracle.clone(), runtime.clone(), node.watch());
    node.spawn(async move {
        loop {
            or(pause(&own, 800), async { _ = events.next().await }).await;
            lock(&shared).look(me);
        }
    });
    let (shared, own, mut changes) = (oracle.clone(), runtime.clone(), process.registry.watch("k"));
    node.spawn(async move {
        while let Some(change) = changes.next().await {
            assert!(trouble != Trouble::Keys || !matches!(change, Change::Stale(_)), "{change:?}");
            lock(&shared).watched(me, change);
            if own.rng().below(40) == 0 {
                pause(&own, 1_500).await;
            }
        }
    });
    let (shared, registry) = (oracle.clone(), process.registry.clone());
    node.spawn(async move {
        while !lock(&shared).is_over {
            lock(&shared).write(me, [0, 20]);
            let writes = lock(&shared).records[me].states.len() - 1;
            match registry.flush().await {
                Ok(()) => lock(&shared).flushed(me, writes),
                Err(error) => assert!(trouble != Trouble::Keys, "{error}"),
            }
            pause(&runtime, 3_000).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_registry_keeps_its_promises() {
    check_cases(seeds!(quick: 4, whole: 42), &Trouble::cases(), |world, trouble| async move {
        let oracle = Shared::default();
        let shared = oracle.clone();
        let cluster = Cluster::running(&world, HOSTS, TopicsExtension::new(), move |it| {
            program(&shared, it, trouble);
        })
        .await;
        trouble.strike(&cluster).await;
        lock(&oracle).is_over = true;
        world.run_for(secs(SETTLES_WITHIN)).await;
        lock(&oracle).assert_settled();
    });
}

#[test]
#[ignore = "slow"]
fn the_registry_keeps_its_promises_under_chaos() {
    check_cases(seeds!(quick: 3, whole: 30), &chaos::times(), |world, time| async move {
        let oracle = Shared::default();
        let shared = oracle.clone();
        run_under_chaos(&world, time, move |it| program(&shared, it, Trouble::Swarm)).await;
        lock(&oracle).is_over = true;
        world.run_for(secs(SETTLES_WITHIN)).await;
        lock(&oracle).assert_settled();
    });
}
