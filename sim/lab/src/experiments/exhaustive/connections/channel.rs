//! The driver's work at the two ends of a [`Channel`] (`docs/protocol.md` §5.6), in single steps.
//!
//! The first byte of a message is its number. The second is 1 if the receiver is to drop it once.

use std::collections::VecDeque;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::channel::{
    Arrival, Carrier, Channel, Group, Intake, Label, Message, Records, SenderPlace, Standing,
};
use chinwag_core::rpc::{Config, Connection, Fingerprint, Headers, MailboxId, MethodName};
use chinwag_core::time::{Instant, Now};

const MAILBOX: MailboxId = MailboxId::SHARED;
/// The group of all senders, so that they continue in the order in which they began to wait.
const GROUP: Group = Group(0);

/// A channel, its task, and the senders that wait for its capacity.
#[derive(Debug)]
pub(super) struct ChannelSender {
    channel: Channel,
    is_attached: bool,
    /// Whether the channel's task has work. Only the connection or a timer wakes it, so a missing
    /// wake-up leaves the channel stuck.
    is_task_woken: bool,
    /// The waiting senders, oldest first, each with the `len` and `is_dropped` of its message.
    waiting: VecDeque<(SenderPlace, usize, bool)>,
    has_lost: bool,
}

impl ChannelSender {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            channel: Channel::new(config, MAILBOX, 0),
            is_attached: false,
            is_task_woken: true,
            waiting: VecDeque::new(),
            has_lost: false,
        }
    }

    /// Sends a message of `len` bytes, or queues its sender if there is no capacity.
    pub(super) fn send(
        &mut self,
        now: Now,
        machine: &mut Connection,
        len: usize,
        is_dropped: bool,
    ) {
        let message = self.next_message(len, is_dropped);
        if self.channel.has_room(GROUP, &message, &mut self.carrier(machine)) {
            self.channel.accept(now.mono, message);
        } else {
            let place = self.channel.join(now.mono, GROUP, &message).expect("few senders wait");
            self.waiting.push_back((place, len, is_dropped));
        }
        self.pump(now, machine);
    }

    /// Returns whether the wait of the oldest waiting sender is over.
    pub(super) fn can_resume(&self) -> bool {
        self.waiting.front().is_some_and(|(place, ..)| self.channel.called() >= place.number())
    }

    /// Lets the oldest waiting sender use its reserved capacity, or retry if that has expired.
    pub(super) fn resume(&mut self, now: Now, machine: &mut Connection) {
        let Some((place, len, is_dropped)) = self.waiting.pop_front() else { return };
        if self.channel.standing(place) == Standing::Void {
            self.send(now, machine, len, is_dropped);
            return;
        }

        self.channel.leave(place);
        self.channel.accept(now.mono, self.next_message(len, is_dropped));
        self.pump(now, machine);
    }

    /// Wakes the task if the connection has a token, a receipt or capacity for the channel.
    pub(super) fn poll_connection(&mut self, now: Now, machine: &mut Connection) {
        self.is_task_woken |= machine.poll_channels(now);
    }

    pub(super) fn handle_timeout(&mut self, now: Now) {
        self.is_task_woken |= self.timer().is_some_and(|at| at <= now.mono);
        self.channel.handle_timeout(now.mono);
    }

    /// Runs the channel's task once: attaches the connection or reads its receipt, and then sends.
    pub(super) fn run_task(&mut self, now: Now, machine: &mut Connection) {
        self.is_task_woken = false;
        if self.is_attached {
            self.channel.hear(now.mono, machine);
        } else if machine.takes_channels() {
            self.channel.attach(now.mono, machine);
            self.is_attached = true;
        }
        self.pump(now, machine);
    }

    fn pump(&mut self, now: Now, machine: &mut Connection) {
        let mut carrier = self.carrier(machine);
        self.channel.pump(now, &mut carrier);
        self.has_lost |= self.channel.poll_loss().is_some();
        drop(self.channel.take_finished());
    }

    fn carrier<'a>(&self, machine: &'a mut Connection) -> Carrier<'a> {
        if self.is_attached { Carrier::Connection(machine) } else { Carrier::None }
    }

    fn next_message(&self, len: usize, is_dropped: bool) -> Message {
        let number = u8::try_from(self.channel.end()).expect("a story has few messages");
        let mut body = vec![number, is_dropped.into()];
        body.resize(len, b'.');
        Message {
            name: MethodName { service: "s", method: "m", fingerprint: Fingerprint::new(9) },
            headers: Headers::new(),
            body: body.into(),
            attachments: Vec::new(),
        }
    }

    pub(super) fn timer(&self) -> Option<Instant> {
        self.channel.poll_timeout()
    }

    pub(super) const fn is_task_woken(&self) -> bool {
        self.is_task_woken
    }

    pub(super) const fn settled(&self) -> u64 {
        self.channel.settled()
    }

    /// Returns whether no sender waits, and a flush of all messages would end with success.
    pub(super) fn is_flushed(&self) -> bool {
        self.waiting.is_empty() && self.settled() == self.channel.end() && !self.has_lost
    }
}

/// The receiving end of a channel.
#[derive(Debug, Default)]
pub(super) struct ChannelReceiver {
    intake: Intake,
    /// The labels of the one-way messages whose events the application has not taken yet.
    labels: VecDeque<Label>,
    /// The number of the last message that was dropped as if for lack of memory.
    dropped: Option<u64>,
    /// Whether the message `dropped` has yet to arrive again. Receipts for started handlers are
    /// delayed meanwhile, so that the sender also repeats messages that were accepted.
    awaits_repeat: bool,
}

impl ChannelReceiver {
    /// Sends the peer the token that its channel waits for (§5.6.4).
    pub(super) fn connect(machine: &mut Connection) {
        let origin = machine.origin().expect("the hello has arrived");
        machine.name_record(Records::<()>::new(&Config::default(), 0).connect(origin));
    }

    /// Handles the arrival of the message `body`, and returns whether its handler is to start. A
    /// duplicate or a dropped message only gets a receipt.
    pub(super) fn take(&mut self, now: Now, machine: &mut Connection, body: &[u8]) -> bool {
        machine.take_labels(&mut self.labels);
        let label = self.labels.pop_front().expect("each message is numbered");

        let receipt = match self.intake.judge(label) {
            // The story asks for this message to be dropped, and it has not been dropped yet.
            Arrival::Next if body[1] == 1 && self.dropped < Some(label.number) => {
                self.dropped = Some(label.number);
                self.awaits_repeat = true;
                self.intake.receipt().dropped()
            }
            Arrival::Next => {
                self.intake.take(label);
                self.awaits_repeat = false;
                return true;
            }
            Arrival::Copy => self.intake.receipt(),
            Arrival::Early => self.intake.receipt().dropped(),
        };

        machine.send_receipt(now, MAILBOX, receipt);
        false
    }

    /// Acknowledges the message `body`, whose handler has started.
    pub(super) fn settle(&mut self, now: Now, machine: &mut Connection, body: &[u8]) {
        self.intake.settle(body[0].into(), None);
        if !self.awaits_repeat {
            machine.send_receipt(now, MAILBOX, self.intake.receipt());
        }
    }
}
