//! [`Channel`]: the sending end of a channel (`docs/protocol.md` §5.6.1, §5.6.2).

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::kept::{Entry, Kept};
use super::line::{Group, Line, Standing, Ticket};
use super::message::{Load, Message};
use crate::rpc::connection::Connection;
use crate::rpc::send::mailbox::Loss;
use crate::rpc::types::config::Config;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::status::Code;
use crate::rpc::wire::content::content_len;
use crate::rpc::wire::limits::Limits;
use crate::rpc::wire::methods::are_names_valid;
use crate::rpc::wire::numbered::{Label, MailboxId, Receipt, Record};
use crate::time::{Instant, Now};

/// The wait before messages are repeated that the receiver had no memory for. It doubles while none
/// is settled, and stays well below the default timeout of a sender.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long an empty channel keeps the memory of a burst.
const REST_AFTER: Duration = Duration::from_secs(1);

/// The way by which a channel reaches its receiver at the moment.
#[derive(Debug)]
pub enum Carrier<'a> {
    /// There is no connection that takes messages.
    None,
    /// The receiver is this node, and [reads](Channel::read) the channel itself.
    Local,
    /// The connection to which the channel is [attached](Channel::attach).
    Connection(&'a mut Connection),
    /// That connection, while it only [finishes](Connection::finishes_channels) accepted messages.
    Finishing(&'a mut Connection),
}

/// Accepted messages that may not have begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lost {
    /// The number of messages.
    pub count: u64,
    /// The reason for the last of them.
    pub why: Loss,
    /// The code with which the receiver has refused the last of them, if it has given one.
    pub code: Option<Code>,
}

impl Lost {
    /// Returns a loss for which the receiver has given no code.
    pub const fn new(count: u64, why: Loss) -> Self {
        Self { count, why, code: None }
    }
}

/// One node's messages to one mailbox of one run of a peer.
///
/// A sender that waits asks [`has_room`](Self::has_room), or else [`join`](Self::join)s the line
/// until it is called, and then calls [`accept`](Self::accept). One that does not wait calls
/// [`queue`](Self::queue). The driver [attaches](Self::attach) a connection, and lets the channel
/// [`hear`](Self::hear) it when [`Connection::poll_channels`] has news. After every change it calls
/// [`pump`](Self::pump), and takes the losses and the finished messages.
#[derive(Debug)]
pub struct Channel {
    mailbox: MailboxId,
    queue_len_max: u64,
    waiting_len_max: u64,
    kept: Kept,
    line: Line,
    /// The record of the last connection, and the latest receipt from it.
    record: Option<Record>,
    heard: Receipt,
    /// When the messages are repeated after a drop, and the wait after the next drop.
    resend_at: Option<Instant>,
    backoff: Duration,
    /// The number after that of the last message that a stalled handler has queued.
    stalled_end: u64,
    stalled_until: Instant,
    stall_len: Duration,
    moved_at: Instant,
    /// Whether the last carrier was [finishing](Carrier::Finishing).
    is_finishing: bool,
    losses: VecDeque<Lost>,
}

impl Channel {
    /// Returns an empty channel. `first_number` must be above every number that this node has used
    /// for the same mailbox and run: the receiver would take those for copies.
    pub fn new(config: &Config, mailbox: MailboxId, first_number: u64) -> Self {
        Self {
            mailbox,
            queue_len_max: config.request_budget.into(),
            waiting_len_max: config.waiting_len_max as u64,
            kept: Kept::starting_at(first_number),
            line: Line::default(),
            record: None,
            heard: Receipt::default(),
            resend_at: None,
            backoff: BACKOFF_MIN,
            stalled_end: 0,
            stalled_until: Instant::ZERO,
            stall_len: config.room_wait_max,
            moved_at: Instant::ZERO,
            is_finishing: false,
            losses: VecDeque::new(),
        }
    }

    // ---- senders ----

    /// Returns whether `message` can be accepted and sent at once. It passes no sender that waits
    /// for room, and none of its group.
    pub fn has_room(&self, group: Group, message: &Message, carrier: &mut Carrier<'_>) -> bool {
        let Some(held) = self.line.held_if_passable(group) else { return false };
        let load = message.load();
        self.resend_at.is_none()
            && (self.kept.load_before(self.kept.mark()) + held).has_room_for(load)
            && carrier.ask_room(self.mailbox, held + load)
    }

    /// Puts the sender of `message` at the end of the line; `None` beyond `waiting_len_max`.
    pub fn join(&mut self, now: Instant, group: Group, message: &Message) -> Option<Ticket> {
        let load = message.load();
        self.may_wait(load).then(|| {
            self.wake(now);
            self.line.join(group, load, self.kept.mark())
        })
    }

    /// Returns whether room is held for the sender.
    pub fn standing(&self, ticket: Ticket) -> Standing {
        self.line.standing(ticket)
    }

    /// Returns whether an earlier sender of the same group is in the line.
    pub fn is_behind(&self, ticket: Ticket) -> bool {
        self.line.is_behind(ticket)
    }

    /// Has the ticket [promoted](Self::take_promoted) when it is no longer
    /// [behind](Self::is_behind), when a carrier is back, or when it is void.
    pub fn park(&mut self, ticket: Ticket) {
        self.line.park(ticket);
    }

    /// Takes a sender out of the line, and frees the room that is held for it.
    pub fn leave(&mut self, ticket: Ticket) {
        self.line.leave(ticket);
    }

    /// Accepts a message for which there is room, or whose sender was called and has left the line.
    pub fn accept(&mut self, now: Instant, message: Message) {
        self.wake(now);
        self.kept.push(message, Entry::Awaited);
    }

    /// Returns whether `message` may be queued: within `request_budget` and `waiting_len_max`.
    pub fn may_queue(&self, message: &Message) -> bool {
        let load = message.load();
        self.kept.unsent_len() + load.held_len() <= self.queue_len_max && self.may_wait(load)
    }

    /// Accepts a message that [may be queued](Self::may_queue), also beyond the window.
    pub fn queue(&mut self, now: Instant, message: Message) {
        self.wake(now);
        self.kept.push(message, Entry::Queued);
    }

    /// [Queues](Self::queue) the message of a handler that waits no longer. The channel
    /// [is stalled](Self::is_stalled) until that message is settled, and for `room_wait_max`.
    pub fn queue_stalled(&mut self, now: Instant, message: Message) {
        self.queue(now, message);
        self.stalled_end = self.kept.end();
        self.stalled_until = now + self.stall_len;
    }

    /// A message that waits alone is never shed, whatever its size.
    fn may_wait(&self, load: Load) -> bool {
        let waiting = self.kept.unsent_len() + self.line.len();
        waiting == 0 || waiting + load.held_len() <= self.waiting_len_max
    }

    fn wake(&mut self, now: Instant) {
        if self.is_idle() {
            self.moved_at = now;
        }
    }

    // ---- the receiver ----

    /// Returns whether [attaching](Self::attach) `connection` would lose no message. Otherwise wait
    /// until the old connection has ended: it may still bring receipts.
    pub fn can_move_to(&self, connection: &Connection) -> bool {
        self.kept.sent() == 0 || self.continues_on(connection)
    }

    fn continues_on(&self, connection: &Connection) -> bool {
        let record = connection.reports.heard_of.record;
        matches!(record, Some(Record::Named(_))) && record == self.record
    }

    /// Sends over `connection` from now on, beginning with the oldest message. It must
    /// [take channels](Connection::takes_channels). If its receiver cannot recognise copies, the
    /// messages that were sent before are lost.
    pub fn attach(&mut self, now: Instant, connection: &mut Connection) {
        if !self.continues_on(connection) {
            let is_named = matches!(self.record, Some(Record::Named(_)));
            self.lose(self.kept.sent(), if is_named { Loss::Forgotten } else { Loss::Closed });
            self.record = connection.reports.heard_of.record;
            self.heard = Receipt::default();
        }
        self.kept.rewind();
        self.resend_at = None;
        connection.reports.heard_of.watch(self.mailbox);
        self.hear(now, connection);
    }

    /// Lets `connection` go away without this channel's messages. Call it before another connection
    /// is attached, and before the channel is dropped.
    pub fn detach(&mut self, connection: &mut Connection) {
        connection.set_backlog(self.mailbox, false);
    }

    /// Takes the receipt that the attached connection has for this channel, also after its end.
    pub fn hear(&mut self, now: Instant, connection: &mut Connection) {
        let receipt = connection.reports.heard_of.take(self.mailbox);
        let is_confirmed = connection.has_reports();
        self.settle(now, receipt, if is_confirmed { Loss::Dropped } else { Loss::Unconfirmed });
    }

    /// Takes out the next message for a receiver on this node, with its number.
    pub fn read(&mut self) -> Option<(u64, Message)> {
        let (number, _, item) = self.kept.next()?;
        let message = item.message.take()?;
        self.kept.advance();
        Some((number, message))
    }

    /// Takes in a receipt of a receiver on this node.
    pub fn handle_receipt(&mut self, now: Instant, receipt: Receipt) {
        self.settle(now, receipt, Loss::Dropped);
    }

    fn settle(&mut self, now: Instant, receipt: Receipt, why: Loss) {
        let more = receipt.settled.saturating_sub(self.kept.first()).min(self.kept.sent() as u64);
        if more > 0 && receipt.refused_end > self.kept.first() {
            let count = receipt.refused_count.saturating_sub(self.heard.refused_count);
            self.report(Lost { count: count.clamp(1, more), why, code: receipt.code });
        }
        self.kept.remove(usize::try_from(more).expect("it is at most a count of messages"));
        if receipt.settled > self.heard.settled {
            self.heard = receipt;
            self.backoff = BACKOFF_MIN;
            self.moved_at = now;
        } else if receipt.is_moving {
            self.moved_at = now;
        }
        if receipt.is_dropped && self.resend_at.is_none() {
            self.resend_at = Some(now + self.backoff);
            self.backoff = (2 * self.backoff).min(BACKOFF_MAX);
        }
    }

    /// Sends the messages that have room, and calls the senders that have.
    pub fn pump(&mut self, now: Now, carrier: &mut Carrier<'_>) {
        self.expire(now.mono);
        self.is_finishing = matches!(carrier, Carrier::Finishing(_));
        self.line.set_suspended(now.mono, self.is_finishing || matches!(carrier, Carrier::None));
        let mut has_room = self.resend_at.is_none();
        if let Carrier::Connection(connection) | Carrier::Finishing(connection) = carrier {
            has_room = has_room && self.transmit(now, connection);
            connection.set_backlog(self.mailbox, self.kept.len() > 0);
        }
        if has_room && self.line.has_uncalled() {
            let Self { line, kept, mailbox, .. } = self;
            line.call(now.mono, |held, load, mark| {
                (kept.load_before(mark) + held).has_room_for(load)
                    && carrier.ask_room(*mailbox, held + load)
            });
        }
    }

    /// Returns `false` if the connection has refused a message.
    fn transmit(&mut self, now: Now, connection: &mut Connection) -> bool {
        loop {
            let first = self.kept.first();
            let Some((number, was_sent, item)) = self.kept.next() else { return true };
            let Some(message) = &item.message else { return true };
            let label = Label { mailbox: self.mailbox, number, is_oldest: number == first };
            let is_promised = item.entry == Entry::Awaited && !was_sent;
            match connection.send_numbered(now, label, message.request(now.mono), is_promised) {
                Ok(()) => self.kept.advance(),
                Err(RequestError::Full | RequestError::GoingAway) => return false,
                // The receiver can skip a number only when all before it are settled.
                Err(_) if label.is_oldest => self.lose(1, Loss::Unfit),
                Err(_) => return false,
            }
        }
    }

    /// Loses the oldest messages while they are late and were never sent.
    fn expire(&mut self, now: Instant) {
        while self.kept.sent() == 0
            && let Some(message) = self.kept.front().and_then(|item| item.message.as_ref())
            && message.deadline.is_some_and(|at| at <= now)
        {
            self.lose(1, Loss::Expired);
        }
    }

    /// Voids the tickets of all waiting senders, because no further connection is to be expected.
    pub fn dismiss_line(&mut self) {
        self.line.dismiss();
    }

    /// Loses all messages, and dismisses the line: a run has ended.
    pub fn give_up(&mut self, why: Loss) {
        self.lose(self.kept.len(), why);
        self.line.dismiss();
    }

    fn lose(&mut self, count: usize, why: Loss) {
        if count > 0 {
            self.kept.remove(count);
            self.report(Lost::new(count as u64, why));
        }
    }

    fn report(&mut self, lost: Lost) {
        match self.losses.back_mut() {
            Some(last) if (last.why, last.code) == (lost.why, lost.code) => {
                last.count += lost.count;
            }
            _ => self.losses.push_back(lost),
        }
    }

    // ---- time and output ----

    /// Time has passed. Early calls are no-ops.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.resend_at.take_if(|at| *at <= now).is_some() {
            self.kept.rewind();
        }
        // The senders behind those have waited for no receiver.
        if self.line.lapse(now) {
            self.moved_at = now;
        }
        if self.rests_at().is_some_and(|at| at <= now) {
            self.kept.shrink();
        }
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) has something to do.
    pub fn poll_timeout(&self) -> Option<Instant> {
        [self.resend_at, self.line.lapses_at(), self.rests_at()].into_iter().flatten().min()
    }

    fn rests_at(&self) -> Option<Instant> {
        self.kept.can_shrink().then(|| self.moved_at + REST_AFTER)
    }

    /// Returns the next loss. Record it before anybody learns of [`settled`](Self::settled).
    pub fn poll_loss(&mut self) -> Option<Lost> {
        self.losses.pop_front()
    }

    /// Takes out the messages that are settled or lost. Drop them where no lock is held: the drop
    /// of a user's bytes may do anything.
    pub fn take_finished(&mut self) -> Vec<Message> {
        core::mem::take(&mut self.kept.finished)
    }

    /// Takes out the [parked](Self::park) tickets whose senders have to look again.
    pub fn take_promoted(&mut self) -> Vec<Ticket> {
        core::mem::take(&mut self.line.promoted)
    }

    // ---- getters ----

    /// Returns the number below which all messages have begun or are lost.
    pub const fn settled(&self) -> u64 {
        self.kept.first()
    }

    /// Returns the number of the next message.
    pub fn end(&self) -> u64 {
        self.kept.end()
    }

    /// Returns how far the line has been called; see [`Ticket::due_at`].
    pub const fn called(&self) -> u64 {
        self.line.called()
    }

    /// Returns when the receiver last made progress, or the channel last ceased to be idle.
    pub const fn moved_at(&self) -> Instant {
        self.moved_at
    }

    /// Whether a message is sent and not settled.
    pub const fn has_sent(&self) -> bool {
        self.kept.sent() > 0
    }

    /// Whether the attached connection may still settle a message, as long as it is open.
    pub fn awaits_receipt(&self) -> bool {
        self.has_sent() || self.is_finishing && self.kept.len() > 0
    }

    /// Whether it has more to send, or a waiting sender. If not, it only waits for receipts, which
    /// also a connection brings that goes away.
    pub fn wants_carrier(&self) -> bool {
        !self.kept.is_in_flight()
            || !self.line.is_empty()
            || self.has_sent() && self.resend_at.is_some()
    }

    /// Whether it has no message and no waiting sender.
    pub fn is_idle(&self) -> bool {
        self.kept.len() == 0 && self.line.is_empty()
    }

    /// Whether handlers should [queue](Self::queue_stalled) their messages without waiting.
    pub fn is_stalled(&self, now: Instant) -> bool {
        self.kept.first() < self.stalled_end || now < self.stalled_until
    }

    /// Whether [`take_promoted`](Self::take_promoted) has anything.
    pub fn has_promoted(&self) -> bool {
        !self.line.promoted.is_empty()
    }
}

impl Carrier<'_> {
    /// Checks `message` against the limits of the connection's peer, if there is one.
    ///
    /// # Errors
    /// The limit that it exceeds. If it were accepted, it would be lost.
    #[inline]
    pub fn check(&mut self, message: &Message) -> Result<(), RequestError> {
        let Self::Connection(connection) = self else { return Ok(()) };
        let Some(peer) = connection.peer() else { return Ok(()) };
        let (limits, methods_max) = (Limits::of(peer), peer.methods_max);
        let Message { name, headers, attachments, .. } = message;
        let len = content_len(message.body.len(), attachments);
        if !limits.accept(len, attachments, headers) || !are_names_valid(name.service, name.method)
        {
            limits.check(&message.request(Instant::ZERO))?;
        }
        let can_name = connection.methods.can_name(name, methods_max);
        can_name.then_some(()).ok_or(RequestError::TooManyMethods)
    }

    fn ask_room(&mut self, mailbox: MailboxId, load: Load) -> bool {
        match self {
            Self::None | Self::Finishing(_) => false,
            Self::Local => true,
            Self::Connection(connection) => {
                connection.takes_channels() && connection.ask_room(mailbox, load.need())
            }
        }
    }
}
