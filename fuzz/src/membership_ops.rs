//! Target `membership_ops`: gives the same claims, timeouts, acks and API calls to a [`Membership`]
//! and to [`model::Model`], which shares no code with it. After every step both must have the same
//! member table.
//!
//! The model does not choose whom to probe or ping, so the test reads those choices from the
//! machine. Each payload holds one claim, so that outcomes which the protocol leaves open can be
//! read from the machine before the next claim.

mod beliefs;
mod checks;
mod mutated;
mod silence;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, Fence, NodeId};
use chinwag_core::membership::{Config, Event, Local, Membership, Metadata, Plane};
use chinwag_core::time::{Instant, Now, WallTime};

use crate::coverage::Reached;
use crate::forge::{self, CLUSTER, WALL_START, home};
use crate::input::Input;
use crate::log;
use crate::model::{self, Model, ModelOutcome, Origin, Own};
use crate::packet::{self, Head, Mark, Message, Run};
use checks::Checks;
use mutated::ClaimPayload;
use silence::NextStep;

/// The most steps that one input runs.
const STEPS_MAX: usize = 250;
/// The most deadlines that one step handles.
const TURNS_MAX: usize = 400;
/// The number of recent pings that an input can answer.
const PINGS_MAX: usize = 16;
/// The id of the node under test.
const OWN: u64 = 1;

/// Runs the configuration and steps that `data` encodes. Returns the member states and message
/// kinds that it has covered.
///
/// # Panics
/// If machine and model disagree.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    // `refusals` is off: a fuzzer would reach the rate limit of §4.15.6, which the model lacks.
    let mut story = Story::new(&mut input, false);
    for _ in 0..STEPS_MAX {
        if input.is_empty() || story.is_over {
            break;
        }
        story.step(&mut input);
    }
    story.reached
}

/// A ping that the machine has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ping {
    seq: u32,
    target: Mark,
    to: SocketAddr,
    plane: Plane,
}

struct Story {
    machine: Membership,
    model: Model,
    mono: Instant,
    wall: u64,
    pings: Vec<Ping>,
    checks: Checks,
    /// Recent payloads with a claim, for replays.
    past: Vec<ClaimPayload>,
    reached: Reached,
    /// Whether the node's leave is complete, after which it ignores all input.
    is_over: bool,
    /// The time until which the node may delay accusations (§4.4.2).
    starved_until: Instant,
    /// While the node wakes from a pause, the time up to which that was excused (§4.4.1).
    woke_at: Option<Instant>,
    /// The arrival of the last payload over a live member's connection (§4.18.5).
    heard_at: Instant,
    /// The data centre that the user has set.
    data_center: Option<String>,
    /// Whether the machine has reported that its datagrams are blocked.
    is_blocked: bool,
}

impl Story {
    fn new(input: &mut Input<'_>, refusals: bool) -> Self {
        let (seed, flags) = (u64::from(input.u16()), input.u8());
        let config = Config {
            cluster: CLUSTER.into(),
            pause_forgiven: Duration::from_millis(1_750 + u64::from(flags >> 6) * 1_000),
            suspicion_max_mult: 1 + u32::from(flags >> 4 & 3) * 2,
            confirmations: usize::from(flags >> 2 & 3),
            refusals,
            // A node in quarantine refutes nothing, and the model lacks that rule.
            quarantine: false,
            tombstone_lifetime: Duration::from_mins(2),
            tombstones_max: 16,
            ..Config::lan()
        };
        let local = Local {
            id: NodeId::new(OWN),
            epoch: Epoch::at(WALL_START),
            addr: home(OWN),
            metadata: Metadata::new(),
        };
        let mono = Instant::from_nanos(1_000_000_000);
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let model =
            Model::new(beliefs::config(&config), Own::new(OWN, local.epoch.get(), local.addr));
        let now = Now { mono, wall: WALL_START };
        let machine = Membership::new(config, local, clock, seed, now)
            .expect("every such configuration is sound");
        Self {
            machine,
            model,
            mono,
            wall: WALL_START.as_nanos(),
            pings: Vec::new(),
            checks: Checks::default(),
            past: Vec::new(),
            reached: Reached::default(),
            is_over: false,
            starved_until: Instant::ZERO,
            woke_at: None,
            heard_at: Instant::ZERO,
            data_center: None,
            is_blocked: false,
        }
    }

    fn now(&self) -> Now {
        Now { mono: self.mono, wall: WallTime::from_nanos(self.wall) }
    }

    fn nanos(&self) -> model::Nanos {
        self.mono.as_nanos().into()
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let before = beliefs::doubts(&self.machine);
        let code = input.u8();
        match code % 16 {
            6 if code >= 128 => self.mutated(input),
            0..=6 => self.claim(input),
            7 => self.ask_for_table(input),
            8 => self.answer(input),
            9 => self.pass(Duration::from_millis(u64::from(input.u8()))),
            10 => self.pass(Duration::from_millis(u64::from(input.u16()))),
            11 => self.pass(Duration::from_secs(u64::from(input.u8()))),
            // A late timeout, as after a pause of the process. A claim may have waited for it.
            12 => {
                self.move_clock(Duration::from_millis(u64::from(input.u16())));
                if code >= 192 && self.unexcused_pause().is_some() {
                    self.claim(input);
                }
                self.handle_time();
            }
            13 => {
                if let Some(due) = self.machine.poll_timeout() {
                    self.pass(due.since(self.mono));
                }
            }
            14 => self.verb(input),
            _ => self.wall = self.wall.wrapping_add(input.uneven()),
        }
        for (id, state) in beliefs::doubts(&self.machine) {
            let was = before.get(&id).copied().unwrap_or_default();
            if was != state {
                self.reached.turn(was, state);
            }
        }
        // §4.11: a node whose leave is complete sends nothing, and its timers stop.
        if self.is_over {
            return;
        }
        beliefs::agree(&self.machine, &self.model);
        let open = self.machine.sizes().checks;
        assert_eq!(open, self.checks.len(), "§4.9: as many are kept aside as the text says");
    }

    /// Delivers one claim to machine and model, as gossip or as part of a table transfer.
    fn claim(&mut self, input: &mut Input<'_>) {
        let (head, claim) = (self.head(input), forge::claim(input));
        let (dress, exchange) = (input.u8() % 8, u32::from(input.u8() % 4));
        let chunk =
            |is_reply| Message::SyncChunk { exchange, is_reply, is_last: true, mask: u64::MAX };
        let is_stream = input.bit();
        let transferred = self.transfer_of(head.sender, is_stream);
        let gossiped = self.gossip_of(head.sender, is_stream);
        let (first, origin) = match dress {
            0 => (Some(chunk(false)), transferred),
            1 => (Some(chunk(true)), transferred),
            2 => (Some(Message::SyncBusy { exchange }), Origin::Transfer),
            3 => (Some(Message::Ping { seq: exchange, target: self.own_run().mark() }), gossiped),
            4 => (Some(Message::Leave { seq: exchange }), gossiped),
            _ => (None, gossiped),
        };
        let messages: Vec<Message> =
            first.into_iter().chain([Message::Update(claim.clone())]).collect();
        let from = if input.u8() % 8 == 1 { forge::addr(input) } else { home(head.sender.id) };
        let before = self.machine.stats();
        if !self.receive(&head, from, is_stream, &messages) {
            return;
        }
        let outcome = self.hear(&claim, origin);
        let known = || self.model.records().get(&claim.about.id);
        log(|| {
            format!("{} {origin:?} {claim:?}\n  {outcome:?} {:?}", self.mono.as_nanos(), known())
        });
        beliefs::agree_on_outcome(&self.machine, &before, &claim, outcome);
        self.settle(head.sender.id, &claim, outcome);
    }

    /// Gives a claim to the model. The model has no wall clock, so §4.9.10 is applied here.
    fn hear(&mut self, claim: &packet::Claim, origin: Origin) -> ModelOutcome {
        let said = beliefs::claim(claim);
        if self.is_of_the_future(&said) {
            return ModelOutcome::Refused(model::RefusalReason::Future);
        }
        if self.is_asked_first(claim) {
            return self.model.hear_of_unknown(&said, origin);
        }
        self.model.hear(self.nanos(), &said, origin)
    }

    /// Returns whether the machine pings the unknown member in `claim` before accepting it
    /// (§4.9.9). That depends on which addresses are verified, which the model does not track.
    fn is_asked_first(&self, claim: &packet::Claim) -> bool {
        let Run { id, epoch } = claim.about;
        let is_unknown = id != OWN && !self.model.records().contains_key(&id);
        let is_kept = self.machine.sizes().checks > self.checks.len()
            || self.checks.about((id, epoch)).is_some();
        claim.state < 2 && is_unknown && is_kept && self.machine.get(NodeId::new(id)).is_none()
    }

    /// Delivers a payload to the machine. Returns `false` if `names_predecessor` withholds it, or
    /// if the machine drops it because it names the node's own run as its sender.
    fn receive(
        &mut self,
        head: &Head,
        from: SocketAddr,
        is_stream: bool,
        messages: &[Message],
    ) -> bool {
        if messages.iter().any(|message| self.names_predecessor(message)) {
            return false;
        }
        let (now, bytes) = (self.now(), packet::encode(head, messages));
        if messages.iter().any(|message| matches!(message, Message::Update(_))) {
            self.keep(ClaimPayload { bytes: bytes.clone(), sender: head.sender, from, is_stream });
        }
        let state = beliefs::doubt(&self.machine, head.sender.id);
        for message in messages {
            self.reached.meet(state, kind_of(message));
        }
        if self.gossip_of(head.sender, is_stream) == Origin::Link {
            self.heard_at = self.mono;
        }
        self.notice_pause();
        if is_stream {
            self.machine.handle_stream(now, mutated::peer(head.sender, from), &bytes);
        } else {
            self.machine.handle_datagram(now, from, &bytes);
        }
        head.sender != self.model_run()
    }

    fn head(&self, input: &mut Input<'_>) -> Head {
        let fence = Fence::of(CLUSTER).get();
        Head { version: 1, fence, sender: forge::run(input), stamp: 0 }
    }

    fn own_run(&self) -> Run {
        let own = self.machine.local();
        Run { id: own.id.get(), epoch: own.epoch.get() }
    }

    fn model_run(&self) -> Run {
        Run { id: OWN, epoch: self.model.own().epoch }
    }

    /// Delivers a request for the table, with its sender's claim about itself (§4.9.1).
    fn ask_for_table(&mut self, input: &mut Input<'_>) {
        let mut claim = forge::claim(input);
        claim.state = 0;
        claim.accusers.clear();
        if let Some(details) = &mut claim.details {
            details.incarnation = claim.incarnation;
        }
        let head = Head { sender: claim.about, ..self.head(input) };
        let at = claim.details.as_ref().map_or(home(claim.about.id), |details| details.addr);
        let request = Message::SyncRequest {
            exchange: 1,
            is_joining: input.bit(),
            digest: vec![0; 64],
            own: claim.clone(),
        };
        if !self.receive(&head, at, true, &[request]) {
            return;
        }
        let said = beliefs::claim(&claim);
        let is_heard = claim.about.id != OWN && !said.malformed() && !self.machine.has_left();
        let outcome = if is_heard {
            let outcome = self.model.hear(self.nanos(), &said, Origin::FirstHand);
            if outcome == ModelOutcome::Waits {
                self.model.asks((said.id, said.epoch));
            }
            outcome
        } else {
            ModelOutcome::Nothing
        };
        log(|| format!("{} asks {claim:?}\n  {outcome:?}", self.mono.as_nanos()));
        self.settle(head.sender.id, &claim, outcome);
    }

    /// Acknowledges one of the machine's recent pings.
    fn answer(&mut self, input: &mut Input<'_>) {
        let nth = usize::from(input.u8());
        let Some(ping) = self.pings.get(nth % self.pings.len().max(1)).copied() else { return };
        let head = self.head(input);
        let Some(target) = self.pinged(&ping) else { return };
        // §4.9.1: this ack would make a held run's address count as refusing, at a time that
        // depends on round trips. The model does not track those.
        if self.checks.shows_occupant(target, ping.to) {
            return;
        }
        log(|| format!("{} {target:?} answers {ping:?}", self.mono.as_nanos()));
        let head = Head { sender: target, ..head };
        let ack = Message::Ack { seq: ping.seq, incarnation: 0 };
        if !self.receive(&head, ping.to, ping.plane == Plane::Stream, &[ack]) {
            return;
        }
        let sent = self.drain();
        if let Some(at) = self.checks.answered(ping.seq, target) {
            self.decide(at, &sent);
        }
        self.look_up();
    }

    /// Returns the run that `ping` is for, among those of address checks and those in the table.
    fn pinged(&self, ping: &Ping) -> Option<Run> {
        let known = self.model.records().iter();
        let known = known.map(|(&id, record)| Run { id, epoch: record.epoch });
        let is_it = |run: &Run| run.mark() == ping.target;
        self.checks.asked(ping.seq).into_iter().chain(known).find(is_it)
    }

    /// Copies from the machine to the model the outcomes that the protocol leaves open.
    fn look_up(&mut self) {
        let now = self.nanos();
        beliefs::settle(&self.machine, &mut self.model, now);
    }

    /// Polls all payloads and events of the machine, and returns the pings among them.
    fn drain(&mut self) -> Vec<Ping> {
        let (now, mut buf, mut sent) = (self.now(), Vec::new(), Vec::new());
        while let Some(transmit) = self.machine.poll_transmit(now, &mut buf) {
            let packet = packet::decode(&buf).expect("what is sent can be read");
            for message in packet.messages {
                if let Message::Ping { seq, target } = message {
                    sent.push(Ping { seq, target, to: transmit.to.addr, plane: transmit.plane });
                }
            }
        }
        while let Some(event) = self.machine.poll_event() {
            self.is_over |= matches!(event, Event::LeaveCompleted { .. });
            if let Event::Died(member) = &event {
                self.checks.handle_died(member);
            }
            if matches!(event, Event::DatagramsBlocked | Event::DatagramsRestored) {
                self.is_blocked = event == Event::DatagramsBlocked;
                self.restate_metadata();
            }
        }
        self.machine.poll_lookup();
        sent.iter().for_each(|ping| log(|| format!("  sent {ping:?}")));
        self.pings.extend(&sent);
        self.pings.drain(..self.pings.len().saturating_sub(PINGS_MAX));
        sent
    }

    fn move_clock(&mut self, by: Duration) {
        self.mono = self.mono + by;
        self.wall = self.wall.wrapping_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Advances time by `by`, and handles each of the machine's deadlines punctually.
    fn pass(&mut self, by: Duration) {
        let until = self.mono + by;
        for _ in 0..TURNS_MAX {
            let due = self.machine.poll_timeout().filter(|&due| due <= until && !self.is_over);
            let Some(due) = due else { break };
            self.move_clock(due.since(self.mono));
            self.handle_time();
        }
        // If the loop has reached its limit, time stops at the last handled deadline.
        if self.machine.poll_timeout().is_none_or(|due| due > until) {
            self.move_clock(until.since(self.mono));
            self.handle_time();
        }
    }

    /// Returns the time by which the next input postpones the deadlines, if the node was paused.
    fn unexcused_pause(&self) -> Option<Duration> {
        let overdue = self.mono.since(self.machine.poll_timeout()?);
        let config = self.machine.config();
        match self.woke_at {
            Some(woke_at) => Some(self.mono.since(woke_at)),
            None => (overdue > config.probe_timeout_max).then_some(overdue),
        }
    }

    /// Excuses a pause in the model, as the machine is about to do for an input (§4.4.1).
    fn notice_pause(&mut self) {
        let Some(pause) = self.unexcused_pause() else { return };
        self.note_starvation();
        self.woke_at = Some(self.mono);
        self.checks.sleep(pause);
        self.model.sleep(i128::try_from(pause.as_nanos()).unwrap_or(i128::MAX));
    }

    fn note_starvation(&mut self) {
        let overdue =
            self.machine.poll_timeout().map_or(Duration::ZERO, |due| self.mono.since(due));
        let config = self.machine.config();
        if self.machine.live_count() > 16 && overdue > config.probe_timeout_max / 5 {
            self.starved_until = self.mono + config.pause_forgiven;
        }
    }

    fn handle_time(&mut self) {
        let pause = self.unexcused_pause();
        self.note_starvation();
        self.notice_pause();
        let is_awake = self.woke_at.take().is_none() || pause.is_none();
        let (before, probed, now) = (self.machine.stats(), self.machine.probed(), self.now());
        let (step, step_due) = self.machine.silence();
        self.machine.handle_timeout(now);
        let (after, sent) = (self.machine.stats(), self.drain());
        let rounds = || (after.probes - before.probes, after.probes_failed - before.probes_failed);
        log(|| {
            format!(
                "{} time, pause {pause:?}, rounds {:?}, of {probed:?}",
                self.mono.as_nanos(),
                rounds()
            )
        });
        assert_eq!(is_awake, after.pauses == before.pauses, "§4.4.1: a pause is counted once");
        let step_due = step_due + pause.unwrap_or_default();
        let next_step = NextStep { step, due: step_due, live: self.live_ids() };
        let is_step_first = probed.is_none_or(|(.., ends)| step_due < ends);
        if is_awake && is_step_first {
            self.take_silence_step(&next_step, &sent);
        }
        if after.probes_failed > before.probes_failed
            && let Some((id, (epoch, incarnation), ends)) = probed
        {
            // A late machine handles its overdue deadlines in their order.
            if is_awake {
                self.decide_before(&sent, ends);
            }
            self.model.declare_due_dead(self.nanos(), ends.min(self.mono).as_nanos().into());
            let life = (id.get(), epoch.get(), incarnation.get());
            if self.machine.has_delayed_accusation() {
                assert!(self.mono < self.starved_until, "§4.4.2: only a starved node delays");
            } else {
                // There are no witnesses, because no input sends a nack.
                self.model.accuse(self.nanos(), life);
            }
        }
        if !is_awake || !is_step_first {
            self.take_silence_step(&next_step, &sent);
        }
        if is_awake {
            self.decide_late(&sent, self.nanos());
        }
        self.model.pass(self.nanos(), 0);
        self.look_up();
        for _ in 0..TURNS_MAX {
            if !self.decide_due(&sent, self.nanos()) {
                break;
            }
            // A waiting claim accuses the held run. That may shorten its suspicion to a length that
            // has passed already, and the machine then ends it in the same call.
            self.model.pass(self.nanos(), 0);
            self.look_up();
        }
        self.asked_again();
    }

    /// Gives the model the user's metadata, and the entry of a node whose datagrams are blocked
    /// (§4.19.2). Returns whether it was taken.
    fn restate_metadata(&mut self) -> bool {
        let blocked = self.is_blocked.then_some(("chinwag.udp", "blocked"));
        let data_center = self.data_center.as_deref().map(|value| ("dc", value));
        let pairs: Vec<_> = blocked.into_iter().chain(data_center).collect();
        self.model.set_metadata(model::metadata::bytes(&pairs))
    }

    fn verb(&mut self, input: &mut Input<'_>) {
        let now = self.now();
        match input.u8() % 16 {
            0..=7 => {
                let value = input.below(4).to_string();
                let metadata = Metadata::new().with("dc", &value).expect("short");
                self.notice_pause();
                let taken = self.machine.set_metadata(now, metadata).is_ok();
                self.data_center = Some(value);
                let expected = self.restate_metadata();
                assert_eq!(taken, expected, "§4.2, §1.3: metadata is taken until the node leaves");
            }
            8 if input.u8() > 128 => {
                self.notice_pause();
                self.machine.leave(now);
                self.model.leave();
            }
            9 => {
                self.notice_pause();
                self.machine.join(now);
            }
            10 => {
                self.notice_pause();
                self.machine.handle_seeds(now, &[home(2), home(3)]);
            }
            _ => {}
        }
        self.drain();
        self.look_up();
    }
}

fn kind_of(message: &Message) -> u8 {
    match message {
        Message::Ping { .. } => 1,
        Message::PingReq { .. } => 2,
        Message::Ack { .. } => 3,
        Message::Nack { .. } => 4,
        Message::Update(_) => 5,
        Message::Broadcast { .. } => 6,
        Message::Payload { .. } => 7,
        Message::SyncRequest { .. } => 8,
        Message::SyncChunk { .. } => 9,
        Message::SyncBusy { .. } => 10,
        Message::Leave { .. } => 11,
        Message::Conflict { .. } => 12,
        Message::Vote { .. } => 13,
        Message::Unreached { .. } => 14,
        Message::Finer(_) => 15,
        Message::AckFor { .. } => 16,
    }
}
