//! Target `channel`: one-way messages over real connections that stall, overlap and break
//! (`docs/protocol.md` §5.6).
//!
//! One sender has two channels to one receiver. A message *begins* when its handler starts. No
//! message may begin twice or out of order. One that never begins must be reported as lost, and
//! each loss needs a cause. After the faults, all queues must drain. Some inputs garble the
//! receiver's bytes, and then the sender only has to survive.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::channel::{
    Arrival, Carrier, Channel, Group, Intake, Label, Message, Records, SenderPlace, Standing,
};
use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{
    Code, Config, Connection, Event, Fingerprint, Headers, Hello, Loss, MailboxId, MethodName,
    Receiver, Side, Transmit,
};
use chinwag_core::time::{Instant, Now, WallTime};

use crate::input::Input;

const MAILBOXES: [MailboxId; 2] = [MailboxId::SHARED, MailboxId::of_service("own")];
const STEPS_MAX: usize = 600;
const WIRES_MAX: usize = 12;

/// Counts of the events in one run, so that a test can check that its inputs reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Messages whose handler has started.
    pub begun: u64,
    /// Messages that arrived a second time.
    pub copies: u64,
    /// Messages for which the receiver had no room.
    pub drops: u64,
    /// Messages that the sender has reported as lost.
    pub lost: u64,
}

/// One end of a connection, with the bytes that it has written and the other end has not read.
struct End {
    machine: Connection,
    receiver: Receiver,
    written: VecDeque<u8>,
}

struct Wire {
    sender: End,
    receiver: End,
    /// The indices of the mailboxes for which this connection has carried a message.
    mailboxes: BTreeSet<usize>,
}

/// The sending side of one mailbox. A message carries its number in its body.
struct SendingEnd {
    channel: Channel,
    wire: Option<usize>,
    waiting: Vec<(SenderPlace, usize)>,
    /// The number below which all messages were checked.
    checked: u64,
}

#[derive(Default)]
struct Mailbox {
    intake: Intake,
    queue: VecDeque<(u64, Bytes)>,
}

struct World {
    now: Now,
    config: Arc<Config>,
    is_garbled: bool,
    wires: Vec<Wire>,
    sending_ends: [SendingEnd; 2],
    records: Records<Mailbox>,
    begun: [BTreeSet<u64>; 2],
    /// Whether a fault has occurred that excuses a lost message.
    may_lose: bool,
    reached: Reached,
}

/// Runs the steps that `data` encodes, and panics if a rule is broken.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    let kind = input.below(8);
    let mut world = World::new(kind == 2);
    let has_faults = kind >= 6;
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        world.step(&mut input, has_faults);
        world.tend();
    }
    if !world.is_garbled {
        world.calm();
    }
    world.reached
}

impl World {
    fn new(is_garbled: bool) -> Self {
        let config = Arc::new(Config {
            message_len_max: 128 << 10,
            request_budget: 512 << 10,
            outbound_len_max: 64 << 10,
            hello_timeout: Duration::from_hours(1),
            keepalive_timeout: Duration::from_hours(1),
            ..Config::default()
        });
        let sending = |mailbox| SendingEnd {
            channel: Channel::new(&config, mailbox, 0),
            wire: None,
            waiting: Vec::new(),
            checked: 0,
        };
        Self {
            now: Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1 << 60) },
            is_garbled,
            wires: Vec::new(),
            sending_ends: MAILBOXES.map(sending),
            records: Records::new(&config, 0),
            begun: Default::default(),
            may_lose: is_garbled,
            reached: Reached::default(),
            config,
        }
    }

    fn step(&mut self, input: &mut Input<'_>, has_faults: bool) {
        let (step, which) = (input.below(32), input.below(2));
        // Steps prefer the newest connections.
        let wire = self.wires.len().checked_sub(1 + input.one_of(&[0, 0, 0, 0, 1, 2]));
        let len = input.one_of(&[8, 8, 100, 8_000, 9_000, 100_000]);
        match (step, wire) {
            (0..4, _) => self.queue(which, len),
            (4..6, _) => self.join(which, len),
            (6..8, _) => self.claim(which, input.u8()),
            (8..11, _) => self.begin(which, has_faults && input.below(8) == 0),
            (11, _) => self.pass(Duration::from_millis(input.one_of(&[10, 60, 1_100]))),
            (12, _) if self.wires.len() < WIRES_MAX => self.dial(),
            (13, _) if has_faults && input.below(8) == 0 => self.give_up(which),
            (14, _) if has_faults && input.below(8) == 0 => self.forget(),
            (15, Some(wire)) if input.bit() => match input.below(3) {
                0 if which == 1 => {
                    self.wires[wire].receiver.machine.go_away(self.now);
                }
                how => self.end(wire, how),
            },
            (16..24, Some(wire)) => self.up(wire, 16 * len, input.below(8) != 0),
            (_, Some(wire)) => self.down(wire, input),
            (_, None) if self.wires.is_empty() => self.dial(),
            (_, None) => {}
        }
    }

    // ---- the sender ----

    fn queue(&mut self, which: usize, len: usize) {
        let channel = &mut self.sending_ends[which].channel;
        let message = message(which, channel.end(), len);
        if channel.may_queue(&message) {
            channel.queue(self.now.mono, message);
        }
    }

    fn join(&mut self, which: usize, len: usize) {
        let SendingEnd { channel, waiting, .. } = &mut self.sending_ends[which];
        waiting.extend(
            channel
                .join(self.now.mono, Group(len as u64), &message(which, 0, len))
                .map(|place| (place, len)),
        );
    }

    /// Polls a waiting sender, or drops it.
    fn claim(&mut self, which: usize, choice: u8) {
        let SendingEnd { channel, waiting, .. } = &mut self.sending_ends[which];
        let Some(at) = usize::from(choice / 4).checked_rem(waiting.len()) else { return };
        let (place, len) = waiting[at];
        let standing = channel.standing(place);
        assert_eq!(standing == Standing::Waiting, channel.called() < place.number());
        if standing != Standing::Waiting || choice.is_multiple_of(4) {
            waiting.remove(at);
            channel.leave(place);
        }
        if matches!(standing, Standing::First | Standing::Behind) {
            channel.accept(self.now.mono, message(which, channel.end(), len));
        }
    }

    /// Ends a channel as if membership had wrongly declared the receiver gone, and starts a new one
    /// that continues the message numbers.
    fn give_up(&mut self, which: usize) {
        self.may_lose = true;
        self.sending_ends[which].channel.give_up(Loss::Gone);
        self.check(which);
        let sending = &mut self.sending_ends[which];
        if let Some(at) = sending.wire {
            sending.channel.detach(&mut self.wires[at].sender.machine);
        }
        sending.channel = Channel::new(&self.config, MAILBOXES[which], sending.channel.end());
        sending.waiting.clear();
        sending.wire = None;
    }

    /// Does the work of each channel's task in the driver: reads receipts, moves to the newest
    /// connection, and sends queued messages.
    fn tend(&mut self) {
        let now = self.now;
        for which in 0..MAILBOXES.len() {
            let SendingEnd { channel, wire, .. } = &mut self.sending_ends[which];
            let mut has_ended = true;
            if let Some(at) = *wire {
                let machine = &mut self.wires[at].sender.machine;
                channel.hear(now.mono, machine);
                has_ended = machine.is_closed();
            }
            let latest = self.wires.iter().rposition(|it| it.sender.machine.takes_channels());
            if let Some(next) = latest.filter(|&next| *wire < Some(next)) {
                let machine = &mut self.wires[next].sender.machine;
                if has_ended || channel.can_move_to(machine) {
                    channel.attach(now.mono, machine);
                    if let Some(at) = wire.replace(next) {
                        channel.detach(&mut self.wires[at].sender.machine);
                    }
                }
            }
            channel.handle_timeout(now.mono);
            let mut carrier = match wire.map(|at| &mut self.wires[at].sender.machine) {
                Some(machine) if *wire == latest => Carrier::Connection(machine),
                Some(machine) if machine.finishes_channels() => Carrier::Finishing(machine),
                _ => Carrier::None,
            };
            channel.pump(now, &mut carrier);
            self.check(which);
        }
    }

    /// Checks that each message that channel `which` has settled has either begun or counts as
    /// lost.
    fn check(&mut self, which: usize) {
        let SendingEnd { channel, checked, .. } = &mut self.sending_ends[which];
        let lost: u64 = std::iter::from_fn(|| channel.poll_loss()).map(|lost| lost.count).sum();
        let settled = std::mem::replace(checked, channel.settled())..channel.settled();
        assert_eq!(channel.take_finished().len(), settled.clone().count(), "each ends once");
        let missing = settled.filter(|number| !self.begun[which].contains(number)).count() as u64;
        // The reported number of lost messages may be too high, but never too low.
        assert!(missing <= lost || self.is_garbled, "{missing} have not begun, {lost} are lost");
        assert!(lost == 0 || self.may_lose, "a needless loss");
        self.reached.lost += lost;
    }

    // ---- the network ----

    fn dial(&mut self) {
        let mut sender = End::new(self.now, &self.config, 1, Side::Dialer);
        let mut receiver = End::new(self.now, &self.config, 2, Side::Acceptor);
        sender.machine.carry_channels(1);
        receiver.machine.carry_channels(2);
        self.wires.push(Wire { sender, receiver, mailboxes: BTreeSet::new() });
    }

    /// Ends connection `at`. By `how`, the sender replaces it (0), or the sender (1) or the
    /// receiver (2) finds it broken.
    fn end(&mut self, at: usize, how: usize) {
        let Wire { sender, receiver, .. } = &mut self.wires[at];
        match how {
            0 => sender.machine.give_way(self.now),
            1 => sender.machine.handle_closed(self.now),
            _ => receiver.machine.handle_closed(self.now),
        }
    }

    fn pass(&mut self, time: Duration) {
        self.now.mono = self.now.mono + time;
        for Wire { sender, .. } in &mut self.wires {
            sender.machine.poll_channels(self.now);
            sender.machine.handle_timeout(self.now);
        }
    }

    fn down(&mut self, at: usize, input: &mut Input<'_>) {
        let Wire { sender, receiver, .. } = &mut self.wires[at];
        receiver.write(self.now);
        if self.is_garbled && sender.machine.peer().is_some() && !receiver.written.is_empty() {
            let place = input.below(receiver.written.len().min(256));
            receiver.written[place] ^= input.u8();
        }
        sender.read(self.now, receiver, usize::MAX);
        while sender.machine.poll_event().is_some() {}
    }

    // ---- the receiver ----

    fn up(&mut self, at: usize, len_max: usize, has_room: bool) {
        let now = self.now;
        let Wire { sender, receiver, .. } = &mut self.wires[at];
        sender.write(now);
        receiver.read(now, sender, len_max);
        let mut labels = VecDeque::new();
        receiver.machine.take_labels(&mut labels);
        while let Some(event) = self.wires[at].receiver.machine.poll_event() {
            let machine = &mut self.wires[at].receiver.machine;
            match (event, machine.origin()) {
                (Event::Connected(_), Some(origin)) => {
                    machine.name_record(self.records.connect(origin));
                }
                (Event::OneWay { body, .. }, _) => {
                    let label = labels.pop_front().expect("each has a label");
                    self.arrive(at, label, body, has_room);
                }
                _ => {}
            }
        }
    }

    fn mailbox(&mut self, which: usize) -> Option<&mut Mailbox> {
        let origin = self.wires.iter().find_map(|wire| wire.receiver.machine.origin())?;
        self.records.channel(origin, MAILBOXES[which], Mailbox::default)
    }

    fn arrive(&mut self, at: usize, label: Label, body: Bytes, has_room: bool) {
        let which = usize::from(label.mailbox != MailboxId::SHARED);
        self.wires[at].mailboxes.insert(which);
        let Mailbox { intake, queue } = self.mailbox(which).expect("the sender is connected");
        let arrival = intake.judge(label);
        let is_taken = arrival == Arrival::Next && has_room;
        if is_taken {
            intake.take(label);
            queue.push_back((label.number, body));
        }
        let is_dropped = !is_taken && arrival != Arrival::Copy;
        let receipt = if is_dropped { intake.receipt().dropped() } else { intake.receipt() };
        self.wires[at].receiver.machine.send_receipt(self.now, label.mailbox, receipt);
        self.reached.copies += u64::from(arrival == Arrival::Copy);
        self.reached.drops += u64::from(is_dropped);
    }

    fn begin(&mut self, which: usize, is_refused: bool) {
        let Some(Mailbox { intake, queue }) = self.mailbox(which) else { return };
        let Some((number, body)) = queue.pop_front() else { return };
        intake.settle(number, is_refused.then_some(Code::AppError));
        let receipt = intake.receipt();
        for wire in self.wires.iter_mut().filter(|wire| wire.mailboxes.contains(&which)) {
            wire.receiver.machine.send_receipt(self.now, MAILBOXES[which], receipt);
        }
        self.may_lose |= is_refused;
        if !is_refused {
            self.note_begun(which, &body);
        }
    }

    fn note_begun(&mut self, which: usize, body: &[u8]) {
        let number = u64::from_le_bytes(*body.first_chunk().expect("it has a number"));
        let last = self.begun[which].last().copied();
        assert!(last < Some(number), "{number} begins after {last:?}");
        assert!(self.begun[which].insert(number), "{number} begins twice");
        self.reached.begun += 1;
    }

    /// Closes the receiver's connections, and discards its record of the messages that it has
    /// taken.
    fn forget(&mut self) {
        self.may_lose = true;
        for wire in &mut self.wires {
            wire.receiver.machine.handle_closed(self.now);
            while wire.receiver.machine.poll_event().is_some() {}
        }
        self.records = Records::new(&self.config, (self.wires.len() as u64) << 32);
    }

    /// Runs without faults until all channels are idle, and panics if they never are.
    fn calm(&mut self) {
        self.dial();
        for _ in 0..2_000 {
            for at in 0..self.wires.len() {
                self.up(at, usize::MAX, true);
                self.down(at, &mut Input::new(&[]));
                let Wire { sender, receiver, .. } = &mut self.wires[at];
                if sender.machine.is_closed() || receiver.machine.is_closed() {
                    sender.machine.handle_closed(self.now);
                    receiver.machine.handle_closed(self.now);
                }
            }
            for which in 0..MAILBOXES.len() {
                (0..16).for_each(|_| self.begin(which, false));
                self.claim(which, 1);
            }
            self.pass(Duration::from_millis(20));
            self.tend();
            let is_quiet = self.wires.iter().all(|wire| !wire.sender.machine.has_one_ways());
            if is_quiet && self.sending_ends.iter().all(|sending| sending.channel.is_idle()) {
                return;
            }
        }
        panic!(
            "STUCK: {:?}",
            self.sending_ends.each_ref().map(|it| (it.checked, it.channel.end()))
        );
    }
}

impl End {
    fn new(now: Now, config: &Arc<Config>, id: u64, side: Side) -> Self {
        let hello = Hello {
            cluster: "fuzz".into(),
            id: NodeId::new(id),
            epoch: Epoch::new(1),
            addr: ([10, 0, 0, 1], 7_000).into(),
            is_guest: false,
        };
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let (machine, receiver) = Connection::new(side, config.clone(), hello, clock, now);
        Self { machine, receiver, written: VecDeque::new() }
    }

    /// Writes into a socket buffer of about 256 KiB.
    fn write(&mut self, now: Now) {
        let mut out = Transmit::new();
        while self.written.len() < 256 << 10 && self.machine.poll_transmit(now, &mut out) > 0 {
            while !out.is_empty() {
                let len = out
                    .slices()
                    .inspect(|slice| self.written.extend(*slice))
                    .map(<[u8]>::len)
                    .sum();
                out.advance(len);
            }
        }
        drop(self.machine.take_trash());
    }

    fn read(&mut self, now: Now, from: &mut Self, mut len_max: usize) {
        while len_max > 0 && !from.written.is_empty() {
            let (buffer, bytes) = (self.receiver.buffer(), from.written.as_slices().0);
            let len = buffer.len().min(bytes.len()).min(len_max);
            buffer[..len].copy_from_slice(&bytes[..len]);
            from.written.drain(..len);
            len_max -= len;
            self.machine.handle_received(now, &mut self.receiver, len);
        }
    }
}

fn message(which: usize, number: u64, len: usize) -> Message {
    let mut body = vec![0; len];
    body[..8].copy_from_slice(&number.to_le_bytes());
    let service = ["shared", "own"][which];
    Message {
        name: MethodName { service, method: "note", fingerprint: Fingerprint::new(1) },
        headers: Headers::new(),
        body: body.into(),
        attachments: Vec::new(),
    }
}
