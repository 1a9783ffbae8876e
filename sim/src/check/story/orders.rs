//! Carries out the requests that a story has left in its [`Orders`], and shows it the results.

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Duration;

use super::StoryRun;
use super::chaos::FirstStarts;
use crate::base::host::HostId;
use crate::check::starts::STARTS_WITHIN;
use crate::check::world::{Convergence, IfRunning, Orders, Swarm};
use crate::checker::finding::Finding;
use crate::checker::{Check, Oracle, ensure};
use crate::fault::{Concern, Mistake, Scheduled};

/// The requests that [`StoryRun::carry_out_orders`] takes from [`Orders`] before it carries out any
/// of them.
struct Requests {
    faults: Vec<Scheduled>,
    swarm: Option<(Duration, Swarm)>,
    is_calm: bool,
    convergence_waiters: Vec<Waker>,
    shut_down: Vec<HostId>,
}

impl Requests {
    fn take(orders: &mut Orders) -> Self {
        Self {
            faults: std::mem::take(&mut orders.faults),
            swarm: orders.swarm.take(),
            is_calm: std::mem::take(&mut orders.calm),
            convergence_waiters: std::mem::take(&mut orders.convergence_waiters),
            shut_down: std::mem::take(&mut orders.shut_down),
        }
    }
}

impl StoryRun<'_> {
    /// Carries out the requests that the test has queued in `Orders`: faults, starts, shutdowns and
    /// convergence checks.
    pub(super) fn carry_out_orders(&mut self) -> Check {
        if let Some(host) = self.world.orders(|orders| orders.stuck_start.take()) {
            return Err(
                self.stuck(&self.cluster.inspector().describe_stuck_start(host, STARTS_WITHIN))
            );
        }

        let Requests { faults, swarm, is_calm, convergence_waiters, shut_down } =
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
        if !convergence_waiters.is_empty() {
            self.update_convergence();
            convergence_waiters.into_iter().for_each(Waker::wake);
        }
        Ok(())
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

    /// Ends all faults, including those that have not begun.
    fn calm(&mut self) {
        self.held_faults.clear();
        self.warn_of_future_faults(Mistake::AfterTheCalm);
        self.cluster.end_faults();
    }

    /// Looks again for the obstacles of the starts for which the story waits.
    fn update_obstacles(&mut self) {
        for host in self.world.orders(|orders| std::mem::take(&mut orders.awaited_starts)) {
            let obstacle = self.cluster.inspector().obstacle(host);
            self.world.orders(|orders| orders.obstacles.insert(host, obstacle));
        }
    }

    /// Checks whether the cluster has converged, and leaves the result for the story.
    fn update_convergence(&mut self) {
        let look = match self.cluster.inspector().unconverged() {
            Some(reason) => Convergence::Wrong(reason),
            None if self.world.tolerates(Finding::CrashLoop) => Convergence::Converged,
            None if self.cluster.judge().may_be_in_crash_loop() => Convergence::Unproven,
            None => Convergence::Converged,
        };
        self.world.orders(|orders| orders.convergence = Some(look));
    }

    /// Gives the story the nodes that run now, if they may have changed, and wakes its waiters.
    pub(super) fn show_nodes(&mut self) {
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
                    self.cluster.engine.enter_host_context(Some(host), || hook(host));
                }
                self.cluster.exit_if_ordered(host);
            }
        }

        waiters.into_iter().for_each(Waker::wake);
    }
}
