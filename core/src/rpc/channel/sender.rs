//! [`Channel`]: the sending end of a channel (`docs/protocol.md` §5.6.1, §5.6.2).

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use super::kept::{Entry, Kept};
use super::message::{Load, Message, StoredName};
use super::send_window::SendWindow;
use super::sender_queue::{Group, SenderPlace, SenderQueue, Standing};
use crate::id::NodeId;
use crate::rpc::connection::Connection;
use crate::rpc::types::config::Config;
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::loss::Loss;
use crate::rpc::types::status::{Code, Status};
use crate::rpc::wire::content::content_len;
use crate::rpc::wire::limits::Limits;
use crate::rpc::wire::methods::{MethodName, are_names_valid};
use crate::rpc::wire::numbered::{Label, MailboxId, Receipt, Token};
use crate::time::{Instant, Now};

/// The initial delay before resending messages that the receiver dropped for lack of memory. It
/// doubles until a message is acknowledged, up to `BACKOFF_MAX`, which is well below a sender's
/// default timeout.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long an empty channel waits before it frees the queue memory that a burst allocated.
const REST_AFTER: Duration = Duration::from_secs(1);

/// The wait before a channel asks for a connection again, if its node is at its limit of
/// connections, or is leaving and its last dial has failed.
pub const DIAL_PAUSE: Duration = Duration::from_millis(100);

/// The transport over which a channel currently reaches its receiver.
#[derive(Debug)]
pub enum Carrier<'a> {
    /// No connection accepts messages at the moment.
    None,
    /// The receiver is this node, and [reads](Channel::read) the channel itself.
    Local,
    /// The connection to which the channel is [attached](Channel::attach).
    Connection(&'a mut Connection),
    /// The attached connection, which is draining. It only
    /// finishes sending the messages already accepted.
    Finishing(&'a mut Connection),
}

/// A batch of accepted one-way messages whose handlers may never have started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lost {
    /// The number of messages.
    pub count: u64,
    /// The reason why the last of these messages was lost.
    pub why: Loss,
    /// The code with which the receiver refused the last of these messages, if it gave one.
    pub code: Option<Code>,
}

impl Lost {
    /// Returns a loss of `count` messages, without a code from the receiver.
    pub const fn new(count: u64, why: Loss) -> Self {
        Self { count, why, code: None }
    }

    /// Returns a sentence about this loss of messages to `peer`.
    pub fn describe(self, peer: NodeId) -> String {
        let Self { count, why, code } = self;
        let code = code.map(|code| format!(" ({code:?})")).unwrap_or_default();
        format!(
            "{count} of the one-way messages to node {peer} may not have begun; the last one \
             because {why}{code}"
        )
    }

    /// Returns the status with which a flush reports this loss of messages to `peer`.
    pub fn to_status(self, peer: NodeId) -> Status {
        let code = match self.why {
            Loss::Unfit => Code::TooLarge,
            Loss::Closed | Loss::Gone | Loss::Forgotten | Loss::ShutDown => Code::ConnectionLost,
            Loss::Dropped => Code::Unavailable,
        };
        Status::new(code, self.describe(peer)).having_run()
    }
}

/// The sending end for one node's one-way messages to one mailbox of one run (process lifetime) of
/// a peer.
///
/// A sender that can wait checks [`has_room`](Self::has_room). Without room, it
/// [`join`](Self::join)s the queue of senders until capacity is reserved for it. Then it calls
/// [`accept`](Self::accept). A sender that cannot wait calls [`queue`](Self::queue).
///
/// The driver [attaches](Self::attach) a connection, and calls [`hear`](Self::hear) when
/// `Connection::poll_channels` returns `true`. After every change it calls [`pump`](Self::pump),
/// and takes the losses and the finished messages.
#[derive(Debug)]
pub struct Channel<N = MethodName<'static>> {
    mailbox: MailboxId,
    queue_len_max: u64,
    waiting_len_max: u64,
    kept: Kept<N>,
    window: SendWindow,
    senders: SenderQueue,
    /// The id of the record in which the receiver tracks this sender's message numbers, from the
    /// last attached connection. `heard` is the latest acknowledgement from that record.
    record: Option<Token>,
    heard: Receipt,
    /// The time at which to resend after the receiver dropped a message. `backoff` is the delay
    /// after the next drop.
    resend_at: Option<Instant>,
    backoff: Duration,
    /// One past the number of the last message whose sender gave up waiting for capacity. Until
    /// that message is acknowledged, handlers queue their messages without waiting.
    stalled_end: u64,
    stalled_until: Instant,
    stall_len: Duration,
    moved_at: Instant,
    drain_timeout: Duration,
    /// Whether, at the last `pump`, the connection was [finishing](Carrier::Finishing): closing,
    /// and sending only the messages already accepted.
    is_finishing: bool,
    /// Each loss, with the numbers of the messages among which the lost ones are.
    losses: VecDeque<(Lost, Range<u64>)>,
}

impl<N: StoredName> Channel<N> {
    /// Returns an empty channel. `first_number` must be above every number that this node has used
    /// for the same mailbox and run. Otherwise the receiver would discard new messages as
    /// duplicates.
    pub fn new(config: &Config, mailbox: MailboxId, first_number: u64) -> Self {
        Self {
            mailbox,
            queue_len_max: config.request_budget.into(),
            waiting_len_max: config.waiting_len_max as u64,
            kept: Kept::starting_at(first_number),
            window: SendWindow::default(),
            senders: SenderQueue::default(),
            record: None,
            heard: Receipt::default(),
            resend_at: None,
            backoff: BACKOFF_MIN,
            stalled_end: 0,
            stalled_until: Instant::ZERO,
            stall_len: config.room_wait_max,
            moved_at: Instant::ZERO,
            drain_timeout: config.drain_timeout,
            is_finishing: false,
            losses: VecDeque::new(),
        }
    }

    // ---- senders ----

    /// Returns whether `message` can be accepted and sent at once. Returns `false` if it would
    /// overtake a sender that waits for capacity, or an earlier sender of `group`.
    pub fn has_room(&self, group: Group, message: &Message<N>, carrier: &mut Carrier<'_>) -> bool {
        let Some(held) = self.senders.held_if_passable(group) else { return false };
        let load = message.load();
        self.resend_at.is_none()
            && (self.kept.load_before(self.kept.mark()) + held).has_room_for(load, &self.window)
            && carrier.ask_room(self.mailbox, held + load)
    }

    /// Adds the sender of `message` to the queue of senders that wait for capacity, and returns its
    /// place. Returns `None` if the waiting bytes would exceed `waiting_len_max`.
    pub fn join(
        &mut self,
        now: Instant,
        group: Group,
        message: &Message<N>,
    ) -> Option<SenderPlace> {
        let load = message.load();
        self.may_wait(load).then(|| {
            self.wake(now);
            self.senders.join(group, load, self.kept.mark())
        })
    }

    /// Returns the state of a waiting sender: whether capacity is reserved, and whether it may use
    /// it.
    pub fn standing(&self, place: SenderPlace) -> Standing {
        self.senders.standing(place)
    }

    /// Returns whether an earlier sender of the same group is still waiting.
    pub fn is_behind(&self, place: SenderPlace) -> bool {
        self.senders.is_behind(place)
    }

    /// Asks for the place to be returned by [`take_promoted`](Self::take_promoted) when it is no
    /// longer [behind](Self::is_behind), when a connection is usable again, or when it becomes
    /// void.
    pub fn park(&mut self, place: SenderPlace) {
        self.senders.park(place);
    }

    /// Removes a sender from the queue of waiting senders, and frees the capacity reserved for it.
    pub fn leave(&mut self, place: SenderPlace) {
        self.senders.leave(place);
    }

    /// Stores `message` for sending. Call it after `has_room` returned `true`, or after capacity
    /// was reserved for the sender and it has called `leave`.
    pub fn accept(&mut self, now: Instant, message: Message<N>) {
        self.wake(now);
        self.kept.push(message, Entry::Awaited);
    }

    /// Returns whether the unsent bytes would stay within `request_budget` and `waiting_len_max` if
    /// `message` were queued.
    pub fn may_queue(&self, message: &Message<N>) -> bool {
        let load = message.load();
        self.kept.unsent_len() + load.held_len() <= self.queue_len_max && self.may_wait(load)
    }

    /// Stores `message` for sending, even if the window is full. Check
    /// [`may_queue`](Self::may_queue) first.
    pub fn queue(&mut self, now: Instant, message: Message<N>) {
        self.wake(now);
        self.kept.push(message, Entry::Queued);
    }

    /// [Queues](Self::queue) the message of a handler that has given up waiting for capacity. The
    /// channel then [is stalled](Self::is_stalled) until that message is settled, and for at least
    /// `room_wait_max`.
    pub fn queue_stalled(&mut self, now: Instant, message: Message<N>) {
        self.queue(now, message);
        self.stalled_end = self.kept.end();
        self.stalled_until = now + self.stall_len;
    }

    /// Returns whether a message of size `load` may wait to be sent without the waiting bytes
    /// exceeding `waiting_len_max`. A message of any size may if no other is waiting.
    fn may_wait(&self, load: Load) -> bool {
        let waiting = self.kept.unsent_len() + self.senders.len();
        waiting == 0 || waiting + load.held_len() <= self.waiting_len_max
    }

    /// Restarts the stall timer if the channel is idle, so that idle time is not taken for a stall.
    fn wake(&mut self, now: Instant) {
        if self.is_idle() {
            self.moved_at = now;
        }
    }

    // ---- the receiver ----

    /// Returns whether [attaching](Self::attach) `connection` would lose no message. If it would,
    /// wait until the old connection has ended, because that may still deliver receipts.
    pub fn can_move_to(&self, connection: &Connection) -> bool {
        self.kept.sent() == 0 || self.continues_on(connection)
    }

    /// Returns whether the receiver on `connection` still has the record of this channel's numbers,
    /// and so recognises repeated messages (§5.6.4).
    fn continues_on(&self, connection: &Connection) -> bool {
        connection.channels.record() == self.record
    }

    /// Switches to `connection`, and restarts sending from the oldest message. The connection must
    /// take channels. If its receiver has forgotten which messages it has taken, those already sent
    /// count as lost.
    pub fn attach(&mut self, now: Instant, connection: &mut Connection) {
        if !self.continues_on(connection) {
            self.lose(self.kept.sent(), Loss::Forgotten);
            self.record = connection.channels.record();
            self.heard = Receipt::default();
        }
        self.kept.rewind();
        self.resend_at = None;
        self.window = SendWindow::default();
        connection.channels.watch(self.mailbox);
        self.hear(now, connection);
    }

    /// Tells `connection` that it need not delay its `GoAway` for this channel's messages. Call it
    /// before attaching another connection, and before dropping the channel.
    pub fn detach(&mut self, connection: &mut Connection) {
        connection.set_backlog(self.mailbox, false);
    }

    /// Applies the latest receipt that the attached connection has received for this channel. This
    /// also works after the connection has ended.
    pub fn hear(&mut self, now: Instant, connection: &mut Connection) {
        let receipt = connection.channels.take_receipt(self.mailbox);
        self.settle(now, receipt);
    }

    /// Takes the next message and its number, for a receiver on this node. Returns `None` if there
    /// is none, or the window is full.
    pub fn read(&mut self) -> Option<(u64, Message<N>)> {
        let (number, _, item) = self.kept.next(&self.window)?;
        let message = item.message.take()?;
        self.kept.advance();
        Some((number, message))
    }

    /// Applies a receipt from a receiver on this node.
    pub fn handle_receipt(&mut self, now: Instant, receipt: Receipt) {
        self.settle(now, receipt);
    }

    /// Removes the messages that `receipt` settles, and schedules a resend if the receiver has
    /// dropped one (§5.6.2). Refused messages are reported as lost.
    fn settle(&mut self, now: Instant, receipt: Receipt) {
        // A receipt cannot settle more messages than were sent, whatever the peer claims.
        let newly_settled =
            receipt.settled.saturating_sub(self.kept.first()).min(self.kept.sent() as u64);
        if newly_settled > 0 && receipt.refused_end > self.kept.first() {
            // The receiver counts all refusals of the channel, so subtract those already heard.
            let count = receipt.refused_count.saturating_sub(self.heard.refused_count);

            // A receipt names only its last refused message. The others can be any before that.
            let end = receipt.refused_end.min(self.kept.first() + newly_settled);
            let start = if count == 1 { end - 1 } else { self.kept.first() };

            let count = count.clamp(1, newly_settled);
            self.report(Lost { count, why: Loss::Dropped, code: receipt.code }, start..end);
        }

        let before = self.kept.in_flight();
        let count = usize::try_from(newly_settled).expect("it is at most a count of messages");
        self.kept.remove(count);
        let settled = before - self.kept.in_flight();
        self.window.handle_receipt(now, self.kept.first(), settled.window);

        if receipt.settled > self.heard.settled {
            self.heard = receipt;
            self.backoff = BACKOFF_MIN;
            self.moved_at = now;
        } else if receipt.is_moving {
            // The next message waits behind other senders whose handlers make progress (§5.6.3).
            self.moved_at = now;
        }

        // The receiver takes messages only in order, so all after the dropped one are sent again
        // too. The backoff gives it time to free memory.
        if receipt.is_dropped && self.resend_at.is_none() {
            self.resend_at = Some(now + self.backoff);
            self.backoff = (2 * self.backoff).min(BACKOFF_MAX);
        }
    }

    /// Sends the stored messages that fit, and then reserves capacity for the waiting senders that
    /// fit.
    pub fn pump(&mut self, now: Now, carrier: &mut Carrier<'_>) {
        self.is_finishing = matches!(carrier, Carrier::Finishing(_));
        self.senders.set_suspended(now.mono, self.is_finishing || matches!(carrier, Carrier::None));

        // While a resend is scheduled, the receiver would drop any further message.
        let mut has_room = self.resend_at.is_none();
        if let Carrier::Connection(connection) | Carrier::Finishing(connection) = carrier {
            has_room = has_room && self.transmit(now, connection);
            connection.set_backlog(self.mailbox, self.kept.len() > 0);
        }

        if has_room && self.senders.has_uncalled() {
            let Self { senders, kept, window, mailbox, .. } = self;
            senders.call(now.mono, |held, load, mark| {
                (kept.load_before(mark) + held).has_room_for(load, window)
                    && carrier.ask_room(*mailbox, held + load)
            });
        }
    }

    /// Sends stored messages until none is left or the window is full. Returns `false` if
    /// `connection` refused a message.
    fn transmit(&mut self, now: Now, connection: &mut Connection) -> bool {
        loop {
            let first = self.kept.first();
            let Some((number, was_sent, item)) = self.kept.next(&self.window) else { return true };
            let Some(message) = &item.message else { return true };

            // `is_oldest` lets the receiver skip the numbers of lost messages (§5.6.3).
            let label = Label { mailbox: self.mailbox, number, is_oldest: number == first };
            // The channel asked for capacity before it accepted such a message, so its first
            // transmission does not wait for the socket's backlog.
            let is_promised = item.entry == Entry::Awaited && !was_sent;

            match connection.send_numbered(now, label, message.request(), is_promised) {
                Ok(()) => {
                    self.kept.advance();
                    self.window.handle_sent(now.mono, number);
                }
                Err(RequestError::Full | RequestError::GoingAway) => return false,
                // This message cannot be sent. Report it as lost only once it is the oldest,
                // because the receiver cannot skip its number while earlier messages are
                // outstanding.
                Err(_) if label.is_oldest => self.lose(1, Loss::Unfit),
                Err(_) => return false,
            }
        }
    }

    /// Invalidates the places of all waiting senders. Call it when no further connection is
    /// expected.
    pub fn dismiss_line(&mut self) {
        self.senders.dismiss();
    }

    /// Reports all stored messages as lost, and invalidates the places of all waiting senders.
    /// Call it when the sender's or the receiver's run has ended.
    pub fn give_up(&mut self, why: Loss) {
        self.lose(self.kept.len(), why);
        self.senders.dismiss();
    }

    /// Removes the `count` oldest messages, and reports them as lost.
    fn lose(&mut self, count: usize, why: Loss) {
        if count > 0 {
            let start = self.kept.first();
            self.kept.remove(count);
            self.report(Lost::new(count as u64, why), start..self.kept.first());
        }
    }

    /// Queues a loss among the messages with `numbers`. It is merged with the previous one if their
    /// reasons are the same, and no message lies between them.
    fn report(&mut self, lost: Lost, numbers: Range<u64>) {
        if let Some((last, earlier)) = self.losses.back_mut()
            && (last.why, last.code) == (lost.why, lost.code)
            && earlier.end == numbers.start
        {
            last.count += lost.count;
            earlier.end = numbers.end;
        } else {
            self.losses.push_back((lost, numbers));
        }
    }

    // ---- time and output ----

    /// Runs the timers that are due: resending, expiry of reservations, and freeing idle memory.
    /// Early calls are no-ops.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.resend_at.take_if(|at| *at <= now).is_some() {
            self.kept.rewind();
        }
        // A sender that has not used its reserved capacity in time loses it. That counts as
        // progress of the channel, because the receiver did not cause the delay.
        if self.senders.lapse(now) {
            self.moved_at = now;
        }
        if self.rests_at().is_some_and(|at| at <= now) {
            self.kept.shrink();
        }
    }

    /// Returns the time at which to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        [self.resend_at, self.senders.lapses_at(), self.rests_at()].into_iter().flatten().min()
    }

    fn rests_at(&self) -> Option<Instant> {
        self.kept.can_shrink().then(|| self.moved_at + REST_AFTER)
    }

    /// Returns the next batch of lost messages. Record it before publishing
    /// [`settled`](Self::settled), which counts lost messages too.
    pub fn poll_loss(&mut self) -> Option<Lost> {
        self.poll_numbered_loss().map(|(lost, _)| lost)
    }

    /// Does the same as [`poll_loss`](Self::poll_loss), and also returns the numbers of the
    /// messages among which the lost ones are.
    pub fn poll_numbered_loss(&mut self) -> Option<(Lost, Range<u64>)> {
        self.losses.pop_front()
    }

    /// Takes the messages that are settled or lost. Drop them where no lock is held, because
    /// dropping a user's bytes may run any code.
    pub fn take_finished(&mut self) -> Vec<Message<N>> {
        core::mem::take(&mut self.kept.finished)
    }

    /// Takes the [parked](Self::park) places whose senders must be woken to check their standing
    /// again.
    pub fn take_promoted(&mut self) -> Vec<SenderPlace> {
        core::mem::take(&mut self.senders.promoted)
    }

    // ---- getters ----

    /// Returns the number below which every message has started its handler or is lost.
    pub const fn settled(&self) -> u64 {
        self.kept.first()
    }

    /// Returns the number that the next accepted message will get.
    pub fn end(&self) -> u64 {
        self.kept.end()
    }

    /// Returns the number of the first place that may still wait for capacity. All earlier places
    /// have had capacity reserved, or are void. See [`SenderPlace::number`].
    pub const fn called(&self) -> u64 {
        self.senders.called()
    }

    /// Returns when the receiver last made progress, or the channel last ceased to be idle.
    pub const fn moved_at(&self) -> Instant {
        self.moved_at
    }

    /// Returns whether any message is sent and not settled yet.
    pub const fn has_sent(&self) -> bool {
        self.kept.sent() > 0
    }

    /// Returns whether the attached connection may still settle a message, as long as it is open.
    pub fn awaits_receipt(&self) -> bool {
        let is_sending_rest = self.is_finishing && self.kept.len() > 0;
        self.has_sent() || is_sending_rest
    }

    /// Returns whether the channel needs a connection that accepts messages: it has more to send,
    /// or a sender is waiting. Otherwise it only awaits receipts, which a draining connection
    /// delivers too.
    pub fn wants_carrier(&self) -> bool {
        let must_resend = self.has_sent() && self.resend_at.is_some();
        !self.kept.is_in_flight() || !self.senders.is_empty() || must_resend
    }

    /// Returns whether the driver must find or dial another connection. `is_open` says whether the
    /// attached one is still open, although it may accept no messages. `is_connected` says whether
    /// any connection to the peer is established and takes calls.
    pub fn needs_connection(
        &self,
        carrier: &Carrier<'_>,
        is_open: bool,
        is_connected: bool,
    ) -> bool {
        match carrier {
            Carrier::Connection(_) | Carrier::Local => false,
            _ if self.is_idle() => false,
            // A newer connection has replaced the attached one, which may never deliver the
            // messages sent on it (§5.8.3).
            Carrier::None if is_connected => true,
            Carrier::None | Carrier::Finishing(_) => !is_open || self.wants_carrier(),
        }
    }

    /// Returns whether a leaving node whose view is stale dials again after a failed dial. It does
    /// not learn which members are gone, so it stops only when the peer's host has refused the
    /// dial, or after `drain_timeout` without progress (§5.9.5).
    pub fn redials_in_leave(&self, now: Instant, was_refused: bool) -> bool {
        !was_refused && now < self.moved_at + self.drain_timeout
    }

    /// Returns whether the channel has no stored message and no waiting sender.
    pub fn is_idle(&self) -> bool {
        self.kept.len() == 0 && self.senders.is_empty()
    }

    /// Returns whether handlers should [queue](Self::queue_stalled) their messages without waiting
    /// for capacity, because a handler has recently given up waiting.
    pub fn is_stalled(&self, now: Instant) -> bool {
        self.kept.first() < self.stalled_end || now < self.stalled_until
    }

    /// Returns whether [`take_promoted`](Self::take_promoted) would return any place.
    pub fn has_promoted(&self) -> bool {
        !self.senders.promoted.is_empty()
    }
}

impl Carrier<'_> {
    /// Checks `message` against the limits of the connection's peer, if there is one.
    ///
    /// # Errors
    /// Names the limit that `message` exceeds. If the message were accepted, it would be lost.
    #[inline]
    pub fn check(&mut self, message: &Message<impl StoredName>) -> Result<(), RequestError> {
        let Self::Connection(connection) = self else { return Ok(()) };
        let Some(peer) = connection.peer() else { return Ok(()) };
        let limits = Limits::of(peer);
        let methods_max = peer.methods_max;
        let Message { headers, attachments, .. } = message;
        let name = &message.name.get();
        let len = content_len(message.body.len(), attachments);
        if !limits.accept(len, attachments, headers) || !are_names_valid(name.service, name.method)
        {
            limits.check(&message.request())?;
        }
        let can_name = connection.methods.can_name(name, methods_max);
        can_name.then_some(()).ok_or(RequestError::TooManyMethods)
    }

    /// Returns whether the transport can take new messages of size `load` now.
    fn ask_room(&mut self, mailbox: MailboxId, load: Load) -> bool {
        match self {
            Self::None | Self::Finishing(_) => false,
            Self::Local => true,
            Self::Connection(connection) => {
                connection.takes_channels() && connection.ask_room(mailbox, load.large_len())
            }
        }
    }
}
