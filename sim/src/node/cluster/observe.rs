//! Passes a node's state and events to the oracles, after every poll of a task on its host.

use std::collections::BTreeMap;

use chinwag::__private::simulated;
use chinwag::{Event, Node, StartError, State, Timestamp, Watch};

use super::{Cluster, Post, Process, Startup};
use crate::base::pool::lock;
use crate::base::trace::record::RecordKind;
use crate::checker::deaths::Truth;
use crate::checker::mutant::Defect;
use crate::checker::views::Word;
use crate::checker::{Check, Violation, ensure};
use crate::fault::{Cue, Fault, Return};

/// Tolerance of the HLC's upper bound, in microseconds. An HLC that issues more than 4,096
/// timestamps in a microsecond carries into its time part. No run comes near that rate.
const SLACK_MICROS: u64 = 1_000;

impl Cluster {
    /// Runs the oracles on everything that a poll of a task on `host` may have changed.
    pub(super) fn observe(&mut self, host: u32) -> Check {
        #[cfg(feature = "lab")]
        self.ledger.watch(self.engine.now(), self.clear.since(), |host| self.is_well(host))?;
        if let Some((host, words)) = self.engine.with(|state| state.panics.pop()) {
            let detail = format!("a task of host {host}: {words}");
            return Err(Violation { oracle: "panic", detail });
        }
        self.take_started_members(host)?;
        self.take_post()?;
        if let Some(node) = &self.sites[host as usize].impostor {
            self.oracles.impostor(host, node.members().local());
        }
        self.deafen();
        self.observe_node(host)
    }

    /// Runs the oracles on the node of `host`, and notices its end.
    pub(super) fn observe_node(&mut self, host: u32) -> Check {
        let Some(mut process) = self.sites[host as usize].process.take() else { return Ok(()) };
        let looked = self.look(host, &mut process);
        let has_ended = !process.is_ending && process.node.runtime().has_ended();
        self.sites[host as usize].process = Some(process);
        if has_ended && !self.stop_if_left(host) {
            // The node's own code or the test has aborted the node, or shut it down.
            self.stopped(host, Truth::Down(self.engine.now()), "shut down");
        }
        looked
    }

    /// Records the end of the node on `host` if it has left by itself. Returns whether it has.
    pub(super) fn stop_if_left(&mut self, host: u32) -> bool {
        let process = self.sites[host as usize].process.as_ref();
        let has_left =
            process.is_some_and(|process| !process.is_ending && simulated::has_left(&process.node));
        if has_left {
            self.sites[host as usize].left_node = self.node(host).cloned();
            self.stopped(host, Truth::Left, "left");
        }
        has_left
    }

    /// Restarts `host`, whose process has left, once the fault `number` that ordered that is over.
    pub(super) fn restart_after(&mut self, host: u32, number: usize) {
        self.sites[host as usize].crashed_by = Some(number);
        if self.is_over[number] {
            self.come_back(host, number, Return::default());
        }
    }

    /// Injects the `Deaf` defect once it is due: cuts all traffic to the node for ever, without
    /// informing the oracles. A network cut avoids changing the driver's receive path.
    fn deafen(&mut self) {
        let now = self.engine.now();
        let deaf =
            self.setup.mutant.filter(|mutant| mutant.defect == Defect::Deaf && now >= mutant.since);
        let Some(node) = deaf.and_then(|mutant| mutant.node) else { return };
        if self.setup.mutant.take().is_some() {
            self.shun((0..self.hosts()).filter(|&other| other != node).collect(), node);
        }
    }

    fn shun(&self, from: Vec<u32>, to: u32) {
        self.engine.begin_fault(usize::MAX, &Fault::Cut { from, to: vec![to], one_way: true });
    }

    /// Processes the queued results of starts, leaves and shutdowns. Drops those of dead processes.
    fn take_post(&mut self) -> Check {
        let post = std::mem::take(&mut *lock(&self.post));
        for (host, process, post) in post {
            match post {
                _ if self.process_number(host) != process => {}
                Post::Started(started) => self.take_started(host, started)?,
                Post::Impostor(started) => self.take_impostor(host, started)?,
                Post::Left(number) => {
                    self.stopped(host, Truth::Left, "left");
                    self.sites[host as usize].exits = true;
                    self.restart_after(host, number);
                }
                Post::ProgramEnded(result) if self.supervisor().is_some() => {
                    self.take_exit(host, &result)?;
                }
                Post::ProgramEnded(result) => self.take_start_result(host, result)?,
                Post::ShutDown => {
                    self.stopped(host, Truth::Down(self.engine.now()), "shut down");
                    self.sites[host as usize].exits = true;
                    self.nothing_is_left(host)?;
                }
            }
        }
        Ok(())
    }

    fn take_started(&mut self, host: u32, started: Result<(Node, Watch), StartError>) -> Check {
        let failed = |detail| Violation { oracle: "start", detail };
        let (node, watch) =
            started.map_err(|error| failed(format!("host {host} does not start: {error}")))?;
        self.record_start(host, &node);
        let advice = self.advice_on_exits();
        self.boot(&node, host).map_err(|error| failed(format!("host {host}: {error}{advice}")))?;
        self.adopt(host, node, watch);
        self.arm_power_cut(host);
        Ok(())
    }

    /// Records the start of `node` in the oracles and the trace.
    pub(super) fn record_start(&mut self, host: u32, node: &Node) {
        self.oracles.started(host);
        #[cfg(feature = "lab")]
        self.ledger.sees(host, self.hosts(), &node.members());
        self.engine.with(|state| state.record_clock(host));
        self.engine.inner().state().hosts_by_id.insert(node.id(), host);
        let epoch = node.epoch().get();
        self.trace(host, || RecordKind::Start { epoch });
    }

    /// Makes `node` the node of `host`.
    pub(super) fn adopt(&mut self, host: u32, node: Node, watch: Watch) {
        self.has_new_nodes = true;
        let site = &mut self.sites[host as usize];
        site.is_starting = false;
        let last_stamp =
            if std::mem::take(&mut site.keeps_clock) { site.floor } else { Timestamp::default() };
        site.process = Some(Process {
            node,
            watch,
            version: u64::MAX,
            last_stamp,
            has_left: false,
            is_ending: false,
            known: BTreeMap::new(),
        });
        self.update_can_crash(host);
        self.seed_spare_hosts();
    }

    /// Runs the `boot` callback for the started `node`, in the context of its host and runtime.
    pub(super) fn boot(&self, node: &Node, host: u32) -> Result<(), String> {
        let Startup::Node { boot, .. } = &self.setup.startup else { return Ok(()) };
        self.engine.enter(Some(host), || node.runtime().enter(|| boot(node, host)))
    }

    fn look(&mut self, host: u32, process: &mut Process) -> Check {
        // User code can also make the node leave, without a `Leave` fault.
        if !process.has_left && process.node.is_leaving() {
            process.has_left = true;
            if let Some(termination) = &mut self.sites[host as usize].supervised.termination {
                termination.owes_leave = false;
            }
            #[cfg(feature = "lab")]
            self.ledger.leaves(host, Some(self.engine.now()));
        }
        let view = process.node.members();
        let has_changed = view.version() != process.version;
        if has_changed {
            process.version = view.version();
            #[cfg(feature = "lab")]
            self.ledger.sees(host, self.hosts(), &view);
            let has_left = process.has_left && view.local().state == State::Left;
            let word = Word::new(has_left, &process.node.stats().membership);
            self.oracles.own(self.engine.now(), host, view.local().clone(), word)?;
        }
        while let Some(event) = process.watch.try_next() {
            let altered = self.oracles.mutation.event(host, self.engine.now(), &event);
            for event in altered.as_deref().unwrap_or(std::slice::from_ref(&event)) {
                self.hear(host, process, event)?;
            }
        }
        if has_changed {
            self.oracles.views.snapshot(host, view.members(), view.members().len())?;
        }
        self.look_at_clock(host, process)
    }

    /// Checks that the node's HLC never runs backwards, and is not too far ahead of the fastest
    /// wall clock. Also stores the bound that the HLC asks to have persisted.
    fn look_at_clock(&mut self, host: u32, process: &mut Process) -> Check {
        let clock = process.node.clock();
        let now = self.engine.now();
        let last = clock.last();
        let last = self.oracles.mutation.stands(host, now, last);
        let before = std::mem::replace(&mut process.last_stamp, last);
        // A restored clock reads zero until it issues its first timestamp, which is past the old
        // one.
        ensure(before <= last || last == Timestamp::default(), "hlc_rises", || {
            format!("host {host} stood at {before}, then at {last}")
        })?;
        let wall_max = self.engine.with(|state| state.wall_max());
        let most = u128::from(wall_max + SLACK_MICROS) + 2 * self.drift_max.as_micros();
        ensure(u128::from(last.micros()) <= most, "hlc_bound", || {
            format!(
                "host {host} stands at {last}, and no wall clock was ever past {most} less the \
                    drift allowed"
            )
        })?;
        if let Some(bound) = clock.persist_bound() {
            self.sites[host as usize].persisted = bound;
        }
        Ok(())
    }

    fn hear(&mut self, host: u32, process: &mut Process, event: &Event) -> Check {
        let now = self.engine.now();
        self.oracles.note_event(now, host, event);
        let about = self.oracles.subject(event);
        self.engine.with(|state| {
            state.tally.count(event);
            event.member().into_iter().for_each(|member| state.hash.add_view(now, host, member));
        });
        let Some((subject, member)) = about else {
            return self.oracles.event(now, host, event, false);
        };
        if !self.oracles.views.identities.is_replaced(subject, member) {
            self.trace(host, || RecordKind::view(subject, member));
        }
        process.known.insert(subject, member.addr);
        if matches!(event, Event::Died(_)) {
            self.cue(host, Cue::DeclaredDeath);
        }
        if matches!(event, Event::Died(_)) && self.has(host, Defect::NeverForgives) {
            self.shun(vec![subject], host);
            // Cut the other direction too, or the peer would still hear that this node is alive.
            self.shun(vec![host], subject);
        }
        let are_well = !process.has_left && self.can_read(host) && self.is_well(subject);
        self.oracles.event(now, host, event, are_well)
    }

    /// Returns whether the injected `defect` is active on `host` now.
    pub(crate) fn has(&self, host: u32, defect: Defect) -> bool {
        self.oracles.mutation.has(host, self.engine.now(), defect)
    }
}
