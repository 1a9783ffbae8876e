//! [`Caller`]: a cluster with the counters of `docs/leases.md`, whose sums it checks.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Node;
use chinwag_leases::{Leases, LeasesExtension, Slots};
use chinwag_sim::{Handles, World, millis, secs};
use futures_util::future::join_all;

use super::counters::{add, start};

pub(crate) const KEYS: usize = 60;

pub(crate) struct Caller {
    world: World,
    handles: Handles<(Leases, Slots)>,
    /// The settings that a starting node gets.
    settings: Arc<Mutex<LeasesExtension>>,
    rounds: u64,
}

impl Caller {
    /// Starts `count` nodes with the voters 1, 2 and 3, and counts once.
    pub(crate) async fn new(world: &World, count: usize) -> Self {
        Self::with(world, count, Leases::voters([1, 2, 3])).await
    }

    pub(crate) async fn with(world: &World, count: usize, settings: LeasesExtension) -> Self {
        let settings = Arc::new(Mutex::new(settings));
        let shared = settings.clone();
        let boot = move |node: Node| {
            let settings = shared.lock().expect("not poisoned").clone();
            async move {
                let leases = node.add_extension(settings).await?;
                Ok::<_, Box<dyn Error>>((leases.clone(), start(&node, &leases)?))
            }
        };
        let (_, handles) = world.cluster_of(count, boot).await;
        let mut caller = Self { world: world.clone(), handles, settings, rounds: 0 };
        world.run_for(millis(4_700)).await; // calls would only be retried until then
        caller.round(0).await;
        caller
    }

    /// Gives `settings` to the nodes that start from now on.
    pub(crate) fn configure(&self, settings: LeasesExtension) {
        *self.settings.lock().expect("not poisoned") = settings;
    }

    pub(crate) fn leases(&self, host: u32) -> Leases {
        self.handles.get(host).expect("it runs").0
    }

    pub(crate) fn slots(&self, host: u32) -> Slots {
        self.handles.get(host).expect("it runs").1
    }

    /// Adds to all counters from `host`, and returns the replies.
    pub(crate) async fn add_all(&self, host: u32) -> Vec<(u64, u64)> {
        let slots = &self.slots(host);
        let call =
            |key: usize| async move { add(slots, &key.to_string()).await.expect("answered") };
        join_all((0..KEYS).map(call)).await
    }

    /// Adds to all counters from `host`, and asserts that none has lost anything.
    pub(crate) async fn round(&mut self, host: u32) {
        self.rounds += 1;
        let sums: Vec<_> = self.add_all(host).await.into_iter().map(|(sum, _)| sum).collect();
        assert_eq!(sums, [self.rounds; KEYS], "the counters have lost their state");
    }

    /// Calls from `host` for `time`, often at first.
    pub(crate) async fn run(&mut self, host: u32, time: Duration) {
        let (until, mut pause) = (self.world.now() + time, millis(1));
        while self.world.now() < until {
            self.round(host).await;
            self.world.run_for(pause).await;
            pause = (pause * 3).min(millis(700));
        }
    }

    /// Lets the node on `host` leave, and waits until its process has ended.
    pub(crate) async fn stop(&self, host: u32) {
        self.world.now_goes_wrong().leave(host);
        while self.world.node(host).is_some() {
            self.world.run_for(millis(100)).await;
        }
    }

    /// Starts a node on `host`, and waits until it is ready, as a rolling update does.
    pub(crate) async fn start(&self, host: u32) {
        let node = self.world.start(host).await;
        self.world.run_for(millis(100)).await;
        node.ready(secs(30)).await.expect("a majority runs");
    }

    /// Asserts that exactly these hosts hold slots.
    #[track_caller]
    pub(crate) fn assert_holders(&self, hosts: &[u32]) {
        let held = |host| {
            let node = self.world.node(host)?;
            node.stats().extension("chinwag_leases_held").filter(|count| *count > 0)
        };
        let held: BTreeMap<_, _> = (0..10).filter_map(|host| Some((host, held(host)?))).collect();
        assert_eq!((held.keys().copied().collect(), held.values().sum()), (hosts.to_vec(), 64));
    }
}
