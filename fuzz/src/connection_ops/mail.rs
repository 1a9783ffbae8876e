//! [`Mail`]: one side's one-way messages, those that it sends and those that it receives
//! (`docs/protocol.md` §5.6).

use std::collections::VecDeque;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::channel::{Arrival, Carrier, Channel, Intake, Label, Message};
use chinwag_core::rpc::{Config, Loss, MailboxId};
use chinwag_core::time::Now;

use crate::stream::End;

/// A channel in each direction of one connection.
pub(super) struct Mail {
    channel: Channel,
    is_attached: bool,
    intake: Intake,
    /// The labels of the events that are not polled yet.
    labels: VecDeque<Label>,
    /// The numbers of the messages that are taken, and not settled yet.
    taken: VecDeque<u64>,
}

impl Mail {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            channel: Channel::new(config, MailboxId::SHARED, 0),
            is_attached: false,
            intake: Intake::default(),
            labels: VecDeque::new(),
            taken: VecDeque::new(),
        }
    }

    pub(super) fn queue(&mut self, now: Now, message: Message) {
        self.channel.queue(now.mono, message);
    }

    /// Reads the peer's acknowledgements, and sends the messages that fit.
    pub(super) fn pump(&mut self, now: Now, end: &mut End) {
        end.act(|machine| {
            machine.poll_channels(now);
            if self.is_attached {
                self.channel.hear(now.mono, machine);
            } else if machine.takes_channels() {
                self.channel.attach(now.mono, machine);
                self.is_attached = true;
            }

            self.channel.handle_timeout(now.mono);
            if machine.takes_channels() {
                self.channel.pump(now, &mut Carrier::Connection(machine));
            } else if self.is_attached && machine.finishes_channels() {
                self.channel.pump(now, &mut Carrier::Finishing(machine));
            }
        });
        drop(self.channel.take_finished());
    }

    /// Handles an `Event::OneWay`, and returns whether it is the next message. A duplicate, or a
    /// message that follows a dropped one, only gets a receipt.
    pub(super) fn take(&mut self, now: Now, end: &mut End) -> bool {
        end.machine.take_labels(&mut self.labels);
        let label = self.labels.pop_front().expect("each message has a label");

        let receipt = match self.intake.judge(label) {
            Arrival::Next => {
                self.intake.take(label);
                self.taken.push_back(label.number);
                return true;
            }
            Arrival::Copy => self.intake.receipt(),
            Arrival::Early => self.intake.receipt().dropped(),
        };
        end.act(|machine| machine.send_receipt(now, MailboxId::SHARED, receipt));
        false
    }

    /// Confirms up to `count` of the messages that were taken.
    pub(super) fn settle(&mut self, now: Now, end: &mut End, count: usize) {
        for number in self.taken.drain(..count.min(self.taken.len())) {
            self.intake.settle(number, None);
            end.act(|machine| machine.send_receipt(now, MailboxId::SHARED, self.intake.receipt()));
        }
    }

    /// Gives up the messages that are not settled, and returns how many were lost in all.
    pub(super) fn end(&mut self) -> u64 {
        self.channel.give_up(Loss::Closed);
        std::iter::from_fn(|| self.channel.poll_loss()).map(|lost| lost.count).sum()
    }
}
