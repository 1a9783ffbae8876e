//! [`ChannelTask`]: the background task of a shared channel, the queue of one-way messages to one
//! mailbox of a peer. The task moves the shared channel from connection to connection until the
//! peer's run (one process lifetime) has ended. If the peer is this node, the task starts the
//! handlers itself (`docs/protocol.md` §5.6.2).
//!
//! A *receipt* is the peer's acknowledgement of messages.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::__driver::rpc::channel::{
    Carrier, Channel, DIAL_PAUSE, Intake, Message, Receipt,
};
use chinwag_core::id::Epoch;
use chinwag_core::rpc::{Code, Loss, Priority, Status};
use chinwag_core::time::{Instant, Now};

use crate::base::runtime::Alarm;
use crate::call::target::Target;
use crate::life::owned_task::OwnedTask;
use crate::link::handle::Link;
use crate::link::one_way::channels::Watch;
use crate::link::one_way::shared_channel::{By, SharedChannel};
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::one_way::starter::{HandlerStarter, Pause, ReceivedRequest};
use crate::shared::SharedRef;

/// The time for which a shared channel stays open while it is idle and has no usable connection.
const LINGER: Duration = Duration::from_secs(1);

pub(super) struct ChannelTask {
    /// The peer that the messages go to. The call options in it are not used.
    target: Target,
    shared_channel: Arc<SharedChannel>,
    alarm: Alarm,
    /// The registration that wakes this task on events of the shared channel's current connection.
    present: Option<Watch>,
    /// The registration that wakes this task on events of the connection that the shared channel
    /// waits to move to.
    next: Option<Watch>,
    /// The time since which the shared channel has been idle and without a usable connection.
    idle_since: Option<Instant>,
}

/// The event that the task of a shared channel must wait for next.
#[derive(PartialEq, Eq)]
enum Want {
    /// The shared channel needs no new connection. Its task waits for an event on the current one,
    /// such as an acknowledgement, or for another message to send.
    Event,
    /// A new connection, because the shared channel has work and its current connection cannot do
    /// it.
    Link,
    /// No event: the shared channel is idle and has no usable connection, so it closes after
    /// `LINGER`.
    Nothing,
}

impl ChannelTask {
    pub(super) fn spawn(shared: &SharedRef, shared_channel: &Arc<SharedChannel>) {
        let node = &shared.node;
        let peer = shared_channel.address.peer;
        let mut task = Self {
            target: Target::new(shared.clone(), peer, 0),
            shared_channel: shared_channel.clone(),
            alarm: Alarm::new(&*node.runtime),
            present: None,
            next: None,
            idle_since: None,
        };
        if node.is_at(peer) {
            OwnedTask::spawn(node, Box::pin(task.read_locally()));
        } else {
            OwnedTask::spawn(node, Box::pin(poll_fn(move |cx| task.poll(cx))));
        }
    }

    fn now(&self) -> Now {
        self.target.shared.node.runtime.now()
    }

    /// Drives the shared channel of a remote peer: processes acknowledgements and timers, and finds
    /// a new connection when one is needed. Returns `Ready` once the shared channel is closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            self.shared_channel.task_waker.begin(cx.waker());
            let now = self.now();
            let link = self.shared_channel.link();
            if let Some(link) = &link {
                Watch::renew(&mut self.present, link, cx.waker());
            }

            // Check this before `tend` reads the receipts: if the connection has ended by now,
            // `tend` sees its last receipt.
            let is_link_open = link.is_some_and(|link| !link.has_ended());
            let Some(want) = self.tend(now, is_link_open) else { return Poll::Ready(()) };

            let retry_at = match want {
                Want::Event => None,
                Want::Link => self.find_link(cx, now),
                Want::Nothing => self.linger(now.mono),
            };
            if want != Want::Link {
                self.next = None;
            }
            if want != Want::Nothing {
                self.idle_since = None;
            }

            // If the earlier of these times has come already, the loop runs again at once.
            let timeout = self.shared_channel.read(|channel| channel.poll_timeout());
            let wake_at = retry_at.into_iter().chain(timeout).min();
            if self.alarm.poll(cx, wake_at).is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Processes the peer's receipts and expired timers, and sends queued messages. Returns the
    /// event to wait for next, or `None` if the shared channel is closed.
    fn tend(&self, now: Now, is_link_open: bool) -> Option<Want> {
        let is_connected = self.target.shared.links.is_connected(self.target.peer);
        self.shared_channel.with(now, By::Task, |channel, carrier| {
            channel.handle_timeout(now.mono);
            match carrier {
                Carrier::Connection(_) => Want::Event,
                _ if channel.is_idle() => Want::Nothing,
                _ if channel.needs_connection(carrier, is_link_open, is_connected) => Want::Link,
                _ => Want::Event,
            }
        })
    }

    /// Moves the shared channel to a connection to the peer run that it is addressed to, dialling
    /// if necessary. If that run cannot be reached any more, closes the shared channel and reports
    /// its messages as lost, unless an acknowledgement or another dial may still save them. Returns
    /// the time at which to poll again, or `None` to wait for a wake-up.
    fn find_link(&mut self, cx: &Context<'_>, now: Now) -> Option<Instant> {
        let why = match self.target.find_run(now) {
            Ok((link, run)) if run == self.shared_channel.address.run => {
                Watch::renew(&mut self.next, &link, cx.waker());
                // A connection that was retired before the waker was registered will not wake this
                // task, so poll again at once.
                let is_due = self.shared_channel.move_to(now, &link) || !link.is_usable();
                return is_due.then_some(now.mono);
            }
            // This node is at its limit of connections, so the dial has to wait.
            Err(status) if status.code == Code::Overloaded => {
                return Some(now.mono + DIAL_PAUSE);
            }
            Err(_) if self.target.shared.node.life.is_closed() => Loss::ShutDown,
            // This node is leaving, and could not connect to the peer.
            Err(_) if self.target.shared.view.members().get(self.target.peer).is_some() => {
                Loss::Closed
            }
            // The peer has restarted, or is no member any more.
            Ok(_) | Err(_) => Loss::Gone,
        };

        let redials = why == Loss::Closed && self.may_redial(now.mono);
        let channels = &self.target.shared.links.channels;
        let is_needed = |channel: &mut Channel, is_link_open: bool| {
            // No connection is in prospect, so the waiting senders lose their places.
            channel.dismiss_line();
            // Keep the shared channel open for receipts: a leaving receiver still handles and
            // confirms the accepted messages.
            let awaits_receipt = is_link_open && channel.awaits_receipt();
            awaits_receipt || (redials && !channel.is_idle())
        };
        let is_closed = channels.close(now.mono, &self.shared_channel, why, is_needed);

        if is_closed {
            // The next poll finds the shared channel closed, and ends this task.
            Some(now.mono)
        } else if redials {
            Some(now.mono + DIAL_PAUSE)
        } else {
            None
        }
    }

    /// Returns whether a leaving node with a stale view should dial the peer again.
    fn may_redial(&self, now: Instant) -> bool {
        let was_refused = self.next.as_ref().is_some_and(Watch::was_refused);
        !self.target.shared.node.life.leave.has_reached(Phase::Left)
            && self.shared_channel.read(|channel| channel.redials_in_leave(now, was_refused))
    }

    /// Closes the shared channel if it has been idle for `LINGER`. Returns the time at which that
    /// period ends.
    fn linger(&mut self, now: Instant) -> Option<Instant> {
        let until = *self.idle_since.get_or_insert(now) + LINGER;
        if until <= now {
            let channels = &self.target.shared.links.channels;
            channels
                .close(now, &self.shared_channel, Loss::Closed, |channel, _| !channel.is_idle());
        }
        Some(until)
    }

    /// Takes the one-way messages that this node sends to itself from the shared channel, and
    /// starts their handlers in order. Runs until the node ends.
    async fn read_locally(mut self) {
        let shared = self.target.shared.clone();
        let shared_channel = self.shared_channel.clone();
        let mut starter = HandlerStarter::local(&shared);
        let mut intake = Intake::default();

        // No connection carries receipts here, so each look at the channel passes it the receipt
        // for the messages before.
        loop {
            let (number, message) = match self.take_next(intake.receipt()) {
                Some(next) => next,
                None => {
                    starter.rest();
                    poll_fn(|cx| self.poll_next(cx, intake.receipt())).await
                }
            };
            starter.pace().await;

            let name = message.name;
            let received = self.to_received(message);
            // A send times out if its receiver makes no progress. So report progress while the
            // message waits behind other senders whose handlers do end (§5.6.3).
            let report = |pause| {
                if pause == Pause::Moving {
                    let now = shared.node.runtime.now();
                    let receipt = intake.receipt().moving();
                    shared_channel.with(now, By::Task, |channel, _| {
                        channel.handle_receipt(now.mono, receipt);
                    });
                }
            };
            let refusal = starter.start(name, received, report).await;
            intake.settle(number, refusal);
        }
    }

    /// Applies `receipt` to the local channel, and takes its next message with that message's
    /// number.
    fn take_next(&self, receipt: Receipt) -> Option<(u64, Message)> {
        let now = self.now();
        self.shared_channel.with(now, By::Task, |channel, _| {
            channel.handle_receipt(now.mono, receipt);
            channel.handle_timeout(now.mono);
            channel.read()
        })?
    }

    fn poll_next(&mut self, cx: &mut Context<'_>, receipt: Receipt) -> Poll<(u64, Message)> {
        loop {
            self.shared_channel.task_waker.begin(cx.waker());
            if let Some(next) = self.take_next(receipt) {
                return Poll::Ready(next);
            }
            let timeout = self.shared_channel.read(|channel| channel.poll_timeout());
            std::task::ready!(self.alarm.poll(cx, timeout));
        }
    }

    fn to_received(&self, Message { headers, body, attachments, .. }: Message) -> ReceivedRequest {
        let node = &self.target.shared.node;
        let caller = Caller {
            id: node.id,
            epoch: node.epoch(),
            addr: node.addr(),
            is_guest: false,
            proof: node.proof(),
        };
        let request = InboundRequest {
            deadline: None,
            headers,
            attachments: attachments.into(),
            stamp: node.clock.tick(self.now().wall),
            is_one_way: true,
            depth: 0,
            priority: Priority::Normal,
            trace: None,
        };
        ReceivedRequest { caller, request, body, charge: None }
    }
}

/// Closes the shared channel and reports any remaining messages as lost to shutdown. The task is
/// dropped with an open shared channel only when its node ends.
impl Drop for ChannelTask {
    fn drop(&mut self) {
        let channels = &self.target.shared.links.channels;
        channels.close(self.now().mono, &self.shared_channel, Loss::ShutDown, |_, _| false);
    }
}

impl Target {
    /// Returns the connection to the peer, which may still be dialling, and the epoch (start time)
    /// of the peer process that it leads to. The epoch comes from the peer's hello if the
    /// connection is usable, and otherwise from the member list.
    pub(super) fn find_run(&self, now: Now) -> Result<(Arc<Link>, Epoch), Status> {
        let link = self.link(now)?;
        let run = match link.peer() {
            Some(hello) if link.is_usable() => hello.epoch,
            _ => {
                let members = self.shared.view.members();
                let others = members.members().len();
                members.get(self.peer).ok_or_else(|| self.not_a_member(others))?.epoch
            }
        };
        Ok((link, run))
    }
}
