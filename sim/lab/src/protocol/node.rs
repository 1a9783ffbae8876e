//! Drives one state machine: gives it input, drains its output, and passes both to the oracles.

use std::time::Duration;

use chinwag_core::__driver::wire::datagram::STAMP_AT;
use chinwag_core::clock::Timestamp;
use chinwag_core::id::Epoch;
use chinwag_core::membership::{Event, Membership, Plane, Stats, StreamPeer};
use chinwag_core::time::{Instant, Now, WallTime, nanos};
use chinwag_sim::__internals::base::choices::{Odds, Site};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::trace::digest;
use chinwag_sim::__internals::base::trace::record::{RecordKind, Way};
use chinwag_sim::__internals::checker::deaths::Truth;
use chinwag_sim::__internals::checker::tamper::Tamper as _;
use chinwag_sim::__internals::checker::views::{OwnState, id};
use chinwag_sim::__internals::checker::{Check, Violation};
use chinwag_sim::__internals::network::{Fate, StreamFate};

use super::{DeclaredDeath, Hashed, SNAPSHOT_EVERY_UP_TO, StreamFailed, World, WorldEvent};
use crate::checker::clocks::Receipt;
use crate::checker::machine::POLLS_MAX;
use crate::checker::mutant::Defect;
use crate::protocol::host::Payload;

/// The result of draining a state machine's output.
pub(super) struct Settled {
    /// The number of payloads that the state machine sent.
    sent: u32,
    /// The state machine's next deadline, by its own clock.
    due: Option<Instant>,
}

impl World {
    /// Passes `payload` to the state machine of `node`, checks how it was handled, and drains the
    /// output.
    pub(super) fn receive(&mut self, node: HostId, payload: &Payload) -> Check {
        let Payload { transmit, peer, bytes, .. } = payload;
        let what = Hashed::Receive.of_payload(node, transmit.plane);
        self.hash.add(self.now, what, payload.digest ^ u64::from(payload.from));
        let arrival = RecordKind::Arrive { peer: payload.from, id: payload.number };
        self.trace.record(self.now, node, || arrival);

        let Some(bytes) = &self.mutation.input(node, self.now, peer.id, bytes) else {
            return Ok(());
        };
        let host = &mut self.hosts[node];
        let now = host.now(self.now);
        let Some(machine) = &mut host.machine else { return Ok(()) };

        let before = if self.setup.checks { Some(machine.stats()) } else { None };
        self.counters.events += 1;
        match transmit.plane {
            Plane::Datagram => {
                machine.handle_datagram(now, self.network.seen_by(node, peer.addr), bytes);
            }
            Plane::Stream => machine.handle_stream(now, *peer, bytes),
        }

        if let Some(before) = before {
            let after = machine.stats();
            self.machines.received(node, now.mono);
            if let Some(stamp) = stamp_of(&payload.bytes) {
                let receipt = Receipt {
                    stamp,
                    wall: now.wall,
                    after: self.hosts[node].hlc.last(),
                    was_refused: after.stamps_refused > before.stamps_refused,
                    was_dropped: was_dropped(&before, &after),
                };
                self.clocks.received(node, &receipt)?;
            }
            self.machines.counted(node, &after)?;
        }

        self.settle(node).map(|_| ())
    }

    /// Fires the timer of `node`, drains the output, and checks that an early wake-up changed
    /// nothing.
    pub(super) fn wake(&mut self, node: HostId) -> Check {
        self.timers.clear(node);
        let host = &mut self.hosts[node];
        let now = host.now(self.now);
        let Some(machine) = &mut host.machine else { return Ok(()) };

        let due_before = machine.poll_timeout();
        let before = (due_before, machine.version());
        let is_early = due_before.is_none_or(|due| due > now.mono);
        self.hash.add(self.now, Hashed::Timeout.at(node), due_before.map_or(0, Instant::as_nanos));
        self.counters.events += 1;

        let has = |defect| self.mutation.has(node, self.now, defect);
        if is_early && has(Defect::FiresEarly) {
            machine.handle_timeout(Now { mono: due_before.unwrap_or(now.mono), ..now });
        } else if !has(Defect::Oversleeps) {
            machine.handle_timeout(now);
        }

        let Settled { sent, due } = self.settle(node)?;
        let Some(machine) = &self.hosts[node].machine else { return Ok(()) };
        let after = (due, machine.version());
        if is_early {
            self.machines.fired_early(node, before, after, sent)
        } else {
            self.machines.fired(node, now.mono, due)
        }
    }

    /// Drains the payloads, events, look-ups and dials of `node`, as a driver does after every
    /// input. Then runs the oracles and sets the node's timer.
    pub(super) fn settle(&mut self, node: HostId) -> Result<Settled, Violation> {
        let mut sent = 0;
        let mut polls = 0;
        let mut payload = self.spares.take();
        let now = self.hosts[node].now(self.now);

        while let Some(machine) = &mut self.hosts[node].machine {
            if let Some(transmit) = machine.poll_transmit(now, &mut payload.bytes) {
                payload.transmit = transmit;
                self.transmit(node, payload)?;
                payload = self.spares.take();
                sent += 1;
            } else if let Some(event) = machine.poll_event() {
                self.emit(node, &event)?;
            } else if machine.poll_lookup() {
                self.look_up(node);
            } else {
                break;
            }

            // The limit stops a state machine whose output never ends. `drained` then fails the
            // run.
            polls += 1;
            if polls > POLLS_MAX {
                break;
            }
        }
        self.spares.give(payload);
        self.dial_wanted(node);

        self.machines.drained(node, polls)?;
        self.look(node)?;

        self.persist(node, now.wall);
        let due = self.due(node);
        self.arm(node, due);
        Ok(Settled { sent, due })
    }

    /// Passes the view of `node` to the oracles, if it has changed since the last check.
    fn look(&mut self, node: HostId) -> Check {
        let nodes = self.setup.nodes;
        let host = &mut self.hosts[node];
        let Some(machine) = &host.machine else { return Ok(()) };
        if !self.setup.checks || machine.version() == host.version {
            return Ok(());
        }
        host.version = machine.version();
        host.changes += 1;

        if host.impostor.is_some() {
            self.oracles.impostor(node, &machine.local());
            return Ok(());
        }

        for subject in self.reported.drain(..) {
            self.oracles.views.check_lookup(node, subject, machine.get(id(subject)).as_ref())?;
        }
        let word = OwnState::new(machine.has_left(), &machine.stats());
        self.oracles.own(self.now, node, machine.local(), word)?;
        let score = self.mutation.awareness(node, self.now, machine.awareness());
        self.machines.is_aware(node, score, machine.config().awareness_max)?;

        // A snapshot lists every member, so a large cluster compares it only now and then.
        let every = (nodes / SNAPSHOT_EVERY_UP_TO).max(1) as u64;
        if host.changes.is_multiple_of(every * every) {
            self.oracles.views.snapshot(
                node,
                machine.snapshot().members(),
                machine.live_count(),
            )?;
        }
        Ok(())
    }

    fn transmit(&mut self, node: HostId, payload: Box<Payload>) -> Check {
        let mutation = &mut self.mutation;
        let Some(altered) = mutation.output(node, self.now, payload.transmit, &payload.bytes)
        else {
            return self.send(node, payload);
        };

        for bytes in altered {
            let mut payload = payload.clone();
            payload.bytes = bytes;
            self.send(node, payload)?;
        }
        Ok(())
    }

    /// Hashes, counts and checks a payload of `node`. Then hands it to the network, or keeps it
    /// while the process is blocked.
    fn send(&mut self, node: HostId, mut payload: Box<Payload>) -> Check {
        let plane = payload.transmit.plane;
        payload.digest = digest(&payload.bytes);
        self.hash.add(self.now, Hashed::Send.of_payload(node, plane), payload.digest);

        let counters = &mut self.counters;
        let (count, sum) = match plane {
            Plane::Datagram => (&mut counters.datagrams, &mut counters.datagram_bytes),
            Plane::Stream => (&mut counters.streams, &mut counters.stream_bytes),
        };
        *count += 1;
        *sum += payload.bytes.len() as u64;

        if self.setup.checks {
            self.check_sent(node, &payload)?;
        }

        let host = &mut self.hosts[node];
        if host.conditions.is_blocked() {
            host.unsent.push(payload);
            return Ok(());
        }
        self.carry(node, payload);
        Ok(())
    }

    /// Passes a payload that `node` sends to the oracles.
    fn check_sent(&mut self, node: HostId, payload: &Payload) -> Check {
        let host = &mut self.hosts[node];
        let now = host.now(self.now);
        self.machines.sent(node, now.mono, payload.transmit.plane, payload.bytes.len())?;
        if let Some(stamp) = stamp_of(&payload.bytes) {
            self.clocks.sent(node, now.wall, stamp)?;
        }

        // A new incarnation may be reported before this step ends, so pass it to the oracles now.
        if let Some(machine) = &host.machine
            && machine.version() != host.own_version
        {
            host.own_version = machine.version();
            match host.impostor {
                Some(_) => self.oracles.impostor(node, &machine.local()),
                None => self.oracles.views.local(node, &machine.local(), machine.has_left())?,
            }
        }
        Ok(())
    }

    /// Returns whether the connection of `payload` has ended since it was sent, by a reset or by a
    /// restart of the receiver `node`.
    pub(super) fn is_broken(&self, node: HostId, payload: &Payload) -> bool {
        let has_restarted = self.hosts[node].started_at > payload.sent_at;
        has_restarted || self.network.was_reset(payload.from, node, payload.sent_at)
    }

    /// Hands a payload of `node` to the network, and schedules its arrival or its failure.
    pub(super) fn carry(&mut self, node: HostId, mut payload: Box<Payload>) {
        let host = &self.hosts[node];
        let Some(machine) = &host.machine else { return };
        let transmit = payload.transmit;
        let is_stream = transmit.plane == Plane::Stream;

        // A datagram reveals only its sender's address, so id and epoch are placeholders.
        let (who, epoch) = if is_stream {
            let local = machine.local();
            (local.id, local.epoch)
        } else {
            (id(node), Epoch::default())
        };
        let home = self.network.addresses.home(node, host.port);
        let generation = host.generation;
        payload.from = node;
        payload.generation = generation;
        payload.peer = StreamPeer { id: who, epoch, addr: home };
        payload.sent_at = self.now;
        if !is_stream {
            payload.peer.addr = self.network.source(self.now, node, home);
        }

        let failed = StreamFailed { node, generation, to: transmit.to, is_refused: false };
        let Some(to) = self.network.addresses.host_at(self.now, transmit.to.addr) else {
            if is_stream {
                self.queue.push(
                    self.now + Duration::from_millis(1),
                    WorldEvent::StreamFailed(Box::new(failed)),
                );
            }
            self.spares.give(payload);
            return;
        };

        self.carried += 1;
        payload.number = self.carried;
        let way = if is_stream { Way::Stream } else { Way::Datagram };
        let record = || RecordKind::send(to, payload.number, way, &payload.bytes);
        self.trace.record(self.now, node, record);

        if is_stream {
            self.carry_stream(to, payload, failed);
        } else {
            self.carry_datagram(to, payload);
        }
    }

    /// Schedules the arrival of a stream payload at the host `to`. If the payload vanishes,
    /// schedules the notice `failed` for its sender instead.
    fn carry_stream(&mut self, to: HostId, payload: Box<Payload>, failed: StreamFailed) {
        let from = payload.from;
        let len = payload.bytes.len();

        // The fate does not show a reset, but the network's count of resets does.
        let resets = self.network.applied.reset;
        let fate = self.network.stream(&mut *self.choices, self.now, (from, to), len);
        if self.network.applied.reset > resets {
            self.break_connection(from, to);
            self.break_connection(to, from);
        }

        match fate {
            StreamFate::Arrives(at) => self.queue.push(at, WorldEvent::Arrive(payload)),
            StreamFate::Vanishes(until) => {
                self.queue.push(until, WorldEvent::StreamFailed(Box::new(failed)));
                self.record_drop(&payload, "half_open");
                self.spares.give(payload);
            }
        }
    }

    /// Schedules the arrival of each copy of a datagram that reaches the host `to`.
    fn carry_datagram(&mut self, to: HostId, payload: Box<Payload>) {
        let from = payload.from;
        let len = payload.bytes.len();

        // The trace names the fault behind a loss, which is the one whose count has risen.
        let before = if self.trace.is_on() { Some(self.network.applied) } else { None };
        let [first, second] = self.network.datagram(&mut *self.choices, self.now, (from, to), len);
        if let (None, Some(before)) = (first, before) {
            let why = self.network.applied.since(&before);
            self.record_drop(&payload, why);
        }

        // The duplicate is copied before the first copy is damaged.
        let again = second.map(|fate| (fate, payload.clone()));
        match first {
            Some(fate) => self.arrive_as(fate, payload),
            None => self.spares.give(payload),
        }
        if let Some((fate, copy)) = again {
            self.arrive_as(fate, copy);
        }
    }

    /// Applies the damage in `fate` to one copy of a datagram, and schedules its arrival.
    fn arrive_as(&mut self, fate: Fate, mut payload: Box<Payload>) {
        fate.damage(&mut payload.bytes);
        if fate.cut_to.is_some() || fate.flips.is_some() {
            payload.digest = digest(&payload.bytes);
        }
        self.queue.push(self.now + fate.takes, WorldEvent::Arrive(payload));
    }

    fn emit(&mut self, node: HostId, event: &Event) -> Check {
        let altered = self.mutation.event(node, self.now, event);
        let events = altered.as_deref().unwrap_or(std::slice::from_ref(event));
        events.iter().try_for_each(|event| self.observe_event(node, event))
    }

    fn observe_event(&mut self, node: HostId, event: &Event) -> Check {
        let at = self.now;
        let about = self.oracles.subject(event);
        self.oracles.note_event(at, node, event);
        self.counters.count(event);

        match event.member() {
            Some(member) => self.hash.add_view(at, node, member),
            None => self.trace.record(at, node, || RecordKind::Note { text: format!("{event:?}") }),
        }
        if let Some((subject, member)) = about {
            self.trace.record(at, node, || RecordKind::view(subject, member));
            if let (Some(deaths), Event::Died(_)) = (&mut self.declared_deaths, event) {
                let life = (member.epoch.get(), member.incarnation.get());
                deaths.push(DeclaredDeath { at, observer: node, subject, life });
            }
        }

        let host = &self.hosts[node];
        let subject = about.map(|(subject, _)| subject);
        if !self.setup.checks || host.impostor.is_some() {
            return Ok(());
        }

        self.reported.extend(subject);
        self.suspicions.event(node, host.now(at).mono, event)?;
        let is_healthy = |subject: HostId| self.hosts[subject].is_healthy();
        let are_healthy = host.is_healthy() && subject.is_some_and(is_healthy);
        self.oracles.event(at, node, event, are_healthy)
    }

    /// Stores the bound that the HLC of `node` asks to have persisted. Also ends the process once
    /// it has finished leaving.
    fn persist(&mut self, node: HostId, wall: WallTime) {
        let host = &mut self.hosts[node];
        self.clocks.shows(node, wall);
        if let Some(bound) = host.hlc.persist_bound(wall) {
            host.persisted = bound;
        }

        let Some(machine) = &host.machine else { return };
        let is_gone = machine.has_left() && machine.poll_timeout().is_none();
        if !is_gone {
            return;
        }

        if host.impostor.is_none() {
            // Members may never hear the leave of a node that is cut off (§4.11.7).
            let truth = if machine.is_cut_off() { Truth::Absent } else { Truth::Left };
            self.oracles.deaths.set_truth(node, truth);
        }
        host.stop();
        self.trace.record(self.now, node, || RecordKind::Stop { why: "left".into() });
    }

    /// Sets the timer of `node` to its state machine's next deadline, or clears it during a pause.
    pub(super) fn rearm(&mut self, node: HostId) {
        self.arm(node, self.due(node));
    }

    fn due(&self, node: HostId) -> Option<Instant> {
        self.hosts[node].machine.as_ref().and_then(Membership::poll_timeout)
    }

    fn arm(&mut self, node: HostId, due: Option<Instant>) {
        let host = &mut self.hosts[node];
        let Some(due) = due else { return self.timers.clear(node) };
        if host.conditions.is_paused() {
            return self.timers.clear(node);
        }

        let mut at = host.clock.true_time(due).max(self.now);
        if host.conditions.has_early_timers() {
            host.wakes += 1;
            let nth = host.wakes;
            let span = nanos(at.since(self.now));
            if self.choose(Site::EarlyWake, node, nth, Odds::chance(62_500)) > 0 {
                at = self.now + Duration::from_nanos(span.div_ceil(2));
                self.network.count_fault("early_timers");
            }
        }

        // An unchanged timer keeps its place among the events of the same time.
        if self.timers.get(node) != Some(at) {
            let order = self.queue.next_order();
            self.timers.set(node, at, order);
        }
    }

    /// Drops a stream payload, and notifies its sender of the failure 0.5 ms later.
    pub(super) fn fail_stream(&mut self, payload: &Payload) -> Check {
        let is_refused = false;
        self.fail_stream_as(payload, is_refused)
    }

    /// Like [`fail_stream`](Self::fail_stream), but also reports a refused connection if
    /// `is_refused`.
    pub(super) fn fail_stream_as(&mut self, payload: &Payload, is_refused: bool) -> Check {
        self.record_drop(payload, "stream failed");
        let Payload { from, generation, transmit, .. } = *payload;
        if let Some(node) = self.network.addresses.host_at(self.now, transmit.to.addr) {
            self.network.reset_stream(from, node);
        }

        let failed = StreamFailed { node: from, generation, to: transmit.to, is_refused };
        self.queue.push(
            self.now + Duration::from_micros(500),
            WorldEvent::StreamFailed(Box::new(failed)),
        );
        Ok(())
    }
}

fn stamp_of(bytes: &[u8]) -> Option<Timestamp> {
    let raw = bytes.get(STAMP_AT)?;
    Some(Timestamp::from_raw(u64::from_le_bytes(raw.try_into().ok()?)))
}

/// Returns whether the counters show that a payload was dropped for its header, so that its
/// timestamp was not processed.
fn was_dropped(before: &Stats, after: &Stats) -> bool {
    let of = |stats: &Stats| {
        stats.malformed + stats.foreign_version + stats.foreign_cluster + stats.misdirected
    };
    of(after) > of(before)
}
