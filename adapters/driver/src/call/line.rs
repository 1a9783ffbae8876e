//! How a one-way message gets into its outbox: at once, or after its sender has stood in line
//! (`docs/protocol.md` §5.6.1, §5.6.5).

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::rpc::channel::{Carrier, Channel, Message, Standing, Ticket};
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

    /// Queues the message. Returns `None` if the outbox is closed; or if it has no carrier and the
    /// sender has not just made sure that the peer `is_there`.
    #[inline]
    pub(super) fn queue(&mut self, now: Now, outbox: &Outbox, is_there: bool) -> Option<Offer> {
        outbox.with(now, By::Sender, |channel, carrier| {
            if matches!(carrier, Carrier::None) && !is_there {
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

    /// Hands the message over if there is room and no sender waits. Returns `None` otherwise.
    #[inline]
    pub(super) fn pass(&mut self, now: Now, outbox: &Outbox) -> Option<()> {
        outbox.with(now, By::Sender, |channel, carrier| {
            let passes =
                self.objection(carrier).is_none() && channel.has_room(self.message(), carrier);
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
        let join =
            |channel: &mut Channel, _: &mut Carrier<'_>| channel.join(now.mono, post.message());
        let Some(ticket) = outbox.with(now, By::Sender, join) else { return Ok(None) };
        let Some(ticket) = ticket else { return Ok(Some(Offer::Full)) };
        let mut place = Place { outbox, runtime, ticket, has_left: false };
        if must_yield {
            yield_now().await;
        }
        if !outbox.called.has_reached(ticket.due_at()) {
            // The task has to watch the time for which room is held for earlier senders.
            outbox.bell.ring();
            if self.depth_now() > 0 {
                if self.wait_in_handler(&place, post, patience).await? {
                    return Ok(Some(Offer::Accepted));
                }
            } else if !place.wait(patience).await {
                return Err(self.no_room());
            }
        }
        // Senders that were woken together keep their order, unless the earlier one is not polled.
        if outbox.read(|channel| channel.standing(ticket)) == Standing::Behind {
            yield_now().await;
        }
        Ok(place.claim(post))
    }

    /// Two full mailboxes can wait for each other's handlers, so a handler queues its message once
    /// the receiver stands still. Returns whether it did, and `false` if it was called.
    async fn wait_in_handler(
        &self,
        place: &Place<'_>,
        post: &mut Post,
        patience: Patience,
    ) -> Result<bool, Status> {
        let (node, outbox) = (&self.shared.node, place.outbox);
        // The wait is paid once for a stall, and not again by each handler that it holds up.
        if outbox.read(Channel::is_stalled) && place.queue_stalled(post) {
            return Ok(true);
        }
        let still_max = Some(node.rpc.room_wait_max);
        let mut patience = Patience { still_max, since: Instant::ZERO, ..patience };
        while !place.wait(patience).await {
            let now = node.runtime.now().mono;
            if patience.deadline.is_some_and(|deadline| deadline <= now) {
                return Err(self.no_room());
            }
            if place.queue_stalled(post) {
                return Ok(true);
            }
            if outbox.read(Channel::moved_at) + MAILBOX_STALL_MAX <= now {
                let why = format!(
                    "the one-way messages to node {} fill `request_budget` and have not moved for \
                     {MAILBOX_STALL_MAX:?}: its handlers may wait for this one",
                    self.peer
                );
                return Err(Status::unsent(Code::Overloaded, why));
            }
            patience.since = now;
        }
        Ok(false)
    }

    fn no_room(&self) -> Status {
        let (peer, trouble) = (self.peer, self.trouble());
        let why = format!("node {peer} had no room for the message in time{trouble}");
        Status::unsent(Code::DeadlineExceeded, why)
    }
}

impl Place<'_> {
    /// Waits until the sender is called, or its ticket is void. Returns `false` if patience runs
    /// out first.
    async fn wait(&self, patience: Patience) -> bool {
        patience.reach(self.runtime, self.outbox, &self.outbox.called, self.ticket.due_at()).await
    }

    /// Leaves the line, and uses the room that is held, if it still is.
    fn claim(&mut self, post: &mut Post) -> Option<Offer> {
        let now = self.runtime.now();
        self.has_left = true;
        self.outbox.with(now, By::Sender, |channel, carrier| {
            let is_held = channel.standing(self.ticket) != Standing::Void;
            channel.leave(self.ticket);
            if !is_held || matches!(carrier, Carrier::None) {
                return None;
            }
            post.objection(carrier).or_else(|| {
                channel.accept(now.mono, post.take());
                Some(Offer::Accepted)
            })
        })?
    }

    /// Queues the message beyond the window, if the queue has room. Returns whether it did.
    fn queue_stalled(&self, post: &mut Post) -> bool {
        let now = self.runtime.now();
        let queued = self.outbox.with(now, By::Sender, |channel, _| {
            let is_waiting = channel.standing(self.ticket) == Standing::Waiting;
            let queues = is_waiting && channel.may_queue(post.message());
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
        let ends_at = || {
            let still_at = |max| outbox.read(Channel::moved_at).max(self.since) + max;
            self.still_max.map(still_at).into_iter().chain(self.deadline).min()
        };
        let mut reach = milestone.reach(target);
        let mut alarm = None;
        let mut until = ends_at();
        poll_fn(|cx| {
            if Pin::new(&mut reach).poll(cx).is_ready() {
                return Poll::Ready(true);
            }
            let alarm = alarm.get_or_insert_with(|| Alarm::new(runtime));
            while alarm.poll(cx, until).is_ready() {
                let before = std::mem::replace(&mut until, ends_at());
                if until <= before {
                    return Poll::Ready(false);
                }
            }
            Poll::Pending
        })
        .await
    }
}
