//! Runs one story (a user's async test function) under one seed.

mod chaos;
mod warnings;

use std::collections::BTreeMap;
use std::future::Future;
use std::io::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chinwag::protocol::time::Instant;

use self::chaos::FirstStarts;
use super::hosts::no_host;
use super::outcome::{Failed, Partitions, SWARM_FIRST, StoryOutcome};
use super::slow_seed;
use super::starts::STARTS_WITHIN;
use super::token::{Token, Without};
use super::world::{ClusterOrder, IfRunning, Look, Orders, Swarm, WAIT_MAX, World};
use crate::base::choices::{Choices, Seeded};
use crate::base::deadline::Deadline;
use crate::base::exits::NoExit;
use crate::base::host::HostId;
use crate::base::panics::{Panic, caught, inherit_quietness, take_last, take_tokio_misuse};
use crate::base::pool::isolated;
use crate::base::system::{self, overrides};
use crate::base::time::SimTime;
use crate::checker::finding::Finding;
use crate::checker::{Check, Oracle, Violation, ensure};
use crate::fault::swarm;
use crate::fault::{Concern, Fault, Mistake, Plan, Scheduled};
use crate::node::bridge::{BLOCKS_MAX, EventLoop, TokioFailure, enter_ended_runtime};
use crate::node::{Cluster, Setup, Unended, owner};

/// The interval between the starts of two nodes.
const START_EVERY: Duration = Duration::from_millis(10);
/// The number of polls at one instant at which a test with tokio is warned of a busy loop.
const POLLS_TO_WARN: u32 = 20_000;
/// The number of last log lines that the report of a failing seed shows.
const LINES: usize = 30;

/// A type-erased story (test function), so that the harness is compiled once and not for every
/// test.
pub(super) type BoxedStory<'a> =
    dyn Fn(World) -> Pin<Box<dyn Future<Output = ()> + 'a>> + Sync + 'a;

/// The parameters of one run of a test: its replay token, and whether to trace it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunInput {
    pub(super) token: Token,
    /// Whether the run keeps its trace and its last log lines.
    pub(super) traces: bool,
    /// The limits of a run that shrinking only tries.
    pub(super) cutoff: Option<Cutoff>,
}

/// The times at which a run is abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cutoff {
    /// The virtual time.
    pub(super) at: SimTime,
    pub(super) deadline: Deadline,
}

impl RunInput {
    /// Returns the parameters that run `seed` with all its faults and without a trace.
    pub(super) const fn of(seed: u64) -> Self {
        Self { token: Token::of(seed), traces: false, cutoff: None }
    }
}

/// Runs the test function `story` once, with the random choices of the seed in `input`.
pub(super) fn run_story<F: Future<Output = ()>>(
    input: &RunInput,
    story: impl FnOnce(World) -> F + Send,
) -> StoryOutcome {
    if !overrides::are_linked() {
        return run_story_here(input, story);
    }

    // Use a new thread: `HashMap` and `rand` seed themselves only once per thread, and must do so
    // from this run's seed.
    let set_quietness = inherit_quietness();
    isolated(move || {
        set_quietness();
        run_story_here(input, story)
    })
}

/// Runs like [`run_story`], but always on the calling thread.
pub(super) fn run_story_here<F: Future<Output = ()>>(
    input: &RunInput,
    story: impl FnOnce(World) -> F,
) -> StoryOutcome {
    let choices = Without { source: Seeded::new(input.token.seed), calm: input.token.calm.clone() };
    run_story_with(input, Box::new(choices), story)
}

/// Runs the test function `story` once, with `choices` instead of the random choices of its seed.
pub(super) fn run_story_with<F: Future<Output = ()>>(
    input: &RunInput,
    choices: Box<dyn Choices>,
    story: impl FnOnce(World) -> F,
) -> StoryOutcome {
    let world = World::new(input.token.seed);
    let _watch = slow_seed::watch(&world);
    system::simulated(input.token.seed, || run_in(world, input, choices, story))
}

#[expect(clippy::needless_pass_by_value, reason = "the world ends under the simulated clocks")]
fn run_in<F: Future<Output = ()>>(
    world: World,
    input: &RunInput,
    choices: Box<dyn Choices>,
    story: impl FnOnce(World) -> F,
) -> StoryOutcome {
    // The first poll sets these values, and they must outlive it.
    let mut _no_exit = None;
    let mut _ended_runtime = None;
    let mut tokio = None;
    let begun = caught(|| {
        let mut story: Pin<Box<dyn Future<Output = ()> + '_>> = Box::pin(story(world.clone()));
        // The call above is still the test's own code. Simulated code begins with the first poll.
        _no_exit = Some(NoExit::begin(input.token.seed));

        let mut poll = || story.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let mut polled = poll();
        // `World::use_tokio` has yielded, so that the story goes on inside its own runtime.
        if polled.is_pending() && world.orders(|orders| orders.wants_tokio) {
            _ended_runtime = Some(enter_ended_runtime());
            let event_loop = tokio.insert(EventLoop::new(input.token.seed));
            polled = event_loop.tick(Instant::ZERO, 0, poll);
        }
        (story, polled)
    });

    let (mut story, order) = match begun {
        Err(panic) => return failed_before(panic_of(&panic), panic.place),
        Ok((_, Poll::Ready(()))) => return passed_before(&world, tokio.as_ref()),
        Ok((story, Poll::Pending)) => (story, world.orders(|orders| orders.cluster.take())),
    };
    let Some(order) = order else {
        let detail = "the test waits for something outside of the world; `World::cluster` comes \
                      first, and no timer or task runs before it";
        return failed_before(Violation { oracle: Oracle::Test, detail: detail.into() }, None);
    };

    let mut story_run = StoryRun::new(input, &world, order, choices);
    let started = story_run.schedule_first_starts();
    if let Some(tokio) = tokio {
        story_run.cluster.engine.use_tokio(tokio);
    }

    let ended = started.and_then(|()| story_run.run_to_its_end(story.as_mut()));
    let ended = ended.map_err(|violation| story_run.with_unknown_names(violation));
    let place = story_run.place.take();
    let at = story_run.cluster.engine.now();
    let failed = ended.err().map(|violation| Failed { violation, place, at });

    // Drop the test's `Node` handles before the nodes themselves.
    let story_dropped = caught(|| drop(story));
    let tasks = story_run.cluster.engine.tasks_of_users();
    let mut outcome = story_run.outcome(failed);
    let world_dropped = drop_world(&world, story_run);
    if let Err(panic) = story_dropped.and(world_dropped) {
        let failed =
            Failed { violation: panic_of(&panic), place: panic.place, at: outcome.ended_at };
        outcome.failed.get_or_insert(failed);
    }

    // The whole world has been dropped, so any remaining waker of a task is held outside the
    // simulation.
    if outcome.failed.is_none()
        && let Some(detail) = tasks.iter().find_map(Unended::waits_outside)
    {
        let violation = Violation { oracle: Oracle::Outside, detail };
        outcome.failed = Some(Failed { violation, place: None, at: outcome.ended_at });
    }
    outcome
}

/// Drops the cluster, and all that the story has left in `world`. Returns the first panic.
fn drop_world(world: &World, story_run: StoryRun<'_>) -> Result<(), Panic> {
    // Drop each value separately: a second panic while the first unwinds would abort the process.
    let mut dropped = caught(|| drop(story_run));

    let mut orders = world.orders(std::mem::take);
    for (_, node) in std::mem::take(&mut orders.nodes) {
        dropped = dropped.and(caught(|| drop(node)));
    }
    dropped.and(caught(|| drop(orders)))
}

/// Returns the outcome of a story that has ended before its world had hosts.
fn passed_before(world: &World, tokio: Option<&EventLoop>) -> StoryOutcome {
    warnings::warn_of_late_calls(world);
    world.orders(|orders| StoryOutcome {
        tolerated: orders.tolerated.clone(),
        has_spawned: tokio.is_some_and(EventLoop::has_spawned),
        warnings: std::mem::take(&mut orders.warnings),
        demanded_points: orders.demanded_points.clone(),
        ..StoryOutcome::default()
    })
}

fn failed_before(violation: Violation, place: Option<String>) -> StoryOutcome {
    StoryOutcome {
        failed: Some(Failed { violation, place, at: SimTime::ZERO }),
        ..StoryOutcome::default()
    }
}

fn panic_of(panic: &Panic) -> Violation {
    Violation { oracle: Oracle::Test, detail: panic.message.clone() }
}

/// The source of a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The story has scheduled the fault itself.
    Story,
    /// A swarm or a chaos has drawn the fault.
    Drawn,
}

/// The requests that [`StoryRun::obey`] takes from [`Orders`] before it carries out any of them.
struct Requests {
    faults: Vec<Scheduled>,
    swarm: Option<(Duration, Swarm)>,
    is_calm: bool,
    look_waiters: Vec<Waker>,
    shut_down: Vec<HostId>,
}

impl Requests {
    fn take(orders: &mut Orders) -> Self {
        Self {
            faults: std::mem::take(&mut orders.faults),
            swarm: orders.swarm.take(),
            is_calm: std::mem::take(&mut orders.calm),
            look_waiters: std::mem::take(&mut orders.look_waiters),
            shut_down: std::mem::take(&mut orders.shut_down),
        }
    }
}

struct StoryRun<'a> {
    input: &'a RunInput,
    world: &'a World,
    cluster: Cluster,
    /// The number of the test's next own fault. Faults that the replay token omits use up a number
    /// too.
    next_own_number: usize,
    /// The same for the faults that a swarm or a chaos draws.
    next_drawn_number: usize,
    faults: BTreeMap<usize, Scheduled>,
    /// The number of the story's calls of `World::chaos` that have been drawn.
    chaos_calls: u32,
    /// The faults of chaos that are not scheduled yet. Their times count from 0.
    held_faults: Vec<Scheduled>,
    /// The cluster's own number of each entry of `faults`.
    numbers_in_cluster: BTreeMap<usize, usize>,
    partitions: Partitions,
    /// The file, line and column of the panic that ended the run, if any.
    place: Option<String>,
    /// The true time after which the test is stuck unless something wakes it.
    stuck_at: SimTime,
    /// Whether a long sleep has postponed `stuck_at` since the test was last woken.
    is_stuck_postponed: bool,
}

impl<'a> StoryRun<'a> {
    fn new(
        input: &'a RunInput,
        world: &'a World,
        order: ClusterOrder,
        choices: Box<dyn Choices>,
    ) -> Self {
        let ClusterOrder { count, config, startup } = order;
        let spare_hosts = world.orders(|orders| orders.spare_hosts);
        let setup = Setup {
            nodes: count + spare_hosts,
            seed: input.token.seed,
            config,
            startup,
            story_lines: if input.traces { LINES } else { 0 },
            traces: input.traces,
            absent: Vec::new(),
        };

        let mut cluster = Cluster::new(setup, Plan::default(), choices);
        let regions = world.orders(|orders| orders.regions.take()).unwrap_or_default();
        let tolerated = world.orders(|orders| orders.tolerated.clone());
        cluster.engine.with(|state| {
            state.env.network.regions = regions;
            state.diagnostics.tolerated = tolerated;
        });
        cluster.processes.spare_hosts = spare_hosts;
        cluster.oracles.views.allow_users();

        world.is_made(Arc::clone(cluster.engine.inner()));
        Self {
            input,
            world,
            cluster,
            next_own_number: 0,
            next_drawn_number: SWARM_FIRST,
            faults: BTreeMap::new(),
            chaos_calls: 0,
            held_faults: Vec::new(),
            numbers_in_cluster: BTreeMap::new(),
            partitions: Partitions::default(),
            place: None,
            stuck_at: SimTime::after(WAIT_MAX),
            is_stuck_postponed: false,
        }
    }

    fn schedule_first_starts(&mut self) -> Check {
        self.draw_chaos(FirstStarts::Open)?;

        let count = self.cluster.setup.nodes - self.cluster.processes.spare_hosts;
        for host in HostId::all(count).filter(|host| !self.cluster.processes.is_kept_down(*host)) {
            self.cluster.start_at(SimTime::after(host.get() * START_EVERY), host);
        }
        Ok(())
    }

    /// Adds the DNS names that do not exist to `violation`. A misspelt one may be its cause.
    fn with_unknown_names(&self, mut violation: Violation) -> Violation {
        if let Some(names) = self.cluster.engine.inner().state().names.describe_unknown() {
            violation.detail += &format!("\n  note: {names}");
        }
        violation
    }

    fn run_to_its_end(
        &mut self,
        mut story: Pin<&mut (dyn Future<Output = ()> + '_)>,
    ) -> Result<(), Violation> {
        self.cluster.engine.begin_story();
        let mut may_warn = self.cluster.engine.uses_tokio();

        loop {
            self.check_cutoff()?;

            if may_warn
                && self.cluster.engine.inner().state().scheduler.polls_at_once > POLLS_TO_WARN
            {
                may_warn = false;
                self.warn_of_busy_loop();
            }

            if self.cluster.engine.is_story_woken() {
                self.stuck_at = self.cluster.engine.now() + WAIT_MAX;
                self.is_stuck_postponed = false;
            }

            // User code can panic in the test function, in a node's `boot`, and when a node is
            // dropped.
            let turned = caught(|| self.turn(story.as_mut()));
            self.check_tokio(matches!(turned, Ok(Ok(_))))?;
            self.check_caught_panic()?;

            match turned {
                Ok(Ok(false)) => {}
                Ok(ended) => {
                    if ended.as_ref().is_err_and(|violation| violation.oracle == Oracle::Panic) {
                        self.place = take_last().and_then(|panic| panic.place);
                    }
                    return ended.map(drop);
                }
                Err(panic) => {
                    let violation = panic_of(&panic);
                    self.place = panic.place;
                    return Err(violation);
                }
            }
        }
    }

    fn check_cutoff(&self) -> Check {
        let Some(Cutoff { at, deadline }) = self.input.cutoff else { return Ok(()) };
        let is_in_time = self.cluster.engine.now() <= at && !deadline.has_passed();
        ensure(is_in_time, Oracle::Cutoff, || "shrinking has abandoned this run".into())
    }

    /// Prints a warning that a busy loop makes the test seem to hang. The warning bypasses the
    /// harness's capture of output.
    fn warn_of_busy_loop(&self) {
        let host = self.cluster.engine.inner().state().scheduler.polled_last;
        _ = writeln!(
            std::io::stderr(),
            "chinwag-sim: seed {} at {:?}: tasks have run {POLLS_TO_WARN} times without a pause, \
             the last one of {}. If one spins, as in a `select!` on a closed channel, this run \
             will be very slow.",
            self.world.seed(),
            self.world.now(),
            owner(host)
        );
    }

    fn check_caught_panic(&mut self) -> Check {
        let caught = self.cluster.engine.inner().state().diagnostics.caught_panic.take();
        let Some((host, panic)) = caught else { return Ok(()) };

        let checked = self.cluster.check_caught_panic(host, &panic);
        if checked.is_err() {
            self.place = panic.place;
        }
        checked
    }

    /// Fails if a tokio task has panicked, or a blocking job has not ended. If the last step found
    /// no other failure (`has_passed`), also fails if tokio has panicked over a misuse. Such a
    /// panic in a handler is caught, and would otherwise look like a failed call.
    fn check_tokio(&mut self, has_passed: bool) -> Check {
        let (oracle, detail, place) = match self.cluster.engine.take_tokio_failure() {
            Some(TokioFailure::Panic { host, panic }) => (
                Oracle::Panic,
                format!("a tokio task of {}: {}", owner(host), panic.message),
                panic.place,
            ),
            Some(TokioFailure::Blocked { host }) => {
                let detail = format!(
                    "a job of `spawn_blocking` of {} has not ended after {BLOCKS_MAX:?} of real \
                     time. The world stands still while a job runs, so it must not wait for a task \
                     or a later job",
                    owner(host)
                );
                (Oracle::Blocking, detail, None)
            }
            None => match take_tokio_misuse() {
                Some(panic) if has_passed => (Oracle::Panic, panic.message, panic.place),
                _ => return Ok(()),
            },
        };

        self.place = place;
        Err(Violation { oracle, detail })
    }

    /// Polls the test if it was woken, carries out its requests, and runs one step of the
    /// simulation. Returns whether the test has finished.
    fn turn(&mut self, story: Pin<&mut (dyn Future<Output = ()> + '_)>) -> Result<bool, Violation> {
        if self.cluster.engine.poll_story(story).is_some() {
            self.cluster.judge().check_starts()?;
            self.cluster.judge().check_crash_loops()?;
            return self.cluster.engine.check_outside().map(|()| true);
        }

        self.cluster.judge().check_spinning()?;
        self.cluster.take_steps()?;
        self.obey()?;

        let is_idle = !self.cluster.step(self.stuck_at)? && !self.cluster.engine.is_anybody_woken();
        if is_idle && !self.wait_for_long_sleeps() {
            return Err(self.stuck(
                "the test waits for something that does not happen within a virtual hour (for a \
                 longer sleep, use `run_for`)",
            ));
        }

        self.show_nodes();
        Ok(false)
    }

    /// Postpones `stuck_at` beyond the test's long sleeps, and returns whether it has any. It does
    /// so only once until the test is woken, because a task of the test may sleep again and again.
    fn wait_for_long_sleeps(&mut self) -> bool {
        if std::mem::replace(&mut self.is_stuck_postponed, true) {
            return false;
        }

        let end = self.cluster.engine.inner().state().timers.end_of_long_sleeps();
        let Some(end) = end else { return false };
        self.stuck_at = end + WAIT_MAX;
        true
    }

    /// Returns the violation for a test that has waited too long. The waiting tasks are listed
    /// after a colon, because shrinking compares only the text before the colon.
    fn stuck(&self, reason: &str) -> Violation {
        let tasks = self.cluster.engine.describe_waiting_tasks();
        Violation { oracle: Oracle::Test, detail: format!("{reason}: {tasks}") }
    }

    /// Carries out the requests that the test has queued in `Orders`: faults, starts, shutdowns and
    /// convergence checks.
    fn obey(&mut self) -> Check {
        if let Some(host) = self.world.orders(|orders| orders.stuck_start.take()) {
            return Err(
                self.stuck(&self.cluster.survey().describe_stuck_start(host, STARTS_WITHIN))
            );
        }

        let Requests { faults, swarm, is_calm, look_waiters, shut_down } =
            self.world.orders(|orders| {
                self.cluster.on_crash.append(&mut orders.on_crash);
                Requests::take(orders)
            });

        for host in shut_down {
            self.cluster.shut_down(host)?;
        }
        for fault in faults {
            self.add_own_fault(fault)?;
        }
        self.start_hosts()?;

        if let Some((span, sort)) = swarm {
            self.draw_swarm(span, sort);
        }
        let earlier_calls = self.chaos_calls;
        self.release_faults();
        self.draw_chaos(FirstStarts::Fixed)?;

        // The calm comes after the faults, so it also ends those of the same poll of the story.
        if is_calm {
            if self.chaos_calls > earlier_calls {
                self.warn_of_calmed(Concern::CalmedChaos, "chaos");
            }
            if swarm.is_some() {
                self.warn_of_calmed(Concern::CalmedSwarm, "swarm");
            }
            self.calm();
        }

        self.update_obstacles();
        if !look_waiters.is_empty() {
            self.update_look();
            look_waiters.into_iter().for_each(Waker::wake);
        }
        Ok(())
    }

    /// Checks a fault that the story has scheduled itself, and adds it.
    fn add_own_fault(&mut self, fault: Scheduled) -> Check {
        self.check_hosts_of(&fault.timed.fault)?;

        let hosts = self.cluster.setup.nodes;
        let is_past = fault.timed.at < self.cluster.engine.now();
        if let Some(mistake) = Mistake::of(&fault.timed.fault, hosts) {
            self.world.warn(mistake, &fault, fault.timed.at);
        } else if is_past {
            self.world.warn(Mistake::InThePast, &fault, fault.timed.at);
        }

        self.partitions.add(&fault.timed.fault);
        self.add(fault, Origin::Story);
        Ok(())
    }

    /// Fails if `fault` can have no effect, because it names a host that does not exist.
    fn check_hosts_of(&self, fault: &Fault) -> Check {
        let hosts = self.cluster.setup.nodes;
        let (from, to) = fault.hosts();
        let is_missing = |host: &HostId| host.index() >= hosts;

        if !fault.is_between_nodes() {
            let missing = from.into_iter().chain(to).filter(is_missing).max();
            let Some(host) = missing else { return Ok(()) };
            return Err(Violation { oracle: Oracle::Test, detail: no_host(host, hosts) });
        }

        // A fault between nodes has an effect as long as one host of each side exists.
        let mut lowest = [from, to].into_iter().filter_map(|side| side.into_iter().min());
        let Some(host) = lowest.find(is_missing) else { return Ok(()) };
        self.cluster.judge().fail_unless_tolerated(Finding::EmptyPartition, &no_host(host, hosts))
    }

    /// Carries out the starts and restarts that the story has asked for.
    fn start_hosts(&mut self) -> Check {
        for (host, if_running) in self.world.orders(|orders| std::mem::take(&mut orders.starts)) {
            ensure(!self.cluster.processes.is_lost(host), Oracle::Test, || {
                format!("the story starts a host that `FaultKind::LostHost` has destroyed: {host}")
            })?;

            let restarts = if_running == IfRunning::Restart;
            self.cluster.start_now(host, restarts);
            // The story waits among the `node_waiters`, even if no node has changed.
            self.cluster.processes.has_new_nodes = true;
            self.show_nodes();
        }
        Ok(())
    }

    /// Draws the faults of a swarm that begins now and lasts for `span`, and adds them.
    fn draw_swarm(&mut self, span: Duration, sort: Swarm) {
        let now = self.cluster.engine.now();
        let nodes = self.cluster.setup.nodes;
        let draw = match sort {
            Swarm::Usual => swarm::plan,
            Swarm::Odd => swarm::odd,
        };
        let plan =
            self.cluster.engine.with(|state| draw(&mut *state.env.random.choices, nodes, span));

        for timed in plan.faults {
            let fault = &timed.fault;
            // Skip `Ipv6`, which must be set before the simulation starts. Skip `Twin`, which would
            // share the state that users keep per node id, such as a disk.
            if !fault.is_operation() && !matches!(fault, Fault::Ipv6(_) | Fault::Twin { .. }) {
                self.add(Scheduled::from(timed).delayed_by(now.elapsed()), Origin::Drawn);
            }
        }
    }

    /// Warns that the story has called `calm` right after `method`, which is `chaos` or `swarm`.
    fn warn_of_calmed(&self, concern: Concern, method: &str) {
        let warning = format!(
            "a {method} never begins, because `calm` ends it first: await `World::run_for` between \
             them"
        );
        self.world.orders(|orders| orders.warnings.push((concern, warning)));
    }

    /// Ends all faults, including those that have not begun.
    fn calm(&mut self) {
        self.held_faults.clear();
        self.warn_of_future_faults(Mistake::AfterTheCalm);
        self.cluster.end_faults();
    }

    /// Looks again for the obstacles of the starts for which the story waits.
    fn update_obstacles(&mut self) {
        for host in self.world.orders(|orders| std::mem::take(&mut orders.awaited_starts)) {
            let obstacle = self.cluster.survey().obstacle(host);
            self.world.orders(|orders| orders.obstacles.insert(host, obstacle));
        }
    }

    /// Checks whether the cluster has converged, and leaves the result for the story.
    fn update_look(&mut self) {
        let look = match self.cluster.survey().unconverged() {
            Some(reason) => Look::Wrong(reason),
            None if self.world.tolerates(Finding::CrashLoop) => Look::Converged,
            None if self.cluster.judge().may_be_in_crash_loop() => Look::Unproven,
            None => Look::Converged,
        };
        self.world.orders(|orders| orders.look = Some(look));
    }

    /// Warns of the test's own faults that have not begun.
    fn warn_of_future_faults(&self, mistake: Mistake) {
        let now = self.cluster.engine.now();
        let mut own = self.faults.range(..SWARM_FIRST).map(|(_, fault)| fault);
        if let Some(fault) = own.find(|fault| fault.timed.at > now) {
            self.world.warn(mistake, fault, fault.timed.at);
        }
    }

    /// Numbers a fault, and schedules as much of it as the replay token keeps.
    fn add(&mut self, mut timed: Scheduled, origin: Origin) {
        if self.cluster.processes.are_programs() {
            let possible = without_builder(&timed.timed.fault);
            if origin == Origin::Story && possible.as_ref() != Some(&timed.timed.fault) {
                self.world.warn(Mistake::NeedsBuilder, &timed, timed.timed.at);
            }
            let Some(possible) = possible else { return };
            timed.timed.fault = possible;
        }

        let number = self.take_number(origin);
        if let Some(kept) = &self.input.token.kept {
            let Some(kept) = kept.iter().find(|kept| kept.number == number) else { return };
            timed = kept.applied(timed);
        }

        self.faults.insert(number, timed.clone());
        self.numbers_in_cluster.insert(number, self.cluster.faults.next_number());
        match origin {
            Origin::Drawn => self.cluster.schedule_drawn(timed),
            Origin::Story => self.cluster.schedule_own(timed),
        }
    }

    fn take_number(&mut self, origin: Origin) -> usize {
        let next = match origin {
            Origin::Story => &mut self.next_own_number,
            Origin::Drawn => &mut self.next_drawn_number,
        };
        let number = *next;
        *next += 1;
        number
    }

    /// Gives the story the nodes that run now, if they may have changed, and wakes its waiters.
    fn show_nodes(&mut self) {
        if !std::mem::take(&mut self.cluster.processes.has_new_nodes) {
            return;
        }

        let nodes =
            self.cluster.hosts().filter_map(|host| Some((host, self.cluster.node(host)?.clone())));
        let nodes: BTreeMap<HostId, chinwag::Node> = nodes.collect();
        let (old, waiters, on_end) = self.world.orders(|orders| {
            let old = std::mem::replace(&mut orders.nodes, nodes);
            (old, std::mem::take(&mut orders.node_waiters), orders.on_end.clone())
        });

        for host in old.into_keys() {
            if self.cluster.node(host).is_none() {
                if let Some(hook) = &on_end {
                    self.cluster.engine.enter_dead(Some(host), || hook(host));
                }
                self.cluster.exit_if_ordered(host);
            }
        }

        waiters.into_iter().for_each(Waker::wake);
    }

    fn outcome(&mut self, failed: Option<Failed>) -> StoryOutcome {
        self.cluster.log_activity();
        if let Some(failed) = &failed {
            self.cluster.engine.trace(None, || failed.violation.record());
        } else {
            self.warn_of_future_faults(Mistake::AfterTheEnd);
            warnings::warn_of_late_calls(self.world);
        }

        // A report shows the faults as they happened. Shrinking needs them as they were planned.
        if self.input.traces {
            for (&number, &in_cluster) in &self.numbers_in_cluster {
                self.faults.insert(number, self.cluster.faults.scheduled(in_cluster));
            }
        }

        let trace = self.cluster.engine.with(|state| std::mem::take(&mut state.env.recorder.trace));
        let warnings = self.take_warnings();
        let drawn = self.numbers_in_cluster.range(SWARM_FIRST..);
        let unused = drawn.filter(|(_, in_cluster)| !self.cluster.faults.has_begun(**in_cluster));
        StoryOutcome {
            failed,
            tolerated: self.world.orders(|orders| orders.tolerated.clone()),
            has_spawned: self.cluster.engine.has_spawned(),
            partitions: self.partitions,
            unused: unused.map(|(number, _)| *number).collect(),
            hash: self.cluster.engine.hash(),
            faults: std::mem::take(&mut self.faults),
            trace: trace.into_records(),
            lines: std::mem::take(&mut self.cluster.oracles.story).into_lines(),
            lanes: self.cluster.processes.lanes(),
            ended_at: self.cluster.engine.now(),
            warnings,
            terminations: self.cluster.processes.terminations(),
            begun: std::mem::take(&mut self.cluster.faults.begun),
            points: self.cluster.engine.with(|state| std::mem::take(&mut state.points.reached)),
            demanded_points: self.world.orders(|orders| orders.demanded_points.clone()),
        }
    }
}

/// Adapts `fault` to a host whose program builds its own node. Removes the effects that need a
/// change to the node's builder, and returns `None` if the whole fault needs one.
fn without_builder(fault: &Fault) -> Option<Fault> {
    match *fault {
        Fault::Twin { .. } | Fault::Foreign(_) => None,
        Fault::Crash { node, .. } => Some(Fault::Crash { node, moves: false, keeps_clock: false }),
        _ => Some(fault.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::secs;
    use crate::fault::{FAMILIES, ODD_FAMILIES};

    /// This test is inside the crate, because `cfg(test)` cuts the wait for a blocking job
    /// (`BLOCKS_MAX`) from a minute to a second.
    #[test]
    #[ignore = "slow"]
    fn a_blocking_job_that_waits_for_the_world_fails_after_one_run() {
        let runs = std::sync::Mutex::new(0);
        let failed = caught(|| {
            crate::check(0..1, |world| {
                *runs.lock().unwrap() += 1;
                async move {
                    world.use_tokio().await;
                    world.cluster(1, |_: &chinwag::Node| Ok::<(), String>(())).await;
                    let (_sender, receiver) = tokio::sync::oneshot::channel::<()>();
                    _ = tokio::task::spawn_blocking(|| receiver.blocking_recv()).await;
                }
            });
        });
        let text = failed.expect_err("the check fails").message;
        assert!(text.contains("blocking: a job of `spawn_blocking` of the test"), "{text}");
        assert_eq!(*runs.lock().unwrap(), 1);
    }

    /// Checks that each swarm draws its own families, and no `Ipv6` fault, which must be set before
    /// the world starts.
    #[test]
    fn each_swarm_has_its_own_faults() {
        let drawn = |seed, is_odd| {
            let input = RunInput::of(seed);
            let outcome = run_story(&input, |world| async move {
                world.cluster(4, |_: &chinwag::Node| Ok::<(), String>(())).await;
                let draw = if is_odd { World::odd_swarm } else { World::swarm };
                draw(&world, secs(30));
                world.run_for(secs(1)).await;
            });
            assert_eq!(outcome.failed, None, "seed {seed}");
            assert!(outcome.faults.keys().all(|&number| number >= SWARM_FIRST));
            outcome.faults.into_values().map(|it| it.timed.fault.family()).collect::<Vec<_>>()
        };
        let odd = [0, 1, 2].map(|seed| drawn(seed, true)).concat();
        assert!(odd.iter().any(|family| ODD_FAMILIES.contains(family)), "{odd:?}");
        assert!(!odd.contains(&"ipv6"), "{odd:?}");
        let usual = [0, 1, 2].map(|seed| drawn(seed, false)).concat();
        assert!(!usual.is_empty() && usual.iter().all(|family| FAMILIES.contains(family)));
    }
}
