//! Processes whose program starts its own node, or none.

use std::time::Duration;

use chinwag::__private::simulated::StartedMember;
use chinwag::NodeId;

use super::{Cluster, Post, Program, Startup};
use crate::base::trace::record::RecordKind;
use crate::checker::{Check, Violation, ensure};

impl Cluster {
    pub(crate) fn runs_programs(&self) -> bool {
        matches!(self.setup.startup, Startup::Program { .. })
    }

    /// Returns whether a node or a program runs on `host`.
    pub(super) fn has_process(&self, host: u32) -> bool {
        self.node(host).is_some() || (self.runs_programs() && self.is_started_process(host))
    }

    /// Tells the engine whether a point may crash `host`. Call it when its process has changed.
    pub(super) fn update_can_crash(&self, host: u32) {
        let has_process = self.has_process(host);
        self.engine.inner().state().host_state(host).can_crash = has_process;
    }

    /// Returns whether the program of `host` runs, and has not completed its start.
    pub(super) fn is_program_starting(&self, host: u32) -> bool {
        let Startup::Program { has_returned, .. } = &self.setup.startup else { return false };
        self.is_started_process(host) && !self.sites[host as usize].exits && !has_returned(host)
    }

    /// Describes why the start of the program on `host` is not complete, if it is not.
    pub(super) fn describe_start(&self, host: u32) -> Option<String> {
        if self.supervisor().is_some() {
            return self.describe_unready(host);
        }
        let text = || format!("the program on host {host} has not returned from its start");
        self.is_program_starting(host).then(text)
    }

    /// Describes the failure of a story that has `waited` in vain for the start of `host`.
    pub(crate) fn describe_stuck_start(&self, host: u32, waited: Duration) -> String {
        match self.describe_unready(host) {
            Some(reason) if self.supervisor().is_some() => format!("after {waited:?}, {reason}"),
            _ => format!(
                "the start of host {host} has not returned after {waited:?}; a program must spawn \
                 its loops"
            ),
        }
    }

    pub(super) fn start_program(&self, host: u32, program: Program) {
        // Do not report the program's own tasks and sockets as leaks of its node.
        self.engine.with(|state| state.host_state(host).is_shared = true);
        self.update_can_crash(host);
        self.spawn(host, async move { Post::ProgramEnded(program(host).await) });
    }

    /// Ends the program on `host`, which has no node that could leave or shut down first. Returns
    /// whether one ran.
    pub(super) fn end_program(&mut self, host: u32) -> bool {
        let was_running = self.has_process(host);
        if was_running {
            self.exit(host);
            self.sites[host as usize].is_starting = false;
            self.trace(host, || RecordKind::Stop { why: "shut down".into() });
        }
        was_running
    }

    /// Fails with the error of a program, unless the test has ended its node during the start.
    pub(super) fn take_start_result(&self, host: u32, result: Result<(), String>) -> Check {
        let site = &self.sites[host as usize];
        if site.exits || site.process.as_ref().is_some_and(|process| process.is_ending) {
            return Ok(());
        }
        result.map_err(|error| self.program_failure(host, &error))
    }

    pub(super) fn program_failure(&self, host: u32, error: &str) -> Violation {
        let detail = format!("the program on host {host} fails: {error}{}", self.advice_on_exits());
        Violation { oracle: "start", detail }
    }

    /// Returns a line for the report of a failed start, if a fault may be its cause.
    pub(super) fn advice_on_exits(&self) -> &'static str {
        if !self.has_begun.contains(&true) {
            return "";
        }
        "\n  If it may exit during a fault, run it with `World::processes` and \
         `Supervisor::restarting_after`."
    }

    /// Registers with the oracles the nodes that the program on `host` started in its last poll.
    pub(super) fn take_started_members(&mut self, host: u32) -> Check {
        let members = std::mem::take(&mut self.engine.inner().state().started_members);
        for member in members {
            // The power may have failed during that poll.
            if self.has_process(host) {
                self.take_started_member(host, member)?;
            }
        }
        Ok(())
    }

    fn take_started_member(&mut self, host: u32, member: StartedMember) -> Check {
        let StartedMember { node, watch, cluster, drift_max, .. } = member;
        self.observe_node(host)?;
        self.stop_if_left(host);
        ensure(self.node(host).is_none_or(|old| old.runtime().has_ended()), "start", || {
            format!(
                "the program on host {host} starts a second node while its first one runs: give \
                 each member a host of its own"
            )
        })?;
        let first = self.cluster_name.get_or_insert_with(|| cluster.clone());
        ensure(*first == cluster, "start", || {
            format!(
                "the program on host {host} names its cluster {cluster:?}, and an earlier one \
                 {first:?}: a world has one cluster"
            )
        })?;
        if self.other_host_with(node.id(), host).is_some() {
            self.oracles.views.identities.add_duplicate(node.id());
        }
        self.oracles.views.set_id(host, node.id());
        let own = node.members().local().clone();
        self.record(|| match own.name() {
            "" => format!("host {host} starts a node with the id {}", own.id),
            name => format!("host {host} starts a node named {name:?}"),
        });
        let name = if own.name().is_empty() { own.id.to_string() } else { own.name().to_owned() };
        self.sites[host as usize].member_name = Some(name);
        self.record_start(host, &node);
        self.adopt(host, node, watch);
        self.limit_skew(drift_max);
        Ok(())
    }

    /// Names two hosts whose nodes have the same id, if there are any.
    pub(super) fn describe_twins(&self) -> Option<String> {
        (0..self.hosts()).find_map(|host| {
            let id = self.node(host).filter(|node| !node.is_leaving())?.id();
            let other = self.other_host_with(id, host).filter(|other| self.is_well(*other))?;
            Some(format!("the nodes on hosts {host} and {other} both have the id {id}"))
        })
    }

    /// Returns a clause with the port and the look-ups of a program's node that knows no other
    /// member, if there is one. They show a mistake in its seeds.
    pub(super) fn describe_lone_node(&self) -> Option<String> {
        if !self.runs_programs() {
            return None;
        }
        let (host, node) =
            self.well_views().into_iter().find(|(_, node)| node.members().live() == 1)?;
        let port = node.local_addr().port();
        let names =
            self.engine.with(|state| Vec::from_iter(state.host_state(host).looked_up.clone()));
        Some(format!("; host {host} listens on port {port}, and has looked up {names:?}"))
    }

    fn other_host_with(&self, id: NodeId, host: u32) -> Option<u32> {
        let has_id = |other| self.node(other).is_some_and(|node| node.id() == id);
        (0..self.hosts()).find(|&other| other != host && has_id(other))
    }

    /// Returns the label of each host in a timeline, with the newest id that its program chose.
    pub(crate) fn lanes(&self) -> Vec<String> {
        let lanes = self.sites.iter().enumerate().map(|(host, site)| match &site.member_name {
            Some(name) => format!("host {host}: {name}"),
            None => format!("host {host}"),
        });
        lanes.collect()
    }
}
