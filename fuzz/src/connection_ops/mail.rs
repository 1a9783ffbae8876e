//! [`Mail`]: one side's one-way messages. Neither side offers channels, so the peer acknowledges
//! them by count (`docs/protocol.md` §5.6.8).

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::channel::{Carrier, Channel, Message};
use chinwag_core::rpc::{Config, Loss, MailboxId};
use chinwag_core::time::Now;

use crate::stream::End;

/// A channel over one connection.
pub(super) struct Mail {
    channel: Channel,
    is_attached: bool,
}

impl Mail {
    pub(super) fn new(config: &Config) -> Self {
        Self { channel: Channel::new(config, MailboxId::SHARED, 0), is_attached: false }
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

            if machine.takes_channels() {
                self.channel.pump(now, &mut Carrier::Connection(machine));
            }
        });
        drop(self.channel.take_finished());
    }

    /// Gives up the messages that are not settled, and returns how many were lost in all.
    pub(super) fn end(&mut self) -> u64 {
        self.channel.give_up(Loss::Closed);
        std::iter::from_fn(|| self.channel.poll_loss()).map(|lost| lost.count).sum()
    }
}
