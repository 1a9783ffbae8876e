//! [`Courier`]: the task of an outbox. It carries the channel from link to link until the peer's
//! run is gone, or reads it to the handlers of this node (`docs/protocol.md` §5.6.2).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_core::id::Epoch;
use chinwag_core::rpc::channel::{Carrier, Channel, Intake, Message, Receipt};
use chinwag_core::rpc::{Code, Loss, Status};
use chinwag_core::time::{Instant, Now};

use super::target::Target;
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::Alarm;
use crate::link::handle::Link;
use crate::link::mail::Watch;
use crate::link::outbox::{By, Outbox};
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::one_way::{Opener, Parcel, Pause};
use crate::serve::shared::SharedRef;

/// How long an idle outbox without a link stays.
const LINGER: Duration = Duration::from_secs(1);

/// The wait before the next dial while the node has as many connections as it may, or leaves and
/// backs off.
const DIAL_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Courier {
    /// The peer. Its options are not used.
    target: Target,
    outbox: Arc<Outbox>,
    alarm: Alarm,
    /// The link that the channel is attached to, and the one that it waits for.
    present: Option<Watch>,
    next: Option<Watch>,
    /// Since when the outbox has been idle and without a link.
    idle_since: Option<Instant>,
}

/// What a channel has to wait for.
#[derive(PartialEq, Eq)]
enum Want {
    /// News of its present link, or a message.
    News,
    /// Another link.
    Link,
    /// Nothing: it is idle, and has no link.
    Nothing,
}

impl Courier {
    pub(super) fn spawn(shared: &SharedRef, outbox: &Arc<Outbox>) {
        let (node, peer) = (&shared.node, outbox.address.peer);
        let mut courier = Self {
            target: Target::new(shared.clone(), peer, 0),
            outbox: outbox.clone(),
            alarm: Alarm::new(&*node.runtime),
            present: None,
            next: None,
            idle_since: None,
        };
        if node.is_at(peer) {
            OwnedTask::spawn(node, Box::pin(courier.read_locally()));
        } else {
            OwnedTask::spawn(node, Box::pin(poll_fn(move |cx| courier.poll(cx))));
        }
    }

    fn now(&self) -> Now {
        self.target.shared.node.runtime.now()
    }

    /// Ready once the outbox is closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.outbox.bell.begin(cx.waker());
            let now = self.now();
            let link = self.outbox.link();
            if let Some(link) = &link {
                Watch::renew(&mut self.present, link, cx.waker());
            }
            // Before the receipts are taken: a link that has ended has brought its last one.
            let is_link_open = link.is_some_and(|link| !link.has_ended());
            let Some(want) = self.tend(now, is_link_open) else { return Poll::Ready(()) };
            let until = match want {
                Want::News => None,
                Want::Link => self.find_link(cx, now),
                Want::Nothing => self.linger(now.mono),
            };
            self.next.take_if(|_| want != Want::Link);
            self.idle_since.take_if(|_| want != Want::Nothing);
            let timeout = self.outbox.read(|channel| channel.poll_timeout());
            if self.alarm.poll(cx, until.into_iter().chain(timeout).min()).is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Takes receipts, handles timers, and sends. Returns `None` if the outbox is closed.
    fn tend(&self, now: Now, is_link_open: bool) -> Option<Want> {
        self.outbox.with(now, By::Task, |channel, carrier| {
            channel.handle_timeout(now.mono);
            match carrier {
                Carrier::Connection(_) => Want::News,
                _ if channel.is_idle() => Want::Nothing,
                _ if is_link_open && !channel.wants_carrier() => Want::News,
                _ => Want::Link,
            }
        })
    }

    /// Moves the channel to the link that leads to its run, or gives it up if there will be none.
    /// Returns when to try again at the latest.
    fn find_link(&mut self, cx: &Context<'_>, now: Now) -> Option<Instant> {
        let why = match self.target.find_run(now) {
            Ok((link, run)) if run == self.outbox.address.run => {
                Watch::renew(&mut self.next, &link, cx.waker());
                // A link that was retired before it was watched wakes nobody any more.
                let is_due = self.outbox.move_to(now, &link) || !link.is_usable();
                return is_due.then_some(now.mono);
            }
            Err(status) if status.code == Code::Overloaded => {
                return Some(now.mono + DIAL_PAUSE);
            }
            Err(_) if self.target.shared.node.life.is_closed() => Loss::ShutDown,
            // This node leaves, and could not connect.
            Err(_) if self.target.shared.board.members().get(self.target.peer).is_some() => {
                Loss::Closed
            }
            Ok(_) | Err(_) => Loss::Gone,
        };
        let redials = why == Loss::Closed && self.may_redial(now.mono);
        let outboxes = &self.target.shared.links.mail;
        let is_closed = outboxes.close(now.mono, &self.outbox, why, |channel, is_link_open| {
            channel.dismiss_line();
            // A receiver that leaves still takes and confirms the accepted messages.
            is_link_open && channel.awaits_receipt() || redials && !channel.is_idle()
        });
        is_closed.then_some(now.mono).or(redials.then(|| now.mono + DIAL_PAUSE))
    }

    /// Whether a node that leaves tries another dial. It no longer learns who is gone, so only a
    /// refusal or the end of its time stops it (`docs/protocol.md` §5.9.5).
    fn may_redial(&self, now: Instant) -> bool {
        let node = &self.target.shared.node;
        let until = self.outbox.read(Channel::moved_at) + node.rpc.drain_timeout;
        now < until && !node.life.has_left() && !self.next.as_ref().is_some_and(Watch::was_refused)
    }

    /// Closes the outbox once it has been idle for long enough. Returns when to look again.
    fn linger(&mut self, now: Instant) -> Option<Instant> {
        let until = *self.idle_since.get_or_insert(now) + LINGER;
        if until <= now {
            let outboxes = &self.target.shared.links.mail;
            outboxes.close(now, &self.outbox, Loss::Closed, |channel, _| !channel.is_idle());
        }
        Some(until)
    }

    /// Begins the handlers of the node's messages to itself, for as long as the node runs.
    async fn read_locally(mut self) {
        let shared = self.target.shared.clone();
        let outbox = self.outbox.clone();
        let mut opener = Opener::local(&shared);
        let mut intake = Intake::default();
        loop {
            let (number, message) = match self.take_next(intake.receipt()) {
                Some(next) => next,
                None => {
                    opener.rest();
                    poll_fn(|cx| self.poll_next(cx, intake.receipt())).await
                }
            };
            opener.pace().await;
            let (name, parcel) = (message.name, self.parcel(message));
            let report = |pause| {
                if pause == Pause::Moving {
                    let (now, receipt) = (shared.node.runtime.now(), intake.receipt().moving());
                    outbox.with(now, By::Task, |it, _| it.handle_receipt(now.mono, receipt));
                }
            };
            let refusal = opener.open(name, parcel, report).await;
            intake.settle(number, refusal);
        }
    }

    fn take_next(&self, receipt: Receipt) -> Option<(u64, Message)> {
        let now = self.now();
        self.outbox.with(now, By::Task, |channel, _| {
            channel.handle_receipt(now.mono, receipt);
            channel.handle_timeout(now.mono);
            channel.read()
        })?
    }

    fn poll_next(&mut self, cx: &mut Context<'_>, receipt: Receipt) -> Poll<(u64, Message)> {
        loop {
            self.outbox.bell.begin(cx.waker());
            if let Some(next) = self.take_next(receipt) {
                return Poll::Ready(next);
            }
            let timeout = self.outbox.read(|channel| channel.poll_timeout());
            std::task::ready!(self.alarm.poll(cx, timeout));
        }
    }

    fn parcel(&self, Message { headers, body, attachments, deadline, .. }: Message) -> Parcel {
        let node = &self.target.shared.node;
        let caller =
            Caller { id: node.id, epoch: node.epoch(), addr: node.addr(), is_guest: false };
        let request = InboundRequest {
            deadline,
            headers,
            attachments: attachments.into(),
            stamp: node.clock.tick(self.now().wall),
            is_one_way: true,
            depth: 0,
            trace: None,
        };
        Parcel { caller, request, body }
    }
}

/// A task that is dropped early ends with its node.
impl Drop for Courier {
    fn drop(&mut self) {
        let outboxes = &self.target.shared.links.mail;
        outboxes.close(self.now().mono, &self.outbox, Loss::ShutDown, |_, _| false);
    }
}

impl Target {
    /// Returns the link to the peer, which may still be dialled, and the run that it leads to.
    pub(super) fn find_run(&self, now: Now) -> Result<(Arc<Link>, Epoch), Status> {
        let link = self.link(now)?;
        let run = match link.peer().filter(|_| link.is_usable()) {
            Some(hello) => hello.epoch,
            None => {
                let members = self.shared.board.members();
                let others = members.members().len();
                members.get(self.peer).ok_or_else(|| self.not_a_member(others))?.epoch
            }
        };
        Ok((link, run))
    }
}
