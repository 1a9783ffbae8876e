//! [`Scheduler`]: chooses the task that runs next, and notices when tasks keep time from passing.

use std::sync::Arc;
use std::time::Duration;

use chinwag::runtime::BoxFuture;

use super::environment::Environment;
use super::tasks::{PICKED_FROM_MAX, Running, Tasks, Wakeups, Woken};
use super::yields::StoryYields;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;

/// The number of polls at one instant after which each further poll takes a microsecond. This lets
/// time pass for a task that busy-waits on the clock.
const POLLS_AT_ONCE_MAX: u32 = 100_000;
/// The chance that a task runs ahead of one that was woken earlier, in millionths.
const SCHEDULE_ODDS: u32 = 150_000;
/// The chance that a poll is preempted, if the test has enabled preemption. The task then yields at
/// one of its first `most` tokio operations.
const PREEMPTION_ODDS: Odds = Odds { per_million: 300_000, most: 6 };

/// The tasks of all hosts, and the record of their latest polls.
pub(crate) struct Scheduler {
    pub(super) tasks: Tasks,
    pub(super) woken: Woken,
    /// The tasks of dead processes, with their hosts. They are dropped once the state's lock is
    /// released.
    pub(super) trash: Vec<(HostId, BoxFuture<()>)>,
    /// Whether a task of a dead process is being dropped. Its disk accesses fail meanwhile.
    pub(super) is_discarding: bool,
    /// The number of polls since the last event.
    pub(crate) polls_at_once: u32,
    /// The host whose task was polled last, or `None` for a tokio task of the test.
    pub(crate) polled_last: Option<HostId>,
    /// The time by which `State::advance_while_busy` has advanced time since no task was ready.
    pub(super) busy_for: Duration,
    pub(crate) story_yields: StoryYields,
    pub(super) uses_tokio: bool,
    pub(crate) preempts_tasks: bool,
}

impl Scheduler {
    pub(super) fn new(hosts: usize, wakeups: Arc<Wakeups>) -> Self {
        Self {
            tasks: Tasks::new(hosts, wakeups),
            woken: Woken::default(),
            trash: Vec::new(),
            is_discarding: false,
            polls_at_once: 0,
            polled_last: None,
            busy_for: Duration::ZERO,
            story_yields: StoryYields::default(),
            uses_tokio: false,
            preempts_tasks: false,
        }
    }

    /// Dequeues and returns the next task to poll, or `None` if no task can run.
    pub(super) fn pick(&mut self, env: &mut Environment) -> Option<Running> {
        for id in std::mem::take(&mut self.woken.tasks) {
            self.tasks.enqueue(id);
        }

        loop {
            let (host, waiting) = self.tasks.next_host(|host| env.host(host).runs_at(env.now))?;
            let place = draw_place(env, host, waiting);
            // The task may have ended since it was woken.
            let Some(running) = self.tasks.begin(host, place, env.now) else { continue };

            env.recorder.counters.events += 1;
            self.polls_at_once += 1;
            self.polled_last = Some(host);
            return Some(running);
        }
    }

    /// Draws the number of the tokio operation at which the next polled task of `host` yields, or 0
    /// for no preemption. `None` means the test itself. These draws do not affect those of `pick`.
    pub(super) fn draw_preemption(&self, env: &mut Environment, host: Option<HostId>) -> u32 {
        if !self.preempts_tasks {
            return 0;
        }
        env.choose(Site::Schedule, host.unwrap_or(HostId::NOWHERE), 1, PREEMPTION_ODDS)
    }

    /// Returns whether tasks were polled so often at one instant that time must be advanced.
    pub(super) const fn is_busy(&self) -> bool {
        self.polls_at_once > POLLS_AT_ONCE_MAX
    }

    /// Moves all tasks of `host` to the trash.
    pub(super) fn kill(&mut self, host: HostId) {
        let killed = self.tasks.kill(host);
        self.trash.extend(killed.into_iter().map(|task| (host, task)));
    }
}

/// Draws the place of the next task in the queue of `host`, in which `waiting` tasks are.
fn draw_place(env: &mut Environment, host: HostId, waiting: usize) -> usize {
    let most = u32::try_from(waiting.min(PICKED_FROM_MAX) - 1).unwrap_or(0);
    if most == 0 {
        return 0;
    }
    env.choose(Site::Schedule, host, 0, Odds { per_million: SCHEDULE_ODDS, most }) as usize
}
