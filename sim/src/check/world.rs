//! [`World`]: the interface through which a test controls the simulator.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::protocol::time::Instant;
use chinwag::runtime::{BoxFuture, Timer};
use chinwag::{Builder, Config, Node, Runtime};

use super::at::At;
use super::handles::Handles;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;
use crate::base::panics::raise;
use crate::base::pool::lock;
use crate::base::time::SimTime;
use crate::checker::finding::Finding;
use crate::fault::{Chaos, Concern, Mistake, Scheduled};
use crate::network::Regions;
use crate::node::{Boot, Configure, Hook, Inner, Moment, Obstacle, Startup, Virtual, VirtualTimer};

/// The interval at which a waiting test checks whether the cluster has started or converged.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The virtual time after which a test that nothing has woken fails as stuck.
pub(super) const WAIT_MAX: Duration = secs(3_600);
/// The longest time that a node may take to shut down, whatever it was doing.
const ENDS_WITHIN: Duration = secs(2);
/// The longest time for which the world waits to see whether a program fails again.
const CRASH_LOOP_WATCHED_FOR: Duration = secs(60);
/// The value of `Key::who` for the test's own random choices, which belong to no host.
const STORY: HostId = HostId::NOWHERE;

/// A test's function that sets up a node. It is boxed, so that the code around it is not compiled
/// again for each test.
type Start<T> = Box<dyn Fn(Node) -> BoxFuture<Result<T, String>> + Send + Sync>;

/// The wait for a cluster to form. It is boxed, so that only this crate compiles it.
type Forming<'a> = Pin<Box<dyn Future<Output = Vec<Node>> + Send + Sync + 'a>>;

/// Returns a duration of `count` seconds.
pub const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Returns a duration of `count` milliseconds.
pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A simulated cluster: hosts, the network between them, and virtual time. It is cheap to clone,
/// and all clones refer to the same world.
///
/// Nodes are named by their index from 0; node 0 has the id 1, unless its program chooses another.
/// Virtual time advances only while the test awaits something in the world.
///
/// A story starts its hosts with one of these calls. **The usual one is [`World::processes`].**
///
/// | call | use it for |
/// |---|---|
/// | [`processes`](World::processes) | a whole program: its start, its shutdown and its restarts |
/// | [`cluster`](World::cluster) | services, on nodes that the world builds |
/// | [`cluster_of`](World::cluster_of) | the same with an async start, as extensions need |
/// | [`cluster_with`](World::cluster_with) | `cluster` with other settings |
/// | [`cluster_of_with`](World::cluster_of_with) | `cluster_of` with other settings |
///
/// Where a method must come before or after `cluster`, any of them is meant. [`World::chaos`] adds
/// random faults, and [`World::at`] a chosen one.
#[derive(Clone)]
pub struct World {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    seed: u64,
    engine: OnceLock<Arc<Inner>>,
    pub(super) orders: Mutex<Orders>,
}

/// The requests that the test has queued for the simulator's loop, and the loop's results.
#[derive(Default)]
pub(super) struct Orders {
    pub(super) cluster: Option<ClusterOrder>,
    pub(super) faults: Vec<Scheduled>,
    /// The duration and the sort of a requested swarm (random fault plan).
    pub(super) swarm: Option<(Duration, Swarm)>,
    pub(super) chaos: Vec<Chaos>,
    /// Whether the test waits for the nodes that the world builds. Chaos waits meanwhile.
    pub(super) is_forming: bool,
    /// Whether the test has asked to end all faults.
    pub(super) calm: bool,
    /// The tasks that wait for a check of convergence.
    pub(super) convergence_waiters: Vec<Waker>,
    /// The result of the last check of convergence, or `None` if a new check is wanted.
    pub(super) convergence: Option<Convergence>,
    pub(super) wants_tokio: bool,
    preempts_tasks: bool,
    pub(super) tolerated: BTreeSet<Finding>,
    pub(super) demanded_points: BTreeSet<String>,
    pub(super) warnings: Vec<(Concern, String)>,
    /// The DNS names that the test has defined before the hosts exist.
    pub(super) names: BTreeMap<String, Vec<HostId>>,
    /// The host for whose start the test has given up waiting. The run then fails.
    pub(super) stuck_start: Option<HostId>,
    /// The hosts whose entries in `obstacles` the test wants updated.
    pub(super) awaited_starts: Vec<HostId>,
    pub(super) obstacles: BTreeMap<HostId, Option<Obstacle>>,
    /// The hosts whose nodes the test has asked to shut down.
    pub(super) shut_down: Vec<HostId>,
    /// The node that currently runs on each host, by host index.
    pub(super) nodes: BTreeMap<HostId, Node>,
    /// The wakers to call when `nodes` changes, or an entry of `starts` has been carried out.
    pub(super) node_waiters: Vec<Waker>,
    pub(super) spare_hosts: usize,
    pub(super) regions: Option<Regions>,
    /// The hosts to start, each with the treatment of a process that already runs there.
    pub(super) starts: Vec<(HostId, IfRunning)>,
    /// The crash hooks that the test has registered and the cluster has not yet installed.
    pub(super) on_crash: Vec<Hook>,
    /// The hook that is called with a host's index when its process ends, for any reason.
    pub(super) on_end: Option<Hook>,
}

/// The fault families from which a swarm draws.
#[derive(Clone, Copy)]
pub(super) enum Swarm {
    /// The faults that [`World::swarm`] draws.
    Usual,
    /// The rare ones of [`World::odd_swarm`].
    Odd,
}

/// The effect of a start on a process that already runs on the host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfRunning {
    Keep,
    Restart,
}

/// A test's request to start a cluster: the number of nodes, their configuration, and the code that
/// runs at each start of a node.
pub(super) struct ClusterOrder {
    pub(super) count: usize,
    pub(super) config: Config,
    pub(super) startup: Startup,
}

#[derive(Clone)]
pub(super) enum Convergence {
    Converged,
    /// The views are right, but a program has failed recently, and may do so again.
    Unproven,
    /// The views are still wrong, for this reason.
    Wrong(String),
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let shared = Shared { seed, engine: OnceLock::new(), orders: Mutex::default() };
        Self { shared: Arc::new(shared) }
    }

    pub(super) fn attach_engine(&self, engine: Arc<Inner>) {
        let preempts_tasks = self.orders(|orders| orders.preempts_tasks);
        engine.state().scheduler.preempts_tasks = preempts_tasks;

        let was_new = self.shared.engine.set(engine);
        debug_assert!(was_new.is_ok(), "a world is made once");
    }

    /// Gives the story and each process a tokio runtime on the clock of its host. Await it at the
    /// start of the story. `tokio::spawn`, `tokio::time`, `tokio::sync` and the libraries built on
    /// them then work and repeat, and [`net`](crate::net) has the sockets. The [guide] has an
    /// example, and lists the limits. No timer or task runs before [`World::cluster`].
    ///
    /// [guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/simulation.md
    ///
    /// It needs the feature `tokio`, and these lines in `.cargo/config.toml`:
    ///
    /// ```toml
    /// [build]
    /// rustflags = ["--cfg", "tokio_unstable"]
    /// ```
    ///
    /// The simulator uses an unstable part of tokio, so it accepts only tokio 1.55.x.
    ///
    /// # How simulated tasks behave
    /// - Timers follow their host's clock, to the millisecond. Calls and channels gain no latency.
    /// - The seed decides the random choices of `select!` and `watch`.
    /// - Tasks pause and end with their process, which the world's `leave` and `shut_down` also
    ///   end. They cannot write to the disk in `Drop`. The seed does not decide the order in which
    ///   they are dropped, or in which those drops wake other tasks.
    /// - A task's panic fails the seed, even if its `JoinError` is handled. So does a panic that a
    ///   task catches in its last poll. A task of a `LocalSet` reports its panic only to its
    ///   `JoinHandle`.
    /// - Jobs of `spawn_blocking` run one at a time, while nothing else runs. A job that waits for
    ///   a task fails the seed after one real minute. So use a job per request, and no worker.
    /// - With [`simulate_system!`](crate::simulate_system), a job that sleeps lets the world go on
    ///   for that time. If its process ends meanwhile, the job runs to its end at once.
    ///
    /// # Panics
    /// After [`World::cluster`]. The test fails if it was built without that flag.
    #[cfg(feature = "tokio")]
    pub async fn use_tokio(&self) {
        assert!(!self.has_cluster(), "`World::use_tokio` comes before `World::cluster`");

        // The simulator polls the test again at once, inside the test's new tokio runtime.
        poll_fn(|cx| {
            if self.orders(|orders| std::mem::replace(&mut orders.wants_tokio, true)) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Lets the seed preempt tasks from now on, as another thread would overtake them. That finds
    /// races between the tasks and handlers of one process, such as a lost update between two
    /// locks.
    ///
    /// In three polls of ten, a task yields at one of its first six operations of tokio, even if
    /// that is ready. So `now_or_never` can miss a ready value, and another executor's `block_on`
    /// can hang. No task is interrupted between two awaits, and new tasks still begin in the order
    /// of their `spawn`.
    ///
    /// # Panics
    /// Before [`World::use_tokio`].
    #[cfg(feature = "tokio")]
    pub fn preempt_tasks(&self) {
        let has_tokio = self.orders(|orders| orders.wants_tokio);
        assert!(has_tokio, "`world.use_tokio().await` comes before `World::preempt_tasks`");

        match self.shared.engine.get() {
            Some(engine) => engine.state().scheduler.preempts_tasks = true,
            None => self.orders(|orders| orders.preempts_tasks = true),
        }
    }

    /// Returns the seed of this run.
    pub fn seed(&self) -> u64 {
        self.shared.seed
    }

    /// Starts `count` nodes, one on each host, and returns them once they all see each other.
    /// `boot` runs at every start of a node's process, also after a crash. Use it to add services
    /// and to spawn the process's other tasks.
    ///
    /// The nodes have ids from 1. Without [`World::regions`], they are in the data centres `eu` and
    /// `us` by turns.
    ///
    /// # Panics
    /// If called twice, because a world has one cluster. The test fails if the nodes do not see
    /// each other within a minute.
    pub async fn cluster<E: Display>(
        &self,
        count: usize,
        boot: impl Fn(&Node) -> Result<(), E> + Send + Sync + 'static,
    ) -> Vec<Node> {
        self.cluster_with(count, Config::lan(), |builder, _| builder, boot).await
    }

    /// Starts a cluster like [`World::cluster`], but with an async `boot`. Returns the nodes, and
    /// the value that `boot` returned on each, such as the handle of an extension. Waits until all
    /// nodes see each other and every `boot` has finished.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// use chinwag::sim::check;
    /// use chinwag::{ClusterExtension, Node};
    ///
    /// struct Name;
    ///
    /// impl ClusterExtension for Name {
    ///     type Output = String;
    ///     type Error = String;
    ///
    ///     async fn init(self, node: &Node) -> Result<String, String> {
    ///         Ok(format!("I am {}", node.id()))
    ///     }
    /// }
    ///
    /// check(0..2, |world| async move {
    ///     let boot = |node: Node| async move { node.add_extension(Name).await };
    ///     let (nodes, names) = world.cluster_of(3, boot).await;
    ///     assert_eq!(nodes.len(), 3);
    ///     assert_eq!(names.get(1).expect("it runs"), "I am 2");
    /// });
    /// ```
    ///
    /// # Panics
    /// As [`World::cluster`]. The test fails if `boot` returns an error, or is not done on some
    /// node a minute after the cluster has formed.
    pub async fn cluster_of<T, E, B>(
        &self,
        count: usize,
        boot: impl Fn(Node) -> B + Send + Sync + 'static,
    ) -> (Vec<Node>, Handles<T>)
    where
        T: Send + 'static,
        E: Display,
        B: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.cluster_of_with(count, Config::lan(), |builder, _| builder, boot).await
    }

    /// [`World::cluster_of`] with a configuration, and with a function that changes each node's
    /// builder, for example to give it a secret. That function also gets the index of the host.
    ///
    /// # Panics
    /// As [`World::cluster_of`].
    pub async fn cluster_of_with<T, E, B>(
        &self,
        count: usize,
        config: Config,
        configure: impl Fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime> + Send + Sync + 'static,
        boot: impl Fn(Node) -> B + Send + Sync + 'static,
    ) -> (Vec<Node>, Handles<T>)
    where
        T: Send + 'static,
        E: Display,
        B: Future<Output = Result<T, E>> + Send + 'static,
    {
        let boot: Start<T> = Box::new(move |node| {
            let booting = boot(node);
            Box::pin(async move { booting.await.map_err(|error| error.to_string()) })
        });
        let configure: Configure = Arc::new(move |builder, host| configure(builder, host.get()));
        self.boot_cluster(count, config, configure, boot).await
    }

    async fn boot_cluster<T: Send + 'static>(
        &self,
        count: usize,
        config: Config,
        configure: Configure,
        boot: Start<T>,
    ) -> (Vec<Node>, Handles<T>) {
        let handles = Handles::new(self.clone());
        self.orders(|orders| orders.on_end = Some(handles.remover()));

        let booted = handles.clone();
        let spawn = move |node: &Node, host| {
            let booting = boot(node.clone());
            let booted = booted.clone();
            let own = node.clone();
            node.spawn(async move {
                let handle = booting.await.unwrap_or_else(|error| {
                    panic!("`boot` fails on host {host}: {error}");
                });
                booted.put(host, &own, handle);
            });
            Ok(())
        };

        let startup = Startup::Node { configure, boot: Arc::new(spawn) };
        let order = ClusterOrder { count, config, startup };
        let nodes = self.start_cluster(order).await;

        self.wait_for_boots(count, |host| handles.has(host)).await;
        self.orders(|orders| orders.is_forming = false);
        (nodes, handles)
    }

    /// Starts a cluster like [`World::cluster`], but with `config`. `configure` receives each
    /// node's builder and host index, and can make final changes to the builder.
    ///
    /// # Panics
    /// As [`World::cluster`].
    pub async fn cluster_with<E: Display>(
        &self,
        count: usize,
        config: Config,
        configure: impl Fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime> + Send + Sync + 'static,
        boot: impl Fn(&Node) -> Result<(), E> + Send + Sync + 'static,
    ) -> Vec<Node> {
        let boot: Boot = Arc::new(move |node, _| boot(node).map_err(|error| error.to_string()));
        let configure: Configure = Arc::new(move |builder, host| configure(builder, host.get()));
        self.form_cluster(count, config, configure, boot).await
    }

    #[inline(never)]
    fn form_cluster(
        &self,
        count: usize,
        config: Config,
        configure: Configure,
        boot: Boot,
    ) -> Forming<'_> {
        Box::pin(async move {
            let startup = Startup::Node { configure, boot };
            let nodes = self.start_cluster(ClusterOrder { count, config, startup }).await;
            self.orders(|orders| orders.is_forming = false);
            nodes
        })
    }

    pub(super) async fn create_hosts(&self, order: ClusterOrder) {
        assert!(!self.has_cluster(), "a world has one cluster");
        self.check_regions(order.count);

        self.orders(|orders| orders.cluster = Some(order));
        // The simulator's loop creates the cluster after this poll returns.
        poll_fn(|_| if self.has_cluster() { Poll::Ready(()) } else { Poll::Pending }).await;

        for (name, hosts) in self.orders(|orders| std::mem::take(&mut orders.names)) {
            self.name_hosts(&name, hosts);
        }
    }

    #[inline(never)]
    fn start_cluster(&self, order: ClusterOrder) -> Forming<'_> {
        Box::pin(async move {
            let count = order.count;
            self.orders(|orders| orders.is_forming = true);
            self.create_hosts(order).await;

            while self.orders(|orders| orders.nodes.len()) < count {
                self.run_for(CHECK_INTERVAL).await;
            }
            self.converges_within(secs(60), "the cluster to form").await;

            self.orders(|orders| orders.nodes.values().cloned().collect())
        })
    }

    /// Returns the node that currently runs on host `index`, or `None` if none does.
    pub fn node(&self, index: u32) -> Option<Node> {
        self.orders(|orders| orders.nodes.get(&HostId::new(index)).cloned())
    }

    /// Returns the runtime of the process that currently runs on host `index`. Use it to run a
    /// [`Guest`] beside the node. The guest ends when that process does.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// use chinwag::error::AddServiceError;
    /// use chinwag::sim::check::check;
    /// use chinwag::{Guest, Node};
    ///
    /// check(0..2, |world| async move {
    ///     let nodes = world.cluster(3, |_: &Node| Ok::<(), AddServiceError>(())).await;
    ///     let seeds = nodes.iter().map(|node| node.advertised_addr().to_string());
    ///     let guest = Guest::builder(seeds).connect_on(world.runtime(0)).await;
    ///     let guest = guest.expect("connected");
    ///     assert_eq!(guest.members().live(), 3);
    /// });
    /// ```
    ///
    /// Do not start a member on it, because the oracles would not know it. Use
    /// [`World::processes`].
    ///
    /// [`Guest`]: chinwag::Guest
    ///
    /// # Panics
    /// Before [`World::cluster`], and if there is no such host.
    pub fn runtime(&self, index: u32) -> Arc<dyn Runtime> {
        let host = HostId::new(index);
        let process = self.engine().state().host_state(host).process;
        let runtime = Virtual::new(self.engine().clone(), host, process);
        runtime.share();
        runtime
    }

    /// Returns the virtual time since the world began.
    ///
    /// # Panics
    /// Before [`World::cluster`].
    pub fn now(&self) -> Duration {
        self.engine().state().env.now.elapsed()
    }

    /// Advances virtual time by `time`. The test fails if an invariant is violated at any step.
    pub async fn run_for(&self, time: Duration) {
        let mut timer = VirtualTimer::new(self.engine(), None);
        let until = Instant::ZERO + self.now() + time;
        timer.reset(until);

        let is_in_story = Moment::current().is_some_and(|moment| moment.host.is_none());
        if is_in_story && time >= WAIT_MAX {
            timer.mark_as_long_sleep();
        }
        timer.await;
    }

    /// Returns a random number in `0..count` that the seed determines, or 0 if `count` is 0.
    ///
    /// # Panics
    /// If the world has no cluster yet.
    pub fn choose(&self, count: u32) -> u32 {
        if count < 2 {
            return 0;
        }

        let odds = Odds::up_to(count - 1);
        self.engine().state().env.choose(Site::Call, STORY, 0, odds)
    }

    /// Returns a builder for a fault that begins at `time` after the start of the world. The fault
    /// lasts until `calm` is called, unless `lasting` gives it a duration.
    ///
    /// A fault that cannot happen, such as one after the story's end, causes a warning.
    pub fn at(&self, time: Duration) -> At {
        At::new(self.clone(), time)
    }

    /// Returns [`World::at`] for the current time. Tasks that are ready at this instant still run
    /// before the fault begins.
    pub fn now_goes_wrong(&self) -> At {
        self.at(self.now())
    }

    /// Injects a few random faults within `time` from now (at least four seconds). **New stories
    /// use [`World::chaos`]**, which finds more. Only a swarm corrupts datagrams, wakes timers
    /// early, offsets clocks for good, and restarts a node on another port.
    ///
    /// The faults come from all families except the rare ones of `odd_swarm`. No node leaves, and
    /// no disk fails. Each call of a run draws the same faults, and their number does not grow with
    /// `time`. A second swarm before the next await replaces the first, with a warning.
    pub fn swarm(&self, time: Duration) {
        self.order_swarm(time, Swarm::Usual);
    }

    /// Injects random faults like [`World::swarm`], but rare ones: of DNS, addresses, connections
    /// and identity, mixed with crashes.
    pub fn odd_swarm(&self, time: Duration) {
        self.order_swarm(time, Swarm::Odd);
    }

    fn order_swarm(&self, time: Duration, swarm: Swarm) {
        self.orders(|orders| {
            let replaced = orders.swarm.replace((time, swarm));
            if replaced.is_some() {
                let warning = "a swarm never begins, because a second one replaces it: await \
                               `World::run_for` between them, or use `World::chaos`";
                orders.warnings.push((Concern::ReplacedSwarm, warning.into()));
            }
        });
    }

    /// Ends the faults now, and restarts the hosts that random faults have stopped. These effects
    /// remain:
    ///
    /// - A host stays down if the test itself has crashed it without [`At::lasting`], or has made
    ///   its node leave. A lost host stays lost, and its replacement starts.
    /// - Lost data stays lost, and a half-open connection stays silent.
    /// - A program that was asked to terminate still has to. If it does not, it is killed at the
    ///   end of its grace period. [`Calm::converges_within`] waits for its restart.
    /// - **Clocks stay apart** after [`At::clock`] and after a swarm, by hours at worst. Only their
    ///   drift stops. The clocks that [`World::chaos`] has changed are set right.
    ///
    /// It takes effect when the test next awaits, so it also ends faults that are added until then.
    pub fn calm(&self) -> Calm {
        self.orders(|orders| orders.calm = true);
        Calm { world: self.clone() }
    }

    /// Shuts down the node on host `index`, and returns when it has ended. The node does not
    /// restart by itself. A [program](World::processes) ends too, even one without a node.
    ///
    /// # Panics
    /// The test fails if the node does not end within two seconds, or if the node or its extensions
    /// leave a task or a socket behind. The check for leaks is skipped on a host that runs a
    /// program, has opened a socket of the module `net`, or was passed to [`World::runtime`].
    pub async fn shut_down(&self, index: u32) {
        let host = HostId::new(index);
        self.orders(|orders| orders.shut_down.push(host));

        let until = self.now() + ENDS_WITHIN;
        while self.node(index).is_some() || self.is_program_ending(host) {
            assert!(self.now() < until, "host {index} has not ended within {ENDS_WITHIN:?}");
            self.run_for(millis(1)).await;
        }
    }

    fn is_program_ending(&self, host: HostId) -> bool {
        let runs_programs = self.engine().state().programs.are_used;
        runs_programs && self.orders(|orders| orders.shut_down.contains(&host))
    }

    pub(super) fn warn(&self, mistake: Mistake, fault: impl Display, at: SimTime) {
        self.orders(|orders| {
            orders.warnings.push((Concern::Fault(mistake), mistake.warning(fault, at)));
        });
    }

    pub(super) fn has_cluster(&self) -> bool {
        self.shared.engine.get().is_some()
    }

    pub(super) fn engine(&self) -> &Arc<Inner> {
        let engine = self.shared.engine.get();
        engine.expect("`World::processes` or `World::cluster` comes first: is an `.await` missing?")
    }

    pub(super) fn orders<T>(&self, act: impl FnOnce(&mut Orders) -> T) -> T {
        act(&mut lock(&self.shared.orders))
    }

    async fn converges_within(&self, time: Duration, what: &str) {
        let until = self.now() + time;
        let watched_until = until.min(self.now() + CRASH_LOOP_WATCHED_FOR);

        loop {
            // The last result may be stale, so the simulator's loop is asked for a new one.
            self.orders(|orders| orders.convergence = None);
            let look = poll_fn(|cx| {
                self.orders(|orders| {
                    let Some(look) = orders.convergence.clone() else {
                        orders.convergence_waiters.push(cx.waker().clone());
                        return Poll::Pending;
                    };
                    Poll::Ready(look)
                })
            });

            match look.await {
                Convergence::Converged => return,
                Convergence::Unproven if self.now() >= watched_until => return,
                Convergence::Wrong(reason) if self.now() >= until => {
                    raise(format!("waited {time:?} for {what}: {reason}"));
                }
                Convergence::Unproven | Convergence::Wrong(_) => {}
            }
            self.run_for(CHECK_INTERVAL).await;
        }
    }
}

/// The recovery phase after `World::calm` has ended all faults. Its methods wait in that phase.
#[must_use = "say within what time the cluster converges"]
pub struct Calm {
    world: World,
}

impl Calm {
    /// Waits until every healthy node has a correct view of all others, and every running
    /// [program](World::processes) is ready. The test fails if that takes longer than `time`.
    ///
    /// If a program has just exited with an error, it uses up to a minute of `time` to see whether
    /// the program does so again, unless the story tolerates a [crash loop](Finding::CrashLoop).
    pub async fn converges_within(self, time: Duration) {
        // Let the simulator take one step, in which it ends the faults.
        self.world.run_for(Duration::from_nanos(1)).await;
        self.world.converges_within(time, "all views to be the truth after the faults").await;
    }

    /// Waits for `time`, without checking convergence.
    pub async fn lasts(self, time: Duration) {
        self.world.run_for(time).await;
    }
}
