//! [`Mailboxes`]: takes each of the peers' numbered one-way messages once and in order, and
//! confirms it when the user has it (`docs/protocol.md` §5.6.3, §5.6.4).
//!
//! The messages themselves wait in the inbox.

use alloc::collections::BTreeSet;

use super::link::Link;
use super::links::Links;
use crate::endpoint::ConnectionId;
use crate::rpc::Config;
use crate::rpc::channel::{Arrival, Intake, Label, Origin, Receipt, Records};
use crate::time::Now;

#[derive(Debug)]
pub(super) struct Mailboxes {
    records: Records<Mailbox>,
}

/// The receiving end of one channel.
#[derive(Debug, Default)]
struct Mailbox {
    intake: Intake,
    /// The number of messages that are taken and not settled.
    waiting: usize,
    /// The open connections that have brought a message. Each gets every receipt.
    links: BTreeSet<ConnectionId>,
}

/// A message that was taken, and must be [settled](Mailboxes::settle).
#[derive(Clone, Copy, Debug)]
pub(super) struct Taken {
    origin: Origin,
    label: Label,
}

impl Mailboxes {
    /// Returns empty mailboxes. `seed` must differ after a restart.
    pub(super) fn new(config: &Config, seed: u64) -> Self {
        Self { records: Records::new(config, seed) }
    }

    /// Finds or creates the record of a peer that has just been admitted, and sends it the token
    /// for which its messages wait.
    pub(super) fn connect(&mut self, link: &mut Link) {
        link.origin = link.connection.origin();
        if let Some(origin) = link.origin {
            link.connection.name_record(self.records.connect(origin));
        }
    }

    /// Records that the connection `id` has ended. Its messages are still delivered.
    pub(super) fn disconnect(&mut self, id: ConnectionId, link: &mut Link) {
        let Some(origin) = link.origin.take() else { return };
        if let Some(mailboxes) = self.records.channels(origin) {
            mailboxes.values_mut().for_each(|mailbox| _ = mailbox.links.remove(&id));
        }
        self.records.disconnect(origin, |mailbox| mailbox.waiting > 0);
    }

    /// Takes a message of the connection `id` if it is the next of its channel. Otherwise sends a
    /// receipt, and returns `None`.
    pub(super) fn take(
        &mut self,
        now: Now,
        id: ConnectionId,
        link: &mut Link,
        label: Label,
    ) -> Option<Taken> {
        let origin = link.origin?;
        let Some(mailbox) = self.records.channel(origin, label.mailbox, Mailbox::default) else {
            // The sender has too many mailboxes.
            link.connection.send_receipt(now, label.mailbox, Receipt::default().dropped());
            return None;
        };
        mailbox.links.insert(id);

        let receipt = match mailbox.intake.judge(label) {
            Arrival::Next => {
                mailbox.intake.take(label);
                mailbox.waiting += 1;
                return Some(Taken { origin, label });
            }
            Arrival::Copy => mailbox.intake.receipt(),
            Arrival::Early => mailbox.intake.receipt().dropped(),
        };
        link.connection.send_receipt(now, label.mailbox, receipt);
        None
    }

    /// Confirms a message that the user has got.
    pub(super) fn settle(&mut self, now: Now, links: &mut Links, Taken { origin, label }: Taken) {
        let mailbox = self.records.channels(origin).and_then(|all| all.get_mut(&label.mailbox));
        let mailbox = mailbox.expect("a record stays while its messages wait");
        mailbox.waiting -= 1;
        mailbox.intake.settle(label.number, None);

        for &id in &mailbox.links {
            if let Some(link) = links.get_mut(id) {
                link.connection.send_receipt(now, label.mailbox, mailbox.intake.receipt());
            }
        }
    }
}
