//! [`Inspector`]: answers questions about hosts that need both their processes and the faults.

use std::time::Duration;

use super::faults::Faults;
use super::processes::Processes;
use super::supervised::{Exit, SETTLES_WITHIN};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::checker::oracles::Oracles;
use crate::fault::swarm::chaos::Hosts;
use crate::fault::{Action, Chaos, Fault};
use crate::node::engine::Engine;

/// A look at a cluster, which changes nothing.
#[derive(Clone, Copy)]
pub(crate) struct Inspector<'a> {
    pub(super) engine: &'a Engine,
    pub(super) faults: &'a Faults,
    pub(super) processes: &'a Processes,
    pub(super) oracles: &'a Oracles,
}

/// The reason why a host may be unable to complete its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The host is down or paused, and stays so unless the story acts.
    Stopped,
    /// A fault that will end keeps the host down, or a random one is active anywhere.
    Temporary,
    /// A random fault is active until `calm`. The start may need the host that it has stopped.
    Endless,
}

impl<'a> Inspector<'a> {
    // ---- one host ----

    /// Returns whether a node or a program runs on `host`.
    pub(super) fn runs(self, host: HostId) -> bool {
        self.processes.runs(self.engine, host)
    }

    /// Returns whether the process of `host` was ordered to end, and has not ended yet.
    pub(super) fn is_ending(self, host: HostId) -> bool {
        let site = &self.processes[host];
        let is_leave =
            |number: &usize| self.faults.timed(*number).fault == Fault::Leave(host.get());
        site.supervised.termination.is_some()
            || site.is_node_ending()
            || site.commands.iter().any(is_leave)
    }

    /// Returns whether the process of `host` has ended, and no restart is planned.
    pub(super) fn is_down_for_good(self, host: HostId) -> bool {
        let site = &self.processes[host];
        if let Some(number) = site.crashed_by {
            return self.faults.timed(number).until == SimTime::NEVER;
        }

        let will_run = site.is_starting || site.supervised.restart_at.is_some();
        site.is_lost || (site.started_in.is_some() && !self.runs(host) && !will_run)
    }

    /// Returns the leave for which `host` is terminating, if it ends after the fault `number`.
    pub(super) fn outlasting_leave(self, host: HostId, number: usize) -> Option<usize> {
        let leave = self.processes[host].supervised.termination?.fault;
        let ends_later = self.faults.timed(leave).until > self.faults.timed(number).until;
        (ends_later && !self.faults.is_over(leave)).then_some(leave)
    }

    /// Returns the reason why `host` may be unable to complete its start, if there is one.
    pub(crate) fn obstacle(self, host: HostId) -> Option<Obstacle> {
        if self.is_down_for_good(host) {
            return Some(Obstacle::Stopped);
        }

        let mut obstacle = self.processes[host].crashed_by.map(|_| Obstacle::Temporary);
        for (number, timed) in self.faults.active() {
            let is_drawn = self.faults.is_drawn(number);
            // The placeholder of a host's fault can look like a pause.
            let pauses_host = timed.fault == Fault::FullPause(host.get())
                && self.faults.of_host(number).is_none();

            match timed.until {
                SimTime::NEVER if pauses_host => return Some(Obstacle::Stopped),
                SimTime::NEVER if is_drawn && timed.fault.excuses_deaths() => {
                    obstacle.get_or_insert(Obstacle::Endless);
                }
                SimTime::NEVER => {}
                _ if is_drawn || pauses_host => obstacle = Some(Obstacle::Temporary),
                _ => {}
            }
        }
        obstacle
    }

    // ---- chaos ----

    /// Returns the hosts that `chaos` may use from now on. A spare host on which the story runs
    /// something else, such as a guest, replaces no other.
    pub(crate) fn hosts_for(self, chaos: &Chaos) -> Hosts {
        let all = self.processes.hosts();
        let mut hosts = Hosts { count: all.len(), targets: Vec::new(), spares: Vec::new() };

        for host in all.filter(|host| !chaos.exempt.contains(&host.get())) {
            if self.processes.is_in_service(host) || self.faults.is_spare_reserved(host) {
                hosts.targets.push(host.get());
            } else if !self.processes.is_lost(host) && !self.engine.is_shared(host) {
                hosts.spares.push(host.get());
            }
        }
        hosts
    }

    /// Returns whether `spare` has never started, and is not about to replace a host.
    pub(super) fn is_free(self, spare: HostId) -> bool {
        let takes_it = |number| self.faults.action(number) == Action::Loss { spare };
        self.processes[spare].started_in.is_none()
            && !self.faults.active().any(|(number, _)| takes_it(number))
    }

    /// Returns whether the last step of a rolling restart is not complete, and still can be.
    pub(super) fn is_restart_under_way(self) -> bool {
        let Some(host) = self.faults.restarted_last else { return false };
        let is_ready = self.runs(host)
            && !self.is_ending(host)
            && !self.is_program_starting(host)
            && self.processes.node(host).is_none_or(|node| node.readiness().is_ready());
        !is_ready && !self.is_down_for_good(host)
    }

    // ---- convergence ----

    /// Describes how the views of the healthy nodes differ from the real membership. Returns `None`
    /// if they match.
    pub(crate) fn unconverged(self) -> Option<String> {
        if let Some(reason) = self.processes.hosts().find_map(|host| self.describe_unready(host)) {
            return Some(reason);
        }
        if let Some(host) = self.faults.restarted_last
            && (self.is_ending(host) || self.is_building_node(host))
        {
            return Some(format!("host {host} has not completed its restart"));
        }

        let now = self.engine.now();
        let reason = self.oracles.unconverged(now, &self.processes.healthy_views(self.engine))?;

        // A mistake in the programs explains more than the difference itself.
        let reason = self.describe_twins().unwrap_or(reason);
        Some(reason + &self.describe_lone_node().unwrap_or_default())
    }

    /// Returns whether the cluster is building a node for `host`.
    fn is_building_node(self, host: HostId) -> bool {
        !self.processes.are_programs() && self.processes[host].is_starting
    }

    /// Names two hosts whose nodes have the same id, if there are any.
    fn describe_twins(self) -> Option<String> {
        let Self { engine, processes, .. } = self;
        processes.hosts().find_map(|host| {
            let id = processes.node(host).filter(|node| !node.is_leaving())?.id();
            let other = processes.other_host_with(id, host)?;
            if !processes.is_healthy(engine, other) {
                return None;
            }
            Some(format!("the nodes on hosts {host} and {other} both have the id {id}"))
        })
    }

    /// Returns a clause with the port and the look-ups of a program's node that knows no other
    /// member, if there is one. They show a mistake in its seeds.
    fn describe_lone_node(self) -> Option<String> {
        if !self.processes.are_programs() {
            return None;
        }
        let mut nodes = self.processes.healthy_nodes(self.engine).into_iter();
        let (host, node) = nodes.find(|(_, node)| node.members().live() == 1)?;

        let port = node.local_addr().port();
        let names = self.engine.with(|state| state.names.looked_up_by(host));
        Some(format!("; host {host} listens on port {port}, and has looked up {names:?}"))
    }

    // ---- the starts of programs ----

    fn is_program_starting(self, host: HostId) -> bool {
        self.processes.is_program_starting(self.engine, host)
    }

    /// Describes the failure of a story that has `waited` in vain for the start of `host`.
    pub(crate) fn describe_stuck_start(self, host: HostId, waited: Duration) -> String {
        match self.describe_unready(host) {
            Some(reason) => format!("after {waited:?}, {reason}"),
            None => format!("the start of host {host} has not returned after {waited:?}"),
        }
    }

    /// Describes why the program of `host` is not ready, unless it is ready or not meant to run.
    fn describe_unready(self, host: HostId) -> Option<String> {
        let supervised = &self.processes[host].supervised;
        let state = if supervised.termination.is_some() {
            "has not exited since it was asked to: see `Process::terminated`".to_owned()
        } else if let Some(exit) = self.failed_start(host) {
            format!("cannot start: it {}", exit.text)
        } else if supervised.restart_at.is_some() {
            format!("waits for its restart: it {}", supervised.last_exit.as_ref()?.text)
        } else if self.is_program_starting(host) {
            "has not called `Process::ready`".to_owned()
        } else {
            return None;
        };
        Some(format!("the program on host {host} {state}"))
    }

    /// Returns the last exit on `host`, if it ended a start, and the supervisor is still trying.
    pub(super) fn failed_start(self, host: HostId) -> Option<&'a Exit> {
        let supervised = &self.processes[host].supervised;
        let exit = supervised.last_exit.as_ref()?;
        let will_restart = supervised.restart_at.is_some();

        let is_trying = if exit.has_failed_early {
            // The next process counts as a success only once it has outlived that time.
            let is_new = self.engine.now().since(supervised.started_at) < SETTLES_WITHIN;
            let is_next = self.engine.process_number(host) == exit.process + 1;
            is_next && (will_restart || (self.runs(host) && is_new))
        } else {
            let has_been_ready = self.engine.last_ready_process(host) >= Some(exit.process);
            !has_been_ready && (will_restart || self.is_program_starting(host))
        };
        is_trying.then_some(exit)
    }
}
