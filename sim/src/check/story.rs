//! Runs one story (a user's async test function) under one seed.

mod chaos;
mod ending;
mod faults;
mod orders;
mod steps;
mod warnings;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chinwag::protocol::time::Instant;

use self::chaos::FirstStarts;
use self::ending::{failed_before, passed_before};
use super::outcome::{Failed, Partitions, SWARM_FIRST, StoryOutcome};
use super::slow_seed;
use super::token::{Token, Without};
use super::world::{ClusterOrder, WAIT_MAX, World};
use crate::base::choices::{Choices, Seeded};
use crate::base::deadline::Deadline;
use crate::base::exits;
use crate::base::host::HostId;
use crate::base::panics::{Panic, caught, inherit_quietness};
use crate::base::pool::isolated;
use crate::base::system::{self, overrides};
use crate::base::time::SimTime;
use crate::checker::{Check, Oracle, Violation};
use crate::fault::{Plan, Scheduled};
use crate::node::bridge::{EventLoop, enter_ended_runtime};
use crate::node::{Cluster, Setup, Unended};

/// The interval between the starts of two nodes.
const START_EVERY: Duration = Duration::from_millis(10);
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
        _no_exit = Some(exits::forbid(input.token.seed));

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

fn panic_of(panic: &Panic) -> Violation {
    Violation { oracle: Oracle::Test, detail: panic.message.clone() }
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

        world.attach_engine(Arc::clone(cluster.engine.inner()));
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
