//! How a one-way message gets into its outbox: at once, or after its sender has stood in line
//! (`docs/protocol.md` §5.6.1, §5.6.5).

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_core::rpc::channel::{Carrier, Channel, Group, Message, Standing, Ticket};
use chinwag_core::rpc::{Code, RequestError, Status};
use chinwag_core::time::{Instant, Now};

use super::options::Timeout;
use super::target::Target;
use crate::base::limits::MAILBOX_STALL_MAX;
use crate::base::milestone::Milestone;
use crate::base::runtime::{Alarm, Runtime};
use crate::base::streak::yield_now;
use crate::link::outbox::{By, Outbox};

/// A message that its sender still owns. An outbox takes it out only to accept it, so it is never
/// dropped under a lock.
pub(super) struct Post(Option<Message>);

/// The answer of an outbox to a message.
pub(super) enum Offer {
    Accepted,
    /// It is beyond a limit of the peer.
    Unfit(RequestError),
    /// Too many bytes wait.
    Full,
    /// The peer has no flow control for one-way messages, so there is nothing to wait for.
    NoMailbox,
}

/// How long a sender waits.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    pub(super) deadline: Option<Instant>,
    /// How long the receiver may make no progress, counted from `since` at the earliest.
    still_max: Option<Duration>,
    since: Instant,
}

/// A sender's place in the line of an outbox. Its drop leaves the line.
struct Place<'a> {
    outbox: &'a Outbox,
    runtime: &'a dyn Runtime,
    ticket: Ticket,
    has_left: bool,
    has_parked: bool,
    /// Whether an earlier handler has kept this one from queueing its message.
    is_behind: bool,
}

/// The end of a handler's wait in line.
#[derive(PartialEq, Eq)]
enum Woken {
    Called,
    /// No earlier handler is in the line any more.
    Promoted,
    /// The receiver has made no progress for too long, or the deadline has passed.
    Impatient,
}

impl Post {
    const OWNED: &str = "an accepted message is not offered again";

    pub(super) fn new(message: Message) -> Self {
        Self(Some(message))
    }

    pub(super) fn message(&self) -> &Message {
        self.0.as_ref().expect(Self::OWNED)
    }

    pub(super) fn into_message(mut self) -> Message {
        self.take()
    }

    fn take(&mut self) -> Message {
        self.0.take().expect(Self::OWNED)
    }

    /// Queues the message. Returns `None` if the outbox is closed; or if no carrier takes it and
    /// the sender has not just made sure that the peer `is_there`.
    #[inline]
    pub(super) fn queue(&mut self, now: Now, outbox: &Outbox, is_there: bool) -> Option<Offer> {
        outbox.with(now, By::Sender, |channel, carrier| {
            if matches!(carrier, Carrier::None | Carrier::Finishing(_)) && !is_there {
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

    /// Hands the message over if there is room and no sender goes first. Returns `None` otherwise.
    #[inline]
    pub(super) fn pass(&mut self, now: Now, outbox: &Outbox, group: Group) -> Option<()> {
        outbox.with(now, By::Sender, |channel, carrier| {
            let passes = self.objection(carrier).is_none()
                && channel.has_room(group, self.message(), carrier);
            passes.then(|| channel.accept(now.mono, self.take()))
        })?
    }

    /// Why the carrier does not take the message from a sender that waits, if it does not.
    #[inline]
    fn objection(&self, carrier: &mut Carrier<'_>) -> Option<Offer> {
        match carrier {
            Carrier::Connection(connection) if !connection.has_reports() => Some(Offer::NoMailbox),
            _ => carrier.check(self.message()).err().map(Offer::Unfit),
        }
    }
}

impl Target {
    /// The sends through one client value keep their order, as in `join_all`. So do those of all
    /// handlers, which may pass on messages that came in order. Other senders do not wait for each
    /// other's tasks.
    #[inline]
    pub(super) fn group(&self) -> Group {
        Group(if self.depth_now() > 0 { 0 } else { std::ptr::from_ref(self).addr() as u64 })
    }

    /// The node's default timeout counts from the receiver's last progress, so that a slow receiver
    /// is waited for and a stuck one is not.
    pub(super) fn patience(&self, now: Instant) -> Patience {
        let default = self.shared.call_timeout;
        let (deadline, still_max) = match self.options.timeout {
            Timeout::NodeDefault => (self.options.deadline, Some(default)),
            Timeout::After(_) | Timeout::Never => (self.deadline(now), None),
        };
        Patience { deadline, still_max, since: now }
    }

    /// Waits for room in `outbox`, and offers it the message. Returns `None` if the sender has to
    /// look for its outbox again. A sender that `must_yield` does so in the line, where none
    /// overtakes it.
    pub(super) async fn stand_in_line(
        &self,
        outbox: &Outbox,
        post: &mut Post,
        patience: Patience,
        must_yield: bool,
    ) -> Result<Option<Offer>, Status> {
        let runtime = &*self.shared.node.runtime;
        let now = runtime.now();
        let group = self.group();
        let join = |channel: &mut Channel, _: &mut Carrier<'_>| {
            channel.join(now.mono, group, post.message())
        };
        let Some(ticket) = outbox.with(now, By::Sender, join) else { return Ok(None) };
        let Some(ticket) = ticket else { return Ok(Some(Offer::Full)) };
        let mut place =
            Place { outbox, runtime, ticket, has_left: false, has_parked: false, is_behind: false };
        if must_yield {
            yield_now().await;
        }
        if !outbox.called.has_reached(ticket.due_at()) {
            // The task has to watch the time for which room is held for earlier senders.
            outbox.bell.ring();
            if self.depth_now() > 0 {
                if self.wait_in_handler(&mut place, post, patience).await? {
                    return Ok(Some(Offer::Accepted));
                }
            } else if !place.wait(patience).await {
                return Err(self.no_room());
            }
        }
        let claimed = patience.wait(runtime, outbox, |cx| place.poll_claim(cx, post)).await;
        claimed.ok_or_else(|| self.no_room())
    }

    /// Two full mailboxes can wait for each other's handlers, so a handler queues its message once
    /// the receiver stands still. Returns whether it did, and `false` if it was called.
    async fn wait_in_handler(
        &self,
        place: &mut Place<'_>,
        post: &mut Post,
        patience: Patience,
    ) -> Result<bool, Status> {
        let (node, outbox) = (&self.shared.node, place.outbox);
        let still_max = Some(node.rpc.room_wait_max);
        let mut patience = Patience { still_max, since: Instant::ZERO, ..patience };
        let mut has_waited = false;
        while !place.queue_stalled(post, has_waited) {
            let now = node.runtime.now().mono;
            if has_waited && outbox.read(Channel::moved_at) + MAILBOX_STALL_MAX <= now {
                let why = format!(
                    "the one-way messages to node {} fill `request_budget` and have not moved for \
                     {MAILBOX_STALL_MAX:?}: its handlers may wait for this one",
                    self.peer
                );
                return Err(Status::unsent(Code::Overloaded, why));
            }
            if has_waited {
                patience.since = now;
            }
            let woken = place.wait_as_handler(patience).await;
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

    fn no_room(&self) -> Status {
        let (peer, trouble) = (self.peer, self.trouble());
        let why = format!(
            "node {peer} had no room for the message in time: its mailbox is behind, or its \
             handlers hold the `request_budget`{trouble}"
        );
        Status::unsent(Code::DeadlineExceeded, why)
    }
}

impl Place<'_> {
    /// Waits until the sender is called, or its ticket is void. Returns `false` if patience runs
    /// out first.
    async fn wait(&self, patience: Patience) -> bool {
        patience.reach(self.runtime, self.outbox, &self.outbox.called, self.ticket.due_at()).await
    }

    /// Waits like [`Place::wait`], or until the earlier handlers have left the line.
    async fn wait_as_handler(&mut self, patience: Patience) -> Woken {
        let Self { outbox, runtime, ticket, .. } = *self;
        let mut called = pin!(patience.reach(runtime, outbox, &outbox.called, ticket.due_at()));
        let was_behind = std::mem::take(&mut self.is_behind);
        poll_fn(|cx| match called.as_mut().poll(cx) {
            Poll::Ready(true) => Poll::Ready(Woken::Called),
            Poll::Ready(false) => Poll::Ready(Woken::Impatient),
            Poll::Pending if was_behind && !self.stays_behind(cx) => Poll::Ready(Woken::Promoted),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Returns whether an earlier sender of the group is in the line. If so, the task is woken when
    /// that changes.
    fn stays_behind(&mut self, cx: &Context<'_>) -> bool {
        self.register(cx);
        let is_behind = self.outbox.with(self.runtime.now(), By::Sender, |channel, _| {
            channel.park(self.ticket);
            channel.is_behind(self.ticket)
        });
        is_behind == Some(true)
    }

    fn register(&mut self, cx: &Context<'_>) {
        self.has_parked = true;
        self.outbox.parked.insert(Some(self.ticket.due_at()), cx.waker());
    }

    /// Leaves the line and uses the room that is held, once the sender is the first of its group
    /// and there is a carrier. Ready with `None` if no room is held any more.
    fn poll_claim(&mut self, cx: &Context<'_>, post: &mut Post) -> Poll<Option<Offer>> {
        let claimed = self.claim(post);
        if claimed.is_ready() {
            return claimed;
        }
        self.register(cx);
        self.claim(post)
    }

    fn claim(&mut self, post: &mut Post) -> Poll<Option<Offer>> {
        let now = self.runtime.now();
        let claimed = self.outbox.with(now, By::Sender, |channel, carrier| {
            match (channel.standing(self.ticket), &*carrier) {
                (Standing::Void, _) => return Poll::Ready(None),
                (Standing::First, Carrier::Local | Carrier::Connection(_)) => {}
                _ => {
                    channel.park(self.ticket);
                    return Poll::Pending;
                }
            }
            channel.leave(self.ticket);
            Poll::Ready(post.objection(carrier).or_else(|| {
                channel.accept(now.mono, post.take());
                Some(Offer::Accepted)
            }))
        });
        let claimed = claimed.unwrap_or(Poll::Ready(None));
        self.has_left = claimed.is_ready();
        claimed
    }

    /// Queues the message beyond the window, after those of earlier handlers, if it may be queued.
    /// The wait is paid once for a stall, and not again by each handler that it holds up. Returns
    /// whether the message is queued.
    fn queue_stalled(&mut self, post: &mut Post, has_waited: bool) -> bool {
        let now = self.runtime.now();
        let queued = self.outbox.with(now, By::Sender, |channel, _| {
            self.is_behind = channel.is_behind(self.ticket);
            let queues = !self.is_behind
                && (has_waited || channel.is_stalled(now.mono))
                && channel.standing(self.ticket) == Standing::Waiting
                && channel.may_queue(post.message());
            if queues {
                channel.queue_stalled(now.mono, post.take());
            }
            queues
        });
        queued == Some(true)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if !self.has_left {
            self.outbox.with(self.runtime.now(), By::Sender, |it, _| it.leave(self.ticket));
        }
        if self.has_parked {
            self.outbox.parked.remove(self.ticket.due_at());
        }
    }
}

impl Patience {
    /// Waits until a milestone of `outbox` is at `target`. Returns `false` if patience runs out
    /// first.
    pub(super) async fn reach(
        self,
        runtime: &dyn Runtime,
        outbox: &Outbox,
        milestone: &Milestone,
        target: u64,
    ) -> bool {
        let mut reach = milestone.reach(target);
        self.wait(runtime, outbox, |cx| Pin::new(&mut reach).poll(cx)).await.is_some()
    }

    /// Waits until `poll` is ready. Returns `None` if patience with the receiver of `outbox` runs
    /// out first.
    async fn wait<T>(
        self,
        runtime: &dyn Runtime,
        outbox: &Outbox,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Option<T> {
        let ends_at = || {
            let still_at = |max| outbox.read(Channel::moved_at).max(self.since) + max;
            self.still_max.map(still_at).into_iter().chain(self.deadline).min()
        };
        let mut timer = None;
        poll_fn(|cx| {
            if let Poll::Ready(output) = poll(cx) {
                return Poll::Ready(Some(output));
            }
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
