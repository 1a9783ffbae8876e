//! Adds a one-way message to its shared channel, the queue of outgoing messages for one mailbox of
//! a peer. If the receiver has no capacity, the sender first waits in the channel's queue of
//! senders (`docs/protocol.md` §5.6.1, §5.6.5).
//!
//! A waiting sender keeps its message, and has a *place* in the queue. The channel *calls* the
//! place when it has reserved capacity, which the sender then *claims*. The senders of one *group*
//! keep their order. The channel's *carrier* is its connection, or this node itself.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_core::__driver::rpc::channel::{
    Carrier, Channel, Group, Message, SenderPlace, Standing,
};
use chinwag_core::rpc::{Code, RequestError, Status};
use chinwag_core::time::{Instant, Now};

use crate::base::limits::MAILBOX_STALL_MAX;
use crate::base::runtime::{Alarm, Runtime};
use crate::base::streak::yield_now;
use crate::base::watermark::Watermark;
use crate::call::options::Timeout;
use crate::call::target::Target;
use crate::link::one_way::delivery_record::DeliveryRecord;
use crate::link::one_way::shared_channel::{By, SharedChannel};

/// A one-way message that its sender still owns. A shared channel takes the message out only when
/// it accepts it, so a rejected message is never dropped under its lock.
pub(super) struct UnacceptedMessage<'a> {
    message: Option<Message>,
    /// The record in which the message counts once it is accepted.
    record: Option<&'a Arc<DeliveryRecord>>,
}

/// The result of offering a one-way message to a shared channel.
pub(super) enum Offer {
    Accepted,
    /// The message exceeds one of the peer's limits, such as its maximum message size.
    Unfit(RequestError),
    /// The message was rejected because too many bytes are already waiting in the shared channel.
    Full,
}

/// The result of `enter`: the shared channel has accepted the message, or the sender must wait.
pub(super) enum Entry {
    Accepted,
    /// The sender has a place in the queue of senders.
    Joined(Arc<SharedChannel>, SenderPlace),
}

/// The time limits of a one-way send or a flush that waits for the receiver.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    deadline: Option<Instant>,
    /// The longest time for which the receiver may make no progress. It counts from the last
    /// progress or from `since`, whichever is later. `None` means no limit.
    still_max: Option<Duration>,
    since: Instant,
}

/// A sender's entry in a shared channel's queue of senders that wait for capacity. Dropping it
/// removes the sender from the queue.
struct QueuedSender<'a> {
    shared_channel: &'a SharedChannel,
    runtime: &'a dyn Runtime,
    place: SenderPlace,
    has_left: bool,
    has_parked: bool,
    /// Whether, at the last check, this handler could not queue its message because an earlier
    /// handler was still waiting ahead of it.
    is_behind: bool,
}

/// The reason why a handler that waited to send a one-way message has woken up.
#[derive(PartialEq, Eq)]
enum Woken {
    /// Capacity is reserved for the handler, or its place in the wait queue is cancelled.
    Called,
    /// No earlier handler is ahead of this one in the wait queue any more.
    Promoted,
    /// The receiver has made no progress for too long, or the deadline has passed.
    Impatient,
}

impl<'a> UnacceptedMessage<'a> {
    const OWNED: &str = "an accepted message is not offered again";

    pub(super) fn new(message: Message, record: Option<&'a Arc<DeliveryRecord>>) -> Self {
        Self { message: Some(message), record }
    }

    pub(super) fn message(&self) -> &Message {
        self.message.as_ref().expect(Self::OWNED)
    }

    pub(super) fn take(&mut self) -> Message {
        self.message.take().expect(Self::OWNED)
    }

    /// Tries to queue the message in `shared_channel` without waiting for capacity, and returns the
    /// result. Returns `None` if the shared channel is closed, or if it has no usable connection
    /// and `is_peer_checked` is `false`. That flag says that the caller has just checked that the
    /// peer still exists.
    #[inline]
    pub(super) fn queue(
        &mut self,
        now: Now,
        shared_channel: &SharedChannel,
        is_peer_checked: bool,
    ) -> Option<Offer> {
        shared_channel.with_record(now, By::Sender, self.record, |channel, carrier| {
            // Without a connection, the peer may be gone, and the caller has to find that out
            // first.
            if !takes_new_messages(carrier) && !is_peer_checked {
                return None;
            }
            if let Err(error) = carrier.check(self.message()) {
                return Some(Offer::Unfit(error));
            }
            if !channel.may_queue(self.message()) {
                return Some(Offer::Full);
            }

            channel.queue(now.mono, self.take());
            Some(Offer::Accepted)
        })?
    }

    /// Moves the message into `shared_channel` if the receiver has capacity now, no waiting sender
    /// must go first, and the task need not yield. Otherwise joins the queue of senders. Returns
    /// `None` if the channel first needs a connection, or may refuse the message. `group`
    /// identifies the senders whose messages must stay in order.
    #[inline]
    pub(super) fn enter(
        &mut self,
        now: Now,
        shared_channel: &Arc<SharedChannel>,
        group: Group,
        must_yield: bool,
    ) -> Option<Entry> {
        shared_channel.with_record(now, By::Sender, self.record, |channel, carrier| {
            // Leave these cases to the slow path, which dials the peer or reports the refusal.
            if !takes_new_messages(carrier) || self.objection(carrier).is_some() {
                return None;
            }

            // A task that must yield takes a place in the queue first. It thus keeps its order, and
            // has sent nothing if it is dropped at the yield.
            if !must_yield && channel.has_room(group, self.message(), carrier) {
                channel.accept(now.mono, self.take());
                return Some(Entry::Accepted);
            }

            let place = channel.join(now.mono, group, self.message())?;
            Some(Entry::Joined(shared_channel.clone(), place))
        })?
    }

    /// Returns the refusal of a message that exceeds the limits of the peer on `carrier`.
    #[inline]
    fn objection(&self, carrier: &mut Carrier<'_>) -> Option<Offer> {
        carrier.check(self.message()).err().map(Offer::Unfit)
    }
}

/// Returns whether a channel's receiver is this node, or has a connection that is not draining.
#[inline]
fn takes_new_messages(carrier: &Carrier<'_>) -> bool {
    !matches!(carrier, Carrier::None | Carrier::Finishing(_))
}

impl Target {
    /// Returns this sender's ordering group: waiting sends of the same group keep their order.
    ///
    /// Each client value is one group, so its sends stay in order under `join_all`. All handlers
    /// share group 0, because they may forward messages that arrived in order. Senders of different
    /// groups do not wait for each other's tasks.
    #[inline]
    pub(super) fn group(&self) -> Group {
        Group(if self.depth_now() > 0 { 0 } else { std::ptr::from_ref(self).addr() as u64 })
    }

    /// Returns the time limits for a one-way send or flush that starts at `now`. An explicit
    /// timeout counts from `now`. The node's default timeout counts from the receiver's last
    /// progress, so that a send waits for a slow receiver but not for a stuck one.
    pub(super) fn patience(&self, now: Instant) -> Patience {
        let default = self.shared.call_timeout;
        let (deadline, still_max) = match self.options.timeout {
            Timeout::NodeDefault => (self.options.deadline, Some(default)),
            Timeout::After(_) | Timeout::Never => (self.deadline(now), None),
        };
        Patience { deadline, still_max, since: now }
    }

    /// Waits in the sender queue of `shared_channel` until the receiver has capacity, then offers
    /// the message and returns the result. Returns `None` if the shared channel has closed or the
    /// sender has lost its place, so that it must look up the shared channel again. `joined` is the
    /// sender's place, if it has one already.
    pub(super) async fn wait_for_capacity(
        &self,
        shared_channel: &SharedChannel,
        unaccepted: &mut UnacceptedMessage<'_>,
        patience: Patience,
        joined: Option<SenderPlace>,
    ) -> Result<Option<Offer>, Status> {
        let runtime = &*self.shared.node.runtime;
        let place = match joined {
            Some(place) => place,
            None => {
                let now = runtime.now();
                let group = self.group();
                let joined = shared_channel.with(now, By::Sender, |channel, _| {
                    channel.join(now.mono, group, unaccepted.message())
                });
                match joined {
                    Some(Some(place)) => place,
                    // The waiting senders hold too many bytes already (`waiting_len_max`).
                    Some(None) => return Ok(Some(Offer::Full)),
                    // The shared channel has closed.
                    None => return Ok(None),
                }
            }
        };
        let mut sender = QueuedSender {
            shared_channel,
            runtime,
            place,
            has_left: false,
            has_parked: false,
            is_behind: false,
        };

        // Yield once before waiting. Tasks that share a client usually resume in the order in which
        // they yielded, which is their order in the queue. They then need not wake each other, and
        // their messages share one write to the socket.
        yield_now().await;

        // Wait until the channel has reserved capacity for this sender.
        if !shared_channel.called.has_reached(place.number()) {
            // Wake the shared channel's task, which must expire the capacity reserved for earlier
            // senders.
            shared_channel.task_waker.wake();
            let is_in_handler = self.depth_now() > 0;
            if is_in_handler {
                if self.wait_in_handler(&mut sender, unaccepted, patience).await? {
                    return Ok(Some(Offer::Accepted));
                }
            } else if !sender.wait(patience).await {
                return Err(self.no_room());
            }
        }

        // With its capacity reserved, the sender may still have to wait for a connection, or for an
        // earlier sender of its group.
        let claimed =
            patience.wait(runtime, shared_channel, |cx| sender.poll_claim(cx, unaccepted)).await;
        claimed.ok_or_else(|| self.no_room())
    }

    /// Waits for the receiver's capacity, for a one-way send made inside a handler. If the receiver
    /// makes no progress for `room_wait_max`, queues the message anyway, because the handlers of
    /// two full mailboxes could otherwise deadlock.
    ///
    /// Returns `true` if it queued the message, and `false` if the sender's turn has come and it
    /// must still submit the message. Fails at the deadline, or if the message cannot be queued and
    /// the receiver has made no progress for `MAILBOX_STALL_MAX`.
    async fn wait_in_handler(
        &self,
        sender: &mut QueuedSender<'_>,
        unaccepted: &mut UnacceptedMessage<'_>,
        patience: Patience,
    ) -> Result<bool, Status> {
        let node = &self.shared.node;
        let shared_channel = sender.shared_channel;

        // The stall counts from the receiver's last progress, even if that was before this send.
        let still_max = Some(node.rpc.room_wait_max);
        let mut patience = Patience { still_max, since: Instant::ZERO, ..patience };
        // Whether the last wait has ended because the receiver made no progress.
        let mut has_waited = false;

        while !sender.queue_stalled(unaccepted, has_waited) {
            let now = node.runtime.now().mono;
            if has_waited {
                // The receiver has stalled, and yet the message could not be queued.
                if shared_channel.read(Channel::moved_at) + MAILBOX_STALL_MAX <= now {
                    return Err(self.stalled());
                }
                // The last limit has expired, so the next wait counts from now.
                patience.since = now;
            }

            let woken = sender.wait_as_handler(patience).await;
            if woken == Woken::Called {
                return Ok(false);
            }
            if patience.deadline.is_some_and(|deadline| deadline <= node.runtime.now().mono) {
                return Err(self.no_room());
            }
            has_waited = woken == Woken::Impatient;
        }
        Ok(true)
    }

    /// Returns the error for a handler's message that can neither be sent nor queued.
    fn stalled(&self) -> Status {
        let why = format!(
            "the one-way messages to node {} fill `request_budget` and have not moved for \
             {MAILBOX_STALL_MAX:?}: its handlers may wait for this one",
            self.peer
        );
        Status::unsent(Code::Overloaded, why)
    }

    /// Returns the error for a send whose time has run out while it waited for capacity.
    fn no_room(&self) -> Status {
        let peer = self.peer;
        let trouble = self.trouble();
        let why = format!(
            "node {peer} had no room for the message in time: its mailbox is behind, or its \
             handlers hold the `request_budget`{trouble}"
        );
        Status::unsent(Code::DeadlineExceeded, why)
    }
}

impl QueuedSender<'_> {
    /// Waits until capacity is reserved for this sender, or its place in the queue is cancelled.
    /// Returns `false` if a time limit of `patience` expires first.
    async fn wait(&self, patience: Patience) -> bool {
        patience
            .reach(
                self.runtime,
                self.shared_channel,
                &self.shared_channel.called,
                self.place.number(),
            )
            .await
    }

    /// Waits like [`QueuedSender::wait`], but if earlier handlers were ahead in the queue, also
    /// stops once they have left it. Returns the reason for waking.
    async fn wait_as_handler(&mut self, patience: Patience) -> Woken {
        let Self { shared_channel, runtime, place, .. } = *self;
        let mut called =
            pin!(patience.reach(runtime, shared_channel, &shared_channel.called, place.number()));
        let was_behind = std::mem::take(&mut self.is_behind);
        poll_fn(|cx| match called.as_mut().poll(cx) {
            Poll::Ready(true) => Poll::Ready(Woken::Called),
            Poll::Ready(false) => Poll::Ready(Woken::Impatient),
            Poll::Pending if was_behind && !self.stays_behind(cx) => Poll::Ready(Woken::Promoted),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Returns whether an earlier sender of the same ordering group is still in the wait queue. If
    /// so, the task of `cx` is woken when that changes.
    fn stays_behind(&mut self, cx: &Context<'_>) -> bool {
        self.register(cx);
        let is_behind = self.shared_channel.with(self.runtime.now(), By::Sender, |channel, _| {
            channel.park(self.place);
            channel.is_behind(self.place)
        });
        is_behind == Some(true)
    }

    fn register(&mut self, cx: &Context<'_>) {
        self.has_parked = true;
        self.shared_channel.parked.insert(Some(self.place.number()), cx.waker());
    }

    /// Leaves the wait queue and offers the message, using the capacity reserved for this sender.
    /// Stays pending until the sender is the first of its ordering group and the receiver is
    /// connected or local. Returns `Ready(None)` if the reservation is no longer valid or the
    /// shared channel is closed.
    fn poll_claim(
        &mut self,
        cx: &Context<'_>,
        unaccepted: &mut UnacceptedMessage<'_>,
    ) -> Poll<Option<Offer>> {
        let claimed = self.claim(unaccepted);
        if claimed.is_ready() {
            return claimed;
        }

        // Try again after registering, so that a wake-up in between is not missed.
        self.register(cx);
        self.claim(unaccepted)
    }

    /// Makes one attempt of [`QueuedSender::poll_claim`], without registering a waker.
    fn claim(&mut self, unaccepted: &mut UnacceptedMessage<'_>) -> Poll<Option<Offer>> {
        let now = self.runtime.now();
        let record = unaccepted.record;
        let claimed =
            self.shared_channel.with_record(now, By::Sender, record, |channel, carrier| {
                match (channel.standing(self.place), &*carrier) {
                    (Standing::Void, _) => return Poll::Ready(None),
                    (Standing::First, Carrier::Local | Carrier::Connection(_)) => {}
                    // An earlier sender of the group must go first, or there is no connection.
                    // Parking asks the channel to wake this sender when that changes.
                    _ => {
                        channel.park(self.place);
                        return Poll::Pending;
                    }
                }

                channel.leave(self.place);
                // The connection may have changed during the wait, and with it the peer's limits.
                if let Some(objection) = unaccepted.objection(carrier) {
                    return Poll::Ready(Some(objection));
                }
                channel.accept(now.mono, unaccepted.take());
                Poll::Ready(Some(Offer::Accepted))
            });

        // A closed channel counts like a void place: the sender has to start again.
        let claimed = claimed.unwrap_or(Poll::Ready(None));
        self.has_left = claimed.is_ready();
        claimed
    }

    /// Queues a handler's message although the receiver has no capacity, to break a possible
    /// deadlock. Returns whether the message was queued.
    ///
    /// No earlier handler may be waiting, and the message must fit the queue's byte limit. This
    /// handler must have waited for the stalled receiver (`has_waited`), unless another one
    /// recently has: only one handler waits per stall.
    fn queue_stalled(&mut self, unaccepted: &mut UnacceptedMessage<'_>, has_waited: bool) -> bool {
        let now = self.runtime.now();
        let record = unaccepted.record;
        let queued = self.shared_channel.with_record(now, By::Sender, record, |channel, _| {
            self.is_behind = channel.is_behind(self.place);
            let queues = !self.is_behind
                && (has_waited || channel.is_stalled(now.mono))
                && channel.standing(self.place) == Standing::Waiting
                && channel.may_queue(unaccepted.message());
            if queues {
                channel.queue_stalled(now.mono, unaccepted.take());
            }
            queues
        });
        queued == Some(true)
    }
}

impl Drop for QueuedSender<'_> {
    fn drop(&mut self) {
        if !self.has_left {
            self.shared_channel
                .with(self.runtime.now(), By::Sender, |channel, _| channel.leave(self.place));
        }
        if self.has_parked {
            self.shared_channel.parked.remove(self.place.number());
        }
    }
}

impl Patience {
    /// Waits until `watermark`, a progress counter of `shared_channel`, reaches `target`. Returns
    /// `false` if the deadline passes first, or the receiver makes no progress for too long.
    pub(super) async fn reach(
        self,
        runtime: &dyn Runtime,
        shared_channel: &SharedChannel,
        watermark: &Watermark,
        target: u64,
    ) -> bool {
        let mut reach = watermark.reach(target);
        self.wait(runtime, shared_channel, |cx| Pin::new(&mut reach).poll(cx)).await.is_some()
    }

    /// Waits until `poll` is ready, and returns its value. Returns `None` if the deadline passes
    /// first, or the receiver of `shared_channel` makes no progress for `still_max`.
    async fn wait<T>(
        self,
        runtime: &dyn Runtime,
        shared_channel: &SharedChannel,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Option<T> {
        // The end of the wait moves later whenever the receiver makes progress.
        let ends_at = || {
            let stalls_at = self.still_max.map(|still_max| {
                let moved_at = shared_channel.read(Channel::moved_at);
                moved_at.max(self.since) + still_max
            });
            stalls_at.into_iter().chain(self.deadline).min()
        };

        // The timer is created only if there is a wait.
        let mut timer = None;
        poll_fn(|cx| {
            if let Poll::Ready(output) = poll(cx) {
                return Poll::Ready(Some(output));
            }

            // The end is computed again only when the timer fires. The wait goes on if it has
            // moved.
            let (alarm, until) = timer.get_or_insert_with(|| (Alarm::new(runtime), ends_at()));
            while alarm.poll(cx, *until).is_ready() {
                let before = std::mem::replace(until, ends_at());
                if *until <= before {
                    return Poll::Ready(None);
                }
            }
            Poll::Pending
        })
        .await
    }
}
