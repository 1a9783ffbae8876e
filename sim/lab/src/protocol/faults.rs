//! Begins and ends the faults of the plan, and starts and stops processes.

use std::sync::Arc;
use std::time::Duration;

use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc, Timestamp};
use chinwag_core::membership::{Local, Membership, Metadata};
use chinwag_core::rng::mix;
use chinwag_sim::__internals::base::choices::{Odds, Site};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::trace::record::RecordKind;
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::__internals::checker::deaths::Truth;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::fault::{Impostor, Return, Timed};
use chinwag_sim::fault::Fault;

use super::{World, WorldEvent};
use crate::protocol::host::Payload;

impl World {
    /// Starts a new membership state machine on the host of `node`, unless one runs there.
    pub(super) fn start(&mut self, node: HostId) -> Check {
        let host = &mut self.hosts[node];
        if host.machine.is_some() {
            return Ok(());
        }

        host.generation += 1;
        host.is_off = false;
        host.started_at = self.now;
        host.version = u64::MAX;
        host.own_version = u64::MAX;

        let machine = self.new_machine(node);
        let host = &mut self.hosts[node];
        host.machine = Some(machine);
        let epoch = host.epoch(self.now).get();
        let is_own = host.impostor.is_none();

        self.trace.record(self.now, node, || RecordKind::Start { epoch });
        self.record_clock(node);
        if is_own {
            self.oracles.started(node);
            self.suspicions.started(node);
        }

        self.settle(node).map(|_| ())
    }

    /// Creates the state machine of the process that starts on the host of `node`, and lets it
    /// begin to join.
    fn new_machine(&self, node: HostId) -> Membership {
        let host = &self.hosts[node];
        let now = host.now(self.now);

        let mut config = self.setup.config.clone();
        if host.impostor == Some(Impostor::Foreign) {
            config.cluster = Impostor::CLUSTER.into();
        }

        let data_center = ["eu", "us"][node.index() % 2];
        let local = Local {
            id: id(host.impostor.map_or(node, |impostor| impostor.id_of(node))),
            epoch: host.epoch(self.now),
            addr: self.network.addresses.home(node, host.port),
            metadata: Metadata::new().with("dc", data_center).unwrap_or_default(),
        };

        let seed = mix(self.seed ^ mix(u64::from(node) << 32 | u64::from(host.generation)));
        let machine = Membership::new(config, local, Arc::clone(&host.hlc), seed, now);
        let mut machine = machine.expect("the configuration is checked, and ports are not 0");
        machine.join(now);
        machine
    }

    /// Begins the fault `number` of the plan: in the network, and then on its host if it has one.
    pub(super) fn begin(&mut self, number: usize) -> Check {
        let fault = self.plan.faults[number].fault.clone();
        let at = self.now;
        self.oracles.note(at, || format!("begins: {fault:?}"));
        self.trace.record(at, fault.host(), || fault.record(number));
        self.oracles.deaths.fault(&self.plan.faults[number], self.plan.is_mild());

        self.network.begin(number, &fault);
        if let Fault::Flap { every, .. } = fault {
            self.queue.push(at + every.max(Duration::from_nanos(1)), WorldEvent::Flap(number));
        }

        let Some(node) = fault.host() else { return Ok(()) };
        let host = &mut self.hosts[node];
        let has_clock_changed = host.conditions.begin(&fault, &mut host.clock, at);
        if has_clock_changed {
            self.record_clock(node);
            self.rearm(node);
        }

        let host = &mut self.hosts[node];
        let is_up = host.machine.is_some();
        match fault {
            Fault::FullPause(_) => self.rearm(node),
            Fault::Crash { .. }
            | Fault::RestartBehind { .. }
            | Fault::Twin { .. }
            | Fault::Foreign(_)
                if is_up =>
            {
                host.crashed_by = Some(number);
                let is_off = self.loses_power(node);
                self.crash(node, is_off);
            }
            Fault::Leave(_) | Fault::Metadata(_) | Fault::Broadcast(_) => {
                if host.conditions.is_paused() {
                    host.commands.push(number);
                } else {
                    return self.command(number);
                }
            }
            Fault::TakeOver { .. } => self.network.count_fault("take_over"),
            _ => {}
        }

        if is_up && fault.applies_at_once() {
            self.network.count_fault(fault.family());
        }
        if is_up { self.start_impostor(node, &fault) } else { Ok(()) }
    }

    /// Crashes the process of `node` now. With `is_off`, its host goes down too, and so neither
    /// closes nor refuses connections.
    pub fn crash(&mut self, node: HostId, is_off: bool) {
        self.hosts[node].is_off = is_off;
        self.oracles.deaths.set_truth(node, Truth::Down(self.now));
        self.stop(node, "crash");
    }

    /// Ends the process on the host of `node`, even an impostor. `why` goes into the trace.
    fn stop(&mut self, node: HostId, why: &str) {
        self.close_connections(node);
        self.hosts[node].stop();
        self.timers.clear(node);
        self.trace.record(self.now, node, || RecordKind::Stop { why: why.into() });
    }

    /// Toggles the flapping network cut of fault `number` and schedules the next toggle, unless the
    /// fault has ended.
    pub(super) fn flap(&mut self, number: usize) {
        let Timed { until, fault: Fault::Flap { every, .. }, .. } = self.plan.faults[number] else {
            return;
        };
        if self.now < until {
            self.network.flap(number);
            self.queue
                .push(self.now + every.max(Duration::from_nanos(1)), WorldEvent::Flap(number));
        }
    }

    /// Ends the fault `number` of the plan, and lets its process resume or restart.
    pub(super) fn end(&mut self, number: usize) -> Check {
        let fault = self.plan.faults[number].fault.clone();
        let at = self.now;
        self.oracles.note(at, || format!("ends: {fault:?}"));
        self.trace.record(at, fault.host(), || RecordKind::end(number));
        self.network.end(number);

        let Some(node) = fault.host() else { return Ok(()) };
        let host = &mut self.hosts[node];
        let has_crashed = host.crashed_by == Some(number);
        let has_clock_changed = host.conditions.end(&fault, &mut host.clock, at);
        if has_clock_changed {
            self.record_clock(node);
        }

        match fault {
            Fault::FullPause(_) | Fault::Suspend { .. } => self.resume(node),
            Fault::IoBlock(_) => self.unblock(node),
            Fault::SlowReader { .. } => self.read_inbox(node),
            Fault::Clock { .. } => {
                self.rearm(node);
                Ok(())
            }
            _ => match fault.restart_kind() {
                Some(how) if has_crashed => self.restart_after_fault(node, how),
                _ => Ok(()),
            },
        }
    }

    /// Restarts the crashed process of `node` with the port and clock that `how` gives. Stops an
    /// impostor on its host first.
    fn restart_after_fault(&mut self, node: HostId, how: Return) -> Check {
        if self.hosts[node].impostor.is_some() {
            self.stop(node, "not its own process");
        }

        let host = &mut self.hosts[node];
        host.crashed_by = None;
        host.port += u16::from(how.moves);
        host.clock.step(-how.behind_ms);

        let bound = if how.keeps_clock { host.persisted } else { Timestamp::default() };
        host.hlc = Arc::new(SharedHlc::resume(bound, DRIFT_MAX_DEFAULT));
        self.clocks.started(node, how.keeps_clock);

        self.start(node)
    }

    /// Executes the user command that fault `number` stands for: leave, set metadata or broadcast.
    fn command(&mut self, number: usize) -> Check {
        let fault = self.plan.faults[number].fault.clone();
        let Some(node) = fault.host() else { return Ok(()) };
        let host = &mut self.hosts[node];
        let now = host.now(self.now);
        if host.impostor.is_some() {
            return Ok(());
        }
        let Some(machine) = host.machine.as_mut() else { return Ok(()) };

        let family = fault.family();
        match fault {
            Fault::Leave(_) => machine.leave(now),
            Fault::Metadata(_) => {
                let changed = machine.local().metadata.with("edit", &number.to_string());
                // A node that has left returns an error, which needs no handling here.
                let _ = machine.set_metadata(now, changed.unwrap_or_default());
            }
            Fault::Broadcast(_) => {
                let payload = (number as u64).to_le_bytes();
                if machine.broadcast(now, &payload).is_ok() {
                    self.oracles.views.broadcast(&payload);
                }
            }
            _ => {}
        }

        self.network.count_fault(family);
        self.settle(node).map(|_| ())
    }

    /// Resumes `node` after a pause, unless another pause is active. A random choice decides
    /// whether it first handles its timers or its queued payloads.
    fn resume(&mut self, node: HostId) -> Check {
        if self.hosts[node].conditions.is_paused() {
            return Ok(());
        }

        let nth = self.hosts[node].wakes;
        let reads_first = self.choose(Site::ReadFirst, node, nth, Odds::chance(500_000)) > 0;
        if reads_first {
            self.read_inbox(node)?;
        }

        self.input(node, Membership::handle_timeout);
        self.settle(node)?;

        for number in std::mem::take(&mut self.hosts[node].commands) {
            self.command(number)?;
        }
        self.read_inbox(node)
    }

    fn unblock(&mut self, node: HostId) -> Check {
        let host = &mut self.hosts[node];
        if host.conditions.is_blocked() {
            return Ok(());
        }

        for payload in std::mem::take(&mut host.unsent) {
            self.carry(node, payload);
        }
        self.read_inbox(node)
    }

    fn read_inbox(&mut self, node: HostId) -> Check {
        if !self.hosts[node].conditions.can_read() {
            return Ok(());
        }
        if self.hosts[node].conditions.read_interval().is_some() {
            self.read_later(node);
            return Ok(());
        }

        for payload in self.hosts[node].take_inbox() {
            self.receive(node, &payload)?;
            self.spares.give(payload);
        }
        Ok(())
    }

    /// Queues `payload` in the inbox of `node`, which cannot read it now. A datagram is dropped if
    /// the inbox is full.
    pub(super) fn hold(&mut self, node: HostId, payload: Box<Payload>) {
        let host = &mut self.hosts[node];
        let is_slow = host.conditions.read_interval().is_some();
        let from = payload.from;
        let number = payload.number;
        if !host.hold(payload) {
            self.trace.record(self.now, from, || RecordKind::lost(node, number, "buffer full"));
        }

        if is_slow {
            self.network.count_fault("slow_reader");
            self.read_later(node);
        }
    }

    /// Schedules the next read of the slow reader `node`, if a payload waits and none is scheduled.
    fn read_later(&mut self, node: HostId) {
        let host = &mut self.hosts[node];
        let Some(every) = host.conditions.read_interval() else { return };
        if !host.has_waiting() || host.is_reading {
            return;
        }

        host.is_reading = true;
        self.queue.push(self.now + every, WorldEvent::Read(node));
    }

    pub(super) fn read_one(&mut self, node: HostId) -> Check {
        let host = &mut self.hosts[node];
        host.is_reading = false;
        if !host.conditions.can_read() {
            return Ok(());
        }

        if let Some(payload) = host.take_one() {
            self.receive(node, &payload)?;
            self.spares.give(payload);
        }
        self.read_later(node);
        Ok(())
    }
}
