//! The loop that polls a story and steps its cluster in turn, until the story ends or fails.

use std::future::Future;
use std::pin::Pin;

use super::warnings::POLLS_TO_WARN;
use super::{Cutoff, StoryRun, panic_of};
use crate::base::panics::{caught, take_last, take_tokio_misuse};
use crate::check::world::WAIT_MAX;
use crate::checker::{Check, Oracle, Violation, ensure};
use crate::node::bridge::{BLOCKS_MAX, TokioFailure};
use crate::node::owner;

impl StoryRun<'_> {
    pub(super) fn run_to_its_end(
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
        self.carry_out_orders()?;

        let is_idle = !self.cluster.step(self.stuck_at)? && !self.cluster.engine.is_any_woken();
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
    pub(super) fn stuck(&self, reason: &str) -> Violation {
        let tasks = self.cluster.engine.describe_waiting_tasks();
        Violation { oracle: Oracle::Test, detail: format!("{reason}: {tasks}") }
    }
}
