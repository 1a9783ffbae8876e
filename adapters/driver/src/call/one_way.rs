//! One-way messages as their sender has them: accepted at once, waited for, and flushed
//! (`docs/protocol.md` §5.6).

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::rpc::{Code, Loss, Request, RequestError, Shape, Status};
use chinwag_core::time::{Instant, Now};

use super::options::Timeout;
use super::sending::RemoteCall;
use super::source::Source;
use super::target::{OutboundRequest, Target};
use crate::base::limits::{CALL_ATTEMPTS_MAX, MAILBOX_STALL_MAX};
use crate::base::milestone::Milestone;
use crate::base::runtime::Alarm;
use crate::link::handle::Link;
use crate::link::state::mail::Posted;
use crate::serve::mailbox::{Mailbox, Place};
use crate::serve::one_way::MailboxTask;

/// A message that waits in a queue, under its number there. Dropping this withdraws it.
struct Awaited<'a> {
    target: &'a Target,
    /// `None` if the queue is the mailbox of this node.
    link: Option<Arc<Link>>,
    number: u64,
    /// Whether the message is not to be withdrawn any more.
    is_released: bool,
}

/// How long a sender waits.
#[derive(Clone, Copy)]
struct Patience {
    deadline: Option<Instant>,
    /// How long the messages may stand still, counted from `since` at the earliest.
    still_max: Option<Duration>,
    since: Instant,
}

impl Target {
    /// Queues a message without waiting.
    pub(crate) fn one_way(&self, mut request: OutboundRequest) -> Result<(), Status> {
        let now = self.shared.node.runtime.now();
        let deadline = self.patience(now.mono).deadline;
        let (entered, deadline) = self.enter(now.mono, &mut request, deadline, true)?;
        let post = || self.counted(&request, self.post(now, &request, deadline, false).map(drop));
        let Some(mut entered) = entered else { return post() };
        let result = entered.span().in_scope(post);
        entered.finish(result.as_ref().map(drop), self.shared.node.runtime.now().mono);
        result
    }

    /// Queues a message, and waits until it is within its receiver's window.
    pub(crate) async fn send_one_way(&self, mut request: OutboundRequest) -> Result<(), Status> {
        let now = self.shared.node.runtime.now();
        let (entered, deadline) = self.enter(now.mono, &mut request, None, true)?;
        let result = self.counted(&request, self.post_and_wait(now, &request, deadline).await);
        if let Some(mut entered) = entered {
            entered.finish(result.as_ref().map(drop), self.shared.node.runtime.now().mono);
        }
        self.shared.node.quick_calls.extend().await;
        result
    }

    /// Waits until all messages to the peer that were accepted before have begun or are lost.
    pub(crate) async fn flush(&self) -> Result<(), Status> {
        let node = &self.shared.node;
        node.losses.watch(&self.since);
        let patience = self.patience(node.runtime.now().mono);
        let mut has_settled = true;
        if node.is_at(self.peer) {
            let mailbox = &self.shared.mailboxes.local;
            has_settled = self.reach(&mailbox.settled, mailbox.end(), patience).await;
        }
        for (link, accepted) in self.shared.links.mail.pending(self.peer) {
            has_settled = has_settled && self.reach(&link.settled, accepted, patience).await;
        }
        node.quick_calls.extend().await;
        if !has_settled {
            let why = format!("one-way messages to node {} still wait for handlers", self.peer);
            return Err(Status::new(Code::DeadlineExceeded, why));
        }
        node.losses.report(self.peer, &self.since)
    }

    /// The node's default timeout counts from when the messages last moved, so that a slow
    /// receiver is waited for and a stuck one is not.
    fn patience(&self, now: Instant) -> Patience {
        let default = self.shared.call_timeout;
        let (deadline, still_max) = match self.options.timeout {
            Timeout::NodeDefault => (self.options.deadline, Some(default)),
            Timeout::After(_) | Timeout::Never => (self.deadline(now), None),
        };
        Patience { deadline, still_max, since: now }
    }

    fn counted(&self, request: &OutboundRequest, result: Result<(), Status>) -> Result<(), Status> {
        let meter = self.meter(request);
        meter.one_way();
        match &result {
            Ok(()) => meter.sent(request.len()),
            Err(status) => meter.failed(status.code),
        }
        result
    }

    /// `deadline` is that of the message, which only an interceptor sets.
    async fn post_and_wait(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Result<(), Status> {
        let (mut posted, link) = self.post(now, request, deadline, true)?;
        if let Posted::Waiting(number) = posted {
            let awaited = Awaited { target: self, link, number, is_released: false };
            posted = awaited.wait(self.patience(now.mono)).await?;
        }
        if !matches!(posted, Posted::NoMailbox) {
            return Ok(());
        }
        // A call has flow control at any peer. What the handler makes of it is not the sender's.
        let (now, deadline) = (self.shared.node.runtime.now(), self.deadline(now.mono));
        match RemoteCall::new(self, now, Source::Kept(request), deadline, None).await.1.result {
            Err(status) if status.code != Code::AppError || !status.may_have_run() => Err(status),
            _ => Ok(()),
        }
    }

    /// Hands a message to its queue: that of a link, or the mailbox of this node.
    fn post(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        is_awaited: bool,
    ) -> Result<(Posted, Option<Arc<Link>>), Status> {
        self.shared.node.losses.watch(&self.since);
        if self.shared.node.is_at(self.peer) {
            return Ok((self.post_locally(now, request, deadline, is_awaited)?, None));
        }
        for _ in 0..CALL_ATTEMPTS_MAX {
            let link = self.link(now)?;
            // Nobody waits for its handler, so the calls of that begin a chain of their own.
            let wire = Request { depth: 0, ..self.wire_request(now, request, deadline) };
            match self.shared.links.mail.post(self.peer, &link, now, wire, is_awaited) {
                Ok(posted) => return Ok((posted, Some(link))),
                Err(RequestError::GoingAway | RequestError::Closed) => link.retire(),
                Err(RequestError::Full) => return Err(self.queue_full(is_awaited)),
                Err(error) => return Err(self.refused(Some(&link), request, error)),
            }
        }
        Err(self.no_connection())
    }

    fn post_locally(
        &self,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
        is_awaited: bool,
    ) -> Result<Posted, Status> {
        let (node, mailbox) = (&self.shared.node, &self.shared.mailboxes.local);
        let mut letter = match self.arrive_locally(now, request, deadline, Shape::UNARY) {
            // No error, as over a connection: the message is dropped.
            Err(status) if status.code == Code::DeadlineExceeded => {
                node.losses.add(node.id, 1, Loss::Expired);
                return Ok(Posted::Accepted);
            }
            arrived => arrived?,
        };
        (letter.request.is_one_way, letter.request.depth) = (true, 0);
        let meter = letter.endpoint.about().meter.clone();
        let Place { offset, needs_task } = mailbox
            .push_local(now.mono, letter, is_awaited, &node.rpc)
            .ok_or_else(|| self.queue_full(is_awaited))?;
        meter.one_way();
        if needs_task {
            MailboxTask::spawn(&self.shared, mailbox);
        }
        let waits = is_awaited && !mailbox.settled.has_reached(Mailbox::window_of(offset));
        Ok(if waits { Posted::Waiting(offset) } else { Posted::Accepted })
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

    /// When the messages to the peer last moved.
    fn moved_at(&self) -> Instant {
        match self.shared.node.is_at(self.peer) {
            true => self.shared.mailboxes.local.moved_at(),
            false => self.shared.links.mail.moved_at(self.peer),
        }
    }

    /// Waits until `milestone` is at `target`. Returns `false` if patience runs out first.
    async fn reach(&self, milestone: &Milestone, target: u64, patience: Patience) -> bool {
        let runtime = &*self.shared.node.runtime;
        let ends_at = || {
            let still_at = patience.still_max.map(|max| self.moved_at().max(patience.since) + max);
            [patience.deadline, still_at].into_iter().flatten().min()
        };
        let (mut reach, mut alarm) = (milestone.reach(target), Alarm::new(runtime));
        let mut until = ends_at();
        poll_fn(|cx| {
            if Pin::new(&mut reach).poll(cx).is_ready() {
                return Poll::Ready(true);
            }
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

impl Awaited<'_> {
    /// Waits until the message has left its queue, or may stay there without its sender.
    async fn wait(mut self, mut patience: Patience) -> Result<Posted, Status> {
        let (target, node) = (self.target, &self.target.shared.node);
        // Two full mailboxes can wait for each other's handlers (docs/protocol.md §5.6.5).
        let is_nested = target.depth_now() > 0;
        if is_nested {
            // The wait is paid once for a stall, and not again by each handler that it holds up.
            if self.has_stalled() && self.detach() {
                self.is_released = true;
                return Ok(Posted::Accepted);
            }
            (patience.still_max, patience.since) = (Some(node.rpc.room_wait_max), Instant::ZERO);
        }
        let gave_up = loop {
            let (milestone, mark) = match &self.link {
                Some(link) => (&link.sent, self.number + 1),
                None => (&target.shared.mailboxes.local.settled, Mailbox::window_of(self.number)),
            };
            if target.reach(milestone, mark, patience).await {
                break None;
            }
            let now = node.runtime.now().mono;
            if !is_nested || patience.deadline.is_some_and(|deadline| deadline <= now) {
                let why = format!("node {} had no room for the message in time", target.peer);
                break Some(Status::unsent(Code::DeadlineExceeded, why));
            }
            if self.detach() {
                self.is_released = true;
                return Ok(Posted::Accepted);
            }
            if target.moved_at() + MAILBOX_STALL_MAX <= now {
                let why = format!(
                    "the one-way messages to node {} fill `request_budget` and have not moved for \
                     {MAILBOX_STALL_MAX:?}: its handlers may wait for this one",
                    target.peer
                );
                break Some(Status::unsent(Code::Overloaded, why));
            }
            patience.since = now;
        };
        self.is_released = true;
        if let Some(status) = gave_up.filter(|_| self.withdraw()) {
            return Err(status);
        }
        let unsent = |why| Status::unsent(Code::Unavailable, why);
        match &self.link {
            Some(link) => link.fate_of(self.number).map_err(unsent),
            None if node.life.is_closed() => Err(Status::new(Code::Cancelled, "this node ended")),
            None => Ok(Posted::Accepted),
        }
    }

    fn has_stalled(&self) -> bool {
        match &self.link {
            Some(link) => link.has_detached_one_way(),
            None => self.target.shared.mailboxes.local.has_detached(),
        }
    }

    fn detach(&self) -> bool {
        let mailbox = &self.target.shared.mailboxes.local;
        match &self.link {
            Some(link) => link.detach_one_way(self.number),
            None => mailbox.detach(self.number, &self.target.shared.node.rpc),
        }
    }

    fn withdraw(&self) -> bool {
        match &self.link {
            Some(link) => link.withdraw_one_way(self.number),
            None => self.target.shared.mailboxes.local.withdraw(self.number),
        }
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if !self.is_released {
            self.withdraw();
        }
    }
}
