//! The methods of [`Target`] that send and flush one-way messages (`docs/protocol.md` §5.6).

use std::sync::Arc;

use chinwag_core::__driver::rpc::channel::{Message, SenderPlace};
use chinwag_core::id::Epoch;
use chinwag_core::rpc::{Code, MailboxId, MethodName, RequestError, Shape, Status};
use chinwag_core::time::Now;

use super::channel_task::ChannelTask;
use super::waiting::{Entry, Offer, UnacceptedMessage};
use crate::base::runtime::Boxed;
use crate::call::admission::not_admitted;
use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::link::one_way::delivery_record::DeliveryRecord;
use crate::link::one_way::shared_channel::{Address, SharedChannel};
use crate::serve::registry::shaped;
use crate::stats::meter::Meter;

impl Target {
    /// Runs the outbound interceptors and queues a one-way message for the peer's `mailbox`,
    /// without waiting for capacity. Fails with `Overloaded` if the queue is full.
    pub(crate) fn one_way(
        &self,
        mailbox: MailboxId,
        mut request: OutboundRequest,
    ) -> Result<(), Status> {
        if self.holds_back_messages() {
            return Err(not_admitted());
        }

        let now = self.shared.node.runtime.now();
        let (entered, _) = self.enter(now.mono, &mut request, None, true)?;

        let meter = self.meter(&request);
        let len = request.len();
        let queue = || counted(meter, len, self.queue(now, mailbox, request));
        let Some(mut entered) = entered else { return queue() };
        let result = entered.span().in_scope(queue);
        entered.finish(result.as_ref().map(drop), self.shared.node.runtime.now().mono);
        result
    }

    /// Waits until the peer's `mailbox` has capacity, then queues a one-way message. The message is
    /// queued in the poll that returns, so dropping the future earlier sends nothing.
    pub(crate) async fn send_one_way(
        &self,
        mailbox: MailboxId,
        mut request: OutboundRequest,
    ) -> Result<(), Status> {
        // Late in a leave only handlers may send, so that the leave can end (§5.9.5).
        if self.holds_back_messages() {
            self.await_admission(Self::holds_back_messages).await?;
        }

        // The outbound interceptors run first. They may refuse the message, and they see the result
        // of the send.
        let now = self.shared.node.runtime.now();
        let result = match self.enter(now.mono, &mut request, None, true) {
            Ok((entered, _)) => {
                let meter = self.meter(&request);
                let len = request.len();
                let sent = self.send_when_room(now, mailbox, request).await;
                let result = counted(meter, len, sent);
                if let Some(mut entered) = entered {
                    entered.finish(result.as_ref().map(drop), self.shared.node.runtime.now().mono);
                }
                result
            }
            Err(status) => Err(status),
        };

        // A failure may come without any wait, so yield now and then in case the caller loops. A
        // success must not yield: a future that is dropped there would have sent its message.
        if result.is_err() {
            self.shared.node.quick_calls.extend().await;
        }
        result
    }

    /// Waits until every message of `record` has started its handler or is lost. Fails on a
    /// timeout, or if `record` has losses to report.
    pub(super) async fn flush(
        &self,
        mailbox: MailboxId,
        record: &DeliveryRecord,
    ) -> Result<(), Status> {
        let node = &self.shared.node;
        let patience = self.patience(node.runtime.now().mono);

        // The ends are read before any wait, so that later messages do not prolong the flush. A
        // channel that is gone has settled all its messages.
        let channels = self.shared.links.channels.of(self.peer, mailbox);
        let ends: Vec<_> = channels.iter().map(|channel| record.end(channel.address.run)).collect();
        node.quick_calls.extend().await;

        for (shared_channel, end) in channels.iter().zip(ends) {
            let Some(end) = end else { continue };
            if !patience.reach(&*node.runtime, shared_channel, &shared_channel.settled, end).await {
                let peer = self.peer;
                let trouble = self.trouble();
                let why =
                    format!("one-way messages to node {peer} still wait for handlers{trouble}");
                return Err(Status::new(Code::DeadlineExceeded, why));
            }
        }

        record.take_lost().map_or(Ok(()), |lost| Err(lost.to_status(self.peer)))
    }

    /// Queues a one-way message without waiting for the receiver's capacity.
    fn queue(&self, now: Now, mailbox: MailboxId, request: OutboundRequest) -> Result<(), Status> {
        let mut unaccepted = self.to_unaccepted(request)?;

        // Usually a connected channel exists, and the peer need not be looked up.
        let channels = &self.shared.links.channels;
        let mut offer =
            channels.with_latest(self.peer, mailbox, |latest| unaccepted.queue(now, latest, false));

        loop {
            match offer {
                Some(Offer::Accepted) => return Ok(()),
                Some(Offer::Unfit(error)) => {
                    return Err(self.unfit(unaccepted.take(), error));
                }
                Some(_) => return Err(self.queue_full(false)),
                None => {}
            }

            // The channel is missing, closed or unconnected. Check that the peer still exists, and
            // offer the message to the channel for its current run.
            let shared_channel = self.shared_channel(now, mailbox, unaccepted.message())?;
            offer = unaccepted.queue(now, &shared_channel, true);
        }
    }

    /// Queues a one-way message at once if the receiver has capacity, and otherwise waits for
    /// capacity first.
    async fn send_when_room(
        &self,
        now: Now,
        mailbox: MailboxId,
        request: OutboundRequest,
    ) -> Result<(), Status> {
        let mut unaccepted = self.to_unaccepted(request)?;
        let must_yield = self.shared.node.quick_calls.is_due();

        let channels = &self.shared.links.channels;
        let enter = |latest: &_| unaccepted.enter(now, latest, self.group(), must_yield);
        let joined = match channels.with_latest(self.peer, mailbox, enter) {
            Some(Entry::Accepted) => return Ok(()),
            Some(Entry::Joined(shared_channel, place)) => Some((shared_channel, place)),
            None => None,
        };
        self.send_slowly_boxed(now, mailbox, unaccepted, joined).await
    }

    /// Boxes the slow path, so that it does not enlarge the future of every send.
    #[inline(never)]
    fn send_slowly_boxed<'a>(
        &'a self,
        began: Now,
        mailbox: MailboxId,
        unaccepted: UnacceptedMessage<'a>,
        joined: Option<(Arc<SharedChannel>, SenderPlace)>,
    ) -> Boxed<'a, Result<(), Status>> {
        Box::pin(self.send_slowly(began, mailbox, unaccepted, joined))
    }

    /// Waits for capacity and queues the message, for a send that could not finish at once.
    /// `joined` is the sender's place in a channel's queue of senders, if it has one already.
    async fn send_slowly(
        &self,
        began: Now,
        mailbox: MailboxId,
        mut unaccepted: UnacceptedMessage<'_>,
        mut joined: Option<(Arc<SharedChannel>, SenderPlace)>,
    ) -> Result<(), Status> {
        let patience = self.patience(began.mono);
        loop {
            let (shared_channel, place) = match joined.take() {
                Some((shared_channel, place)) => (shared_channel, Some(place)),
                None => {
                    let now = self.shared.node.runtime.now();
                    (self.shared_channel(now, mailbox, unaccepted.message())?, None)
                }
            };

            let offer =
                self.wait_for_capacity(&shared_channel, &mut unaccepted, patience, place).await?;
            match offer {
                Some(Offer::Accepted) => return Ok(()),
                Some(Offer::Unfit(error)) => {
                    return Err(self.unfit(unaccepted.take(), error));
                }
                Some(Offer::Full) => return Err(self.queue_full(true)),
                // The channel has closed, or the sender has lost its place. It starts again, within
                // the same time limits.
                None => {}
            }
        }
    }

    /// Converts `request` to a one-way message. Fails if this node is closed. A message to this
    /// node itself is also checked for its size and method, as a receiver would check it.
    #[inline]
    fn to_unaccepted(&self, mut request: OutboundRequest) -> Result<UnacceptedMessage<'_>, Status> {
        let node = &self.shared.node;
        if node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, node.life.why_closed()));
        }
        let &OutboundRequest { service, method, fingerprint, .. } = &request;
        let name = MethodName { service, method, fingerprint };
        if node.is_at(self.peer) {
            self.check_local(&request)?;
            let registry = &self.shared.registry;
            let found = registry.find(name, node.proof());
            let found = found.and_then(|method| shaped(method, Shape::UNARY));
            found.inspect_err(|status| registry.count_refused_one_way(name, status.code))?;
        }

        request.prepare_for_queue(&self.shared);
        let OutboundRequest { headers, body, attachments, .. } = request;
        let body = body.into();
        let attachments = attachments.into();
        Ok(UnacceptedMessage::new(
            Message { name, headers, body, attachments },
            self.record.as_ref(),
        ))
    }

    /// Returns the shared channel (the queue of outgoing one-way messages) for `mailbox` of the
    /// peer's current run (one process lifetime), and creates it if needed. Dials the peer if there
    /// is no connection. Fails if `message` exceeds the peer's size limits.
    fn shared_channel(
        &self,
        now: Now,
        mailbox: MailboxId,
        message: &Message,
    ) -> Result<Arc<SharedChannel>, Status> {
        let node = &self.shared.node;
        if node.life.is_closed() {
            return Err(Status::unsent(Code::Unavailable, node.life.why_closed()));
        }

        // A remote peer has a link and a run. Messages to this node itself need neither.
        let remote = if node.is_at(self.peer) { None } else { Some(self.find_run(now)?) };
        if let Some((link, _)) = &remote {
            self.check_limits(Some(link), &request_of(message.clone()))?;
        }

        // Messages to this node itself use a fixed epoch, so that they stay in one shared channel,
        // and in order, when the node's epoch changes.
        let run = remote.as_ref().map_or(Epoch::MAX, |(_, run)| *run);
        let address = Address { peer: self.peer, mailbox, run };
        let (shared_channel, is_new) = self.shared.links.channels.open(node, address);
        if is_new {
            ChannelTask::spawn(&self.shared, &shared_channel);
        }

        // Attach the link here if it is ready, so that the sender need not wait for the channel's
        // task.
        if let Some((link, _)) = &remote {
            shared_channel.move_to(now, link);
        }
        Ok(shared_channel)
    }

    fn unfit(&self, message: Message, error: RequestError) -> Status {
        let link = self.shared.links.find(self.peer);
        self.refused(link.as_deref(), &request_of(message), error)
    }

    fn queue_full(&self, is_awaited: bool) -> Status {
        let limits = &self.shared.node.rpc;
        let is_shed = is_awaited || limits.waiting_len_max <= limits.request_budget as usize;
        let limit = match is_shed {
            true => "(`waiting_len_max`)",
            false => "(`request_budget`): `Client::send` waits for room",
        };
        let why = format!("too many one-way messages wait for node {} {limit}", self.peer);
        Status::unsent(Code::Overloaded, why)
    }

    /// Returns a suffix for an error message that says why dialling the peer fails, such as `";
    /// reason"`. Returns an empty string if no reason is known.
    pub(super) fn trouble(&self) -> String {
        let trouble = self.shared.links.find(self.peer).and_then(|link| link.dial_trouble());
        trouble.map(|trouble| format!("; {trouble}")).unwrap_or_default()
    }
}

fn counted(meter: &Meter, len: usize, result: Result<(), Status>) -> Result<(), Status> {
    meter.one_way();
    match &result {
        Ok(()) => meter.sent(len),
        Err(status) => meter.failed(status.code),
    }
    result
}

fn request_of(Message { name, headers, body, attachments, .. }: Message) -> OutboundRequest {
    let MethodName { service, method, fingerprint } = name;
    let body = body.into();
    let attachments = attachments.into();
    OutboundRequest { service, method, fingerprint, headers, body, attachments, is_isolated: false }
}
