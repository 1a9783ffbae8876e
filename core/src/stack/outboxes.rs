//! [`Outboxes`]: this node's one-way messages, with their flushes and losses (`docs/protocol.md`
//! §5.6.2, §5.6.6).
//!
//! An *outbox* stands for one mailbox of one peer. It has a [`Sender`] for each run of that peer.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use core::mem::{replace, take};

use super::ids::FlushId;
use super::inbox::Inbox;
use super::links::Links;
use super::output::Event;
use super::sender::Sender;
use crate::id::{Epoch, NodeId};
use crate::rpc::channel::{Channel, Lost, MailboxId, Message, StoredName};
use crate::rpc::{Config, Method, MethodName, Request};
use crate::time::Instant;

/// A peer, and one of its mailboxes.
pub(super) type Address = (NodeId, MailboxId);

/// The senders of one outbox, by the epoch of the run that each sends to.
pub(super) type Senders = BTreeMap<Epoch, Sender>;

#[derive(Debug, Default)]
pub(super) struct Outboxes {
    outboxes: BTreeMap<Address, Outbox>,
    /// The outboxes whose senders may have something to do.
    due: BTreeSet<Address>,
    deadlines: BTreeSet<(Instant, Address)>,
    /// A number above all that dropped senders have used. A new sender starts there, because the
    /// receiver would take lower numbers for copies.
    floor: u64,
    flush_count: u64,
    /// The method of the last message, so that a run of messages allocates its names once.
    last_method: Option<Arc<Method>>,
}

#[derive(Debug, Default)]
struct Outbox {
    senders: Senders,
    /// The open flushes, oldest first.
    flushes: VecDeque<Flush>,
    /// The losses that the next flush must report.
    unreported: Option<Lost>,
    /// The time with which the outbox is in `deadlines`.
    deadline: Option<Instant>,
}

#[derive(Debug)]
struct Flush {
    id: FlushId,
    /// For each run, the number after that of the last message before the flush.
    ends: BTreeMap<Epoch, u64>,
    lost: Option<Lost>,
}

impl Outboxes {
    /// Returns `request` as a message that owns its contents.
    pub(super) fn make_message(&mut self, request: Request<'_>) -> Message<Arc<Method>> {
        let Request { service, method, fingerprint, headers, body, attachments, .. } = request;
        self.last_method.take_if(|last| last.get() != MethodName { service, method, fingerprint });

        let name = self.last_method.get_or_insert_with(|| {
            Arc::new(Method { service: service.into(), method: method.into(), fingerprint })
        });
        let attachments = attachments.to_vec();
        Message { name: name.clone(), headers, body: body.into_bytes(), attachments }
    }

    /// Returns the channel to `address` at the peer's run `run`, and counts it as changed.
    pub(super) fn channel(
        &mut self,
        config: &Config,
        address @ (_, mailbox): Address,
        run: Epoch,
    ) -> &mut Channel<Arc<Method>> {
        self.due.insert(address);
        let senders = &mut self.outboxes.entry(address).or_default().senders;
        let new = || Sender::new(Channel::new(config, mailbox, self.floor));
        &mut senders.entry(run).or_insert_with(new).channel
    }

    /// Begins to wait for the messages to `address` so far.
    pub(super) fn flush(&mut self, address: Address) -> FlushId {
        let id = FlushId(self.flush_count);
        self.flush_count += 1;
        self.due.insert(address);

        let outbox = self.outboxes.entry(address).or_default();
        let ends = outbox.senders.iter().map(|(&run, sender)| (run, sender.channel.end()));
        outbox.flushes.push_back(Flush {
            id,
            ends: ends.collect(),
            lost: outbox.unreported.take(),
        });
        id
    }

    /// Records that a link to `peer`, or its membership, has changed.
    pub(super) fn handle_change(&mut self, peer: NodeId) {
        let addresses =
            self.outboxes.range((peer, MailboxId::SHARED)..).map(|(&address, _)| address);
        self.due.extend(addresses.take_while(|&(to, _)| to == peer));
    }

    pub(super) fn handle_change_of_all(&mut self) {
        self.due.extend(self.outboxes.keys());
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        let expired = self.deadlines.iter().take_while(|(at, _)| *at <= now);
        self.due.extend(expired.map(|(_, address)| address));
    }

    /// Drops the outboxes that only remember a loss, unless `is_known` holds for their peer.
    pub(super) fn forget(&mut self, is_known: impl Fn(NodeId) -> bool) {
        self.outboxes.retain(|&(peer, _), outbox| outbox.is_in_use() || is_known(peer));
    }

    /// Takes the senders out of an outbox that is due. [Put them back](Self::put_back) before any
    /// other command.
    #[inline]
    pub(super) fn take_due(&mut self) -> Option<(Address, Senders)> {
        let address = self.due.pop_first()?;
        Some((address, take(&mut self.outboxes.entry(address).or_default().senders)))
    }

    /// Returns the senders to their outbox. Emits their losses, and the flushes that have ended.
    pub(super) fn put_back(
        &mut self,
        address @ (peer, _): Address,
        senders: Senders,
        links: &Links,
        inbox: &mut Inbox,
    ) {
        let outbox = self.outboxes.entry(address).or_default();
        outbox.senders = senders;
        outbox.report_losses(address, inbox);
        outbox.end_flushes(peer, inbox);

        outbox.senders.retain(|_, sender| {
            drop(sender.channel.take_finished());
            let is_spent = sender.is_spent(links);
            if is_spent {
                self.floor = self.floor.max(sender.channel.end());
            }
            !is_spent
        });

        let deadline = outbox.senders.values().filter_map(Sender::poll_timeout).min();
        if let Some(before) = replace(&mut outbox.deadline, deadline) {
            self.deadlines.remove(&(before, address));
        }
        self.deadlines.extend(deadline.map(|at| (at, address)));

        if !outbox.is_in_use() && outbox.unreported.is_none() {
            self.outboxes.remove(&address);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(at, _)| at)
    }

    pub(super) fn contains(&self, address: Address) -> bool {
        self.outboxes.contains_key(&address)
    }

    /// Returns whether any message is neither settled nor lost.
    pub(super) fn has_messages(&self) -> bool {
        let mut senders = self.outboxes.values().flat_map(|outbox| outbox.senders.values());
        senders.any(|sender| !sender.channel.is_idle())
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.outboxes.is_empty() && self.deadlines.is_empty()
    }
}

impl Outbox {
    fn is_in_use(&self) -> bool {
        !self.senders.is_empty() || !self.flushes.is_empty()
    }

    /// Emits each loss, and records it for the flushes that it may concern.
    fn report_losses(&mut self, (to, mailbox): Address, inbox: &mut Inbox) {
        for (run, Sender { channel, .. }) in &mut self.senders {
            let flushed_end = self.flushes.back().and_then(|flush| flush.ends.get(run));
            let may_follow_flushes = flushed_end.is_none_or(|&end| channel.settled() > end);

            while let Some(lost) = channel.poll_loss() {
                inbox.push(Event::MessagesLost { to, mailbox, lost });
                self.flushes.iter_mut().for_each(|flush| add_loss(&mut flush.lost, lost));
                if may_follow_flushes {
                    add_loss(&mut self.unreported, lost);
                }
            }
        }
    }

    /// Ends the flushes whose messages are all settled or lost.
    fn end_flushes(&mut self, peer: NodeId, inbox: &mut Inbox) {
        while let Some(Flush { id, ends, lost }) = self.flushes.front()
            && ends.iter().all(|(run, &end)| self.has_settled(*run, end))
        {
            let result = lost.map_or(Ok(()), |lost| Err(lost.to_status(peer)));
            inbox.push(Event::Flushed(*id, result));
            self.flushes.pop_front();
        }
    }

    fn has_settled(&self, run: Epoch, end: u64) -> bool {
        self.senders.get(&run).is_none_or(|sender| sender.channel.settled() >= end)
    }
}

/// Adds `lost` to `sum`, which keeps the latest reason.
fn add_loss(sum: &mut Option<Lost>, lost: Lost) {
    let count = lost.count + sum.map_or(0, |earlier| earlier.count);
    *sum = Some(Lost { count, ..lost });
}
