//! [`Mailbox`]: the one-way messages of this side, from their acceptance until the peer has begun
//! them (`docs/protocol.md` §5.6).
//!
//! ```text
//!   accepted --> waiting --(window, request budget, socket)--> sent --(report)--> settled
//! ```

use alloc::collections::VecDeque;
use core::fmt;

use super::charges::charge_of_request;
use super::config::{COPY_LEN_MAX, MAILBOX_WINDOW};
use super::connection::Connection;
use super::content::content_len;
use super::credit::MESSAGE_CHARGE;
use super::event::{CloseReason, Request, RequestError};
use super::flows::Owner;
use super::headers::Headers;
use super::mutant::Defect;
use super::outbound::is_expired;
use super::reports::TOO_MUCH;
use super::status::Code;
use super::stream::Shape;
use super::trash::Trash;
use super::waiting_call::WaitingCall;
use crate::time::{Instant, Now};

/// How far the one-way messages of one side have got. They are numbered from 0, in the order in
/// which they were accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MailboxProgress {
    /// The number of the next message.
    pub accepted: u64,
    /// No message below this number waits any more. It stands still once nothing more is sent.
    pub sent: u64,
    /// All messages below this number have begun at the peer, are lost, or were withdrawn.
    pub settled: u64,
    /// Messages that were accepted and may not have begun.
    pub lost: u64,
    /// Why the last of them was lost.
    pub loss: Option<Loss>,
}

/// Why a one-way message that was accepted may not have begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// Its deadline passed before it was sent.
    Expired,
    /// It is beyond a limit that the peer's hello named.
    Unfit,
    /// The peer dropped it.
    Dropped,
    /// The connection ended.
    Closed,
    /// The peer does not report what becomes of one-way messages.
    Unconfirmed,
}

#[derive(Debug)]
struct Letter {
    number: u64,
    /// Whether its sender still waits, and so has not been told that it is accepted.
    is_awaited: bool,
    message: WaitingCall,
}

#[derive(Debug, Default)]
pub(super) struct Mailbox {
    waiting: VecDeque<Letter>,
    waiting_len: usize,
    /// Bytes of those for which no sender waits.
    unawaited_len: usize,
    /// The messages that are sent and not settled: the number of each, and its part of the window.
    in_flight: VecDeque<(u64, usize)>,
    in_flight_len: usize,
    accepted: u64,
    lost: u64,
    loss: Option<Loss>,
    /// The first message that still waited when the connection ended, or shut its peer out.
    unsent: Option<u64>,
    /// The number after that of the last message that was detached.
    detached_until: u64,
    /// When a message was last settled, or was accepted while all others were.
    moved_at: Option<Instant>,
    is_paused: bool,
    /// The first message waits for the peer's request budget.
    pub(super) lacks_budget: bool,
}

impl Connection {
    /// Sends a message that wants no answer. Messages wait for room at the peer, and arrive in the
    /// order in which they were accepted (`docs/protocol.md` §5.6.1).
    /// [`mailbox`](Self::mailbox) says what has become of them.
    ///
    /// # Errors
    /// See [`RequestError`]; nothing changed. `Full`: `request_budget` bytes of such messages
    /// wait, or `waiting_len_max` of all. A deadline that has passed is no error: the message is
    /// dropped and counted.
    pub fn one_way(&mut self, now: Now, request: Request<'_>) -> Result<(), RequestError> {
        self.post(now, request, false).map(drop)
    }

    /// [`one_way`](Self::one_way) for a sender that waits until the message is
    /// [sent](MailboxProgress::sent), so that `waiting_len_max` alone bounds the queue. Returns the
    /// number of the message. If it is never sent, it does not count as lost. It is withdrawn if
    /// the peer's hello is yet to come, and offers no [reports](Self::has_reports).
    ///
    /// # Errors
    /// As [`one_way`](Self::one_way).
    pub fn await_one_way(&mut self, now: Now, request: Request<'_>) -> Result<u64, RequestError> {
        self.post(now, request, true)
    }

    /// Takes back the message of this number. Returns `false` if it does not wait any more.
    pub fn withdraw_one_way(&mut self, now: Now, number: u64) -> bool {
        let letter = self.mailbox.find(number).and_then(|at| self.mailbox.remove(at));
        let Some(letter) = letter else { return false };
        letter.message.discard(&mut self.outbox.trash);
        self.send_letters(now);
        true
    }

    /// Lets an awaited message go on without its sender, as if it had been given to
    /// [`one_way`](Self::one_way). Returns `false`, and changes nothing, if it does not wait or if
    /// `one_way` would refuse it.
    pub fn detach_one_way(&mut self, number: u64) -> bool {
        let Some(at) = self.mailbox.find(number) else { return false };
        let len_max = self.config.request_budget as usize;
        let Mailbox { waiting, unawaited_len, detached_until, .. } = &mut self.mailbox;
        let Letter { is_awaited, message, .. } = &mut waiting[at];
        if *is_awaited && *unawaited_len + message.len() <= len_max {
            (*is_awaited, *unawaited_len) = (false, *unawaited_len + message.len());
            *detached_until = (number + 1).max(*detached_until);
        }
        !*is_awaited
    }

    /// Whether a message that was [detached](Self::detach_one_way) is not settled yet.
    pub fn has_detached_one_way(&self) -> bool {
        self.mailbox().settled < self.mailbox.detached_until
    }

    /// Sends no one-way message until [`resume_one_ways`](Self::resume_one_ways). It keeps their
    /// order while another connection to the same peer still has earlier ones.
    pub fn pause_one_ways(&mut self) {
        self.mailbox.is_paused = true;
    }

    /// Ends [`pause_one_ways`](Self::pause_one_ways).
    pub fn resume_one_ways(&mut self, now: Now) {
        self.mailbox.is_paused = false;
        self.send_letters(now);
    }

    /// The handlers of `begun` one-way messages of the peer have begun, and `dropped` ones will
    /// never run. A driver that [reports its room](Self::report_room) must settle each
    /// [`Event::OneWay`](super::Event::OneWay) once, or the peer stops sending.
    pub fn settle_one_ways(&mut self, now: Now, begun: u64, dropped: u64) {
        self.reports.settle(begun, dropped);
        self.away.prolong(now.mono);
    }

    /// Returns how far this side's one-way messages have got.
    pub fn mailbox(&self) -> MailboxProgress {
        let Mailbox { accepted, lost, loss, unsent, .. } = self.mailbox;
        let sent = self.mailbox.waiting.front().map_or(accepted, |letter| letter.number);
        let settled = self.mailbox.in_flight.front().map_or(sent, |&(number, _)| number);
        MailboxProgress { accepted, sent: unsent.unwrap_or(sent), settled, lost, loss }
    }

    /// Returns when the peer last settled a message of this side, or when one was accepted while
    /// all others were settled.
    pub fn mailbox_moved_at(&self) -> Option<Instant> {
        self.mailbox.moved_at
    }

    /// Whether a one-way message of either side is not settled.
    pub fn has_one_ways(&self) -> bool {
        !self.mailbox.is_settled() || self.reports.owes() && !self.is_closed()
    }

    fn post(
        &mut self,
        now: Now,
        request: Request<'_>,
        is_awaited: bool,
    ) -> Result<u64, RequestError> {
        let request = Request { shape: Shape::UNARY, ..request };
        let number = self.mailbox.accepted;
        let (checked, is_late) = (self.check(&request), is_expired(&request));
        let named = |()| if is_late { Ok(None) } else { self.method_id(&request) };
        let method = match checked.and_then(named) {
            Ok(method) => method,
            Err(error) => {
                self.outbox.trash.put_body(request.body);
                return Err(error);
            }
        };
        if self.mailbox.is_settled() {
            self.mailbox.moved_at = Some(now.mono);
        }
        let len = content_len(request.body.len(), request.attachments);
        let part = part_of_window(len, &request.headers);
        if is_late {
            self.outbox.trash.put_body(request.body);
            self.lose_unsent(Loss::Expired);
        } else if let Some(method) = method
            && !self.mailbox.has_waiting()
            && self.has_room_for_one_way(len, part)
        {
            self.mailbox.begin(number, part, self.has_reports());
            self.send_request(now, None, method, request);
        } else {
            let message = WaitingCall::new(now, request);
            let waiting_len = self.mailbox.waiting_len + message.len();
            let unawaited_len =
                self.mailbox.unawaited_len + usize::from(!is_awaited) * message.len();
            if waiting_len > self.config.waiting_len_max
                || unawaited_len > self.config.request_budget as usize
            {
                message.discard(&mut self.outbox.trash);
                return Err(RequestError::Full);
            }
            (self.mailbox.waiting_len, self.mailbox.unawaited_len) = (waiting_len, unawaited_len);
            self.mailbox.waiting.push_back(Letter { number, is_awaited, message });
            self.want_report(now.mono);
        }
        self.mailbox.accepted += 1;
        Ok(number)
    }

    /// Whether the next message may be sent, which has `len` bytes and this part of the window.
    fn has_room_for_one_way(&mut self, len: usize, part: usize) -> bool {
        let Some(limits) = self.call_limits() else { return false };
        let Mailbox { in_flight_len, is_paused, .. } = self.mailbox;
        let has_window = !is_paused && in_flight_len + part <= MAILBOX_WINDOW;
        let has_budget = limits.fits_one_way(charge_of_request(len), in_flight_len == 0);
        // One may always wait for the socket, so that answers do not keep all of them out.
        let has_socket =
            !self.is_socket_behind() || !limits.holds_small && !self.flows.has(Owner::Mailbox);
        self.mailbox.lacks_budget = has_window && !has_budget;
        has_window && has_budget && has_socket
    }

    /// Sends the messages that wait and have room now.
    pub(super) fn send_letters(&mut self, now: Now) {
        self.mailbox.lacks_budget = false;
        while let Some(Letter { message, .. }) = self.mailbox.waiting.front() {
            let len = message.content_len();
            let part = part_of_window(len, &message.headers);
            let is_unfit = self.peer().is_some_and(|peer| len > peer.message_len_max as usize);
            if !is_unfit && !self.has_room_for_one_way(len, part) {
                break;
            }
            let Some(Letter { number, message, .. }) = self.mailbox.remove(0) else { break };
            match self.send_waiting(now, None, message) {
                Ok(()) => self.mailbox.begin(number, part, self.has_reports()),
                Err((Code::DeadlineExceeded, _)) => self.lose_unsent(Loss::Expired),
                Err(_) => self.lose_unsent(Loss::Unfit),
            }
        }
        self.send_owed_go_away();
        self.want_report(now.mono);
    }

    fn lose_unsent(&mut self, why: Loss) {
        self.stats.one_way_dropped += 1;
        self.mailbox.lose(1, why);
    }

    /// A one-way message of the peer is not handed to the driver.
    pub(super) fn drop_one_way(&mut self) {
        self.stats.one_way_dropped += 1;
        self.reports.deliver();
        self.reports.settle(0, 1);
    }

    /// The peer reports its room (§5.12.11).
    pub(super) fn on_room(&mut self, now: Now, body: &[u8]) -> Result<(), CloseReason> {
        let more = self.reports.hear(body).map_err(CloseReason::Protocol)?;
        if more.settled > 0 && !self.defects.has(Defect::WindowStaysShut) {
            self.mailbox.settle(more.settled).map_err(CloseReason::Protocol)?;
            self.mailbox.lose(more.dropped, Loss::Dropped);
            self.mailbox.moved_at = Some(now.mono);
            self.away.prolong(now.mono);
        }
        self.begin_waiting(now);
        Ok(())
    }
}

impl Mailbox {
    /// Bytes that wait.
    pub(super) fn len(&self) -> usize {
        self.waiting_len
    }

    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    fn find(&self, number: u64) -> Option<usize> {
        self.waiting.binary_search_by_key(&number, |letter| letter.number).ok()
    }

    fn remove(&mut self, at: usize) -> Option<Letter> {
        let letter = self.waiting.remove(at)?;
        self.waiting_len -= letter.message.len();
        self.unawaited_len -= usize::from(!letter.is_awaited) * letter.message.len();
        if self.waiting.is_empty() {
            // One burst must not be paid for for ever.
            self.waiting = VecDeque::new();
        }
        Some(letter)
    }

    /// A message is sent.
    fn begin(&mut self, number: u64, part: usize, is_reported: bool) {
        if is_reported {
            self.in_flight.push_back((number, part));
            self.in_flight_len += part;
        } else {
            self.lose(1, Loss::Unconfirmed);
        }
    }

    /// The oldest messages that were sent leave the window.
    fn settle(&mut self, count: u64) -> Result<(), &'static str> {
        let count = usize::try_from(count).ok().filter(|&count| count <= self.in_flight.len());
        let settled = self.in_flight.drain(..count.ok_or(TOO_MUCH)?);
        self.in_flight_len -= settled.map(|(_, part)| part).sum::<usize>();
        Ok(())
    }

    fn lose(&mut self, count: u64, why: Loss) {
        if count > 0 {
            (self.lost, self.loss) = (self.lost + count, Some(why));
        }
    }

    /// Takes out the messages whose senders wait.
    pub(super) fn withdraw_awaited(&mut self, trash: &mut Trash) {
        for letter in core::mem::take(&mut self.waiting) {
            if letter.is_awaited {
                self.waiting_len -= letter.message.len();
                letter.message.discard(trash);
            } else {
                self.waiting.push_back(letter);
            }
        }
    }

    /// Nothing more is sent. Returns how many messages were accepted and are lost for it.
    pub(super) fn end_waiting(&mut self, trash: &mut Trash) -> u64 {
        self.unsent = self.unsent.or(self.waiting.front().map(|letter| letter.number));
        self.withdraw_awaited(trash);
        let unsent = self.waiting.len() as u64;
        self.lose(unsent, Loss::Closed);
        core::mem::take(&mut self.waiting).into_iter().for_each(|it| it.message.discard(trash));
        (self.waiting_len, self.unawaited_len, self.lacks_budget) = (0, 0, false);
        unsent
    }

    /// The connection has ended. Returns how many messages were accepted and never sent.
    pub(super) fn close(&mut self, trash: &mut Trash) -> u64 {
        self.lose(self.in_flight.len() as u64, Loss::Closed);
        (self.in_flight, self.in_flight_len) = Default::default();
        self.end_waiting(trash)
    }
}

/// What a message of `len` bytes takes of the window. The request budget counts a large body.
fn part_of_window(len: usize, headers: &Headers) -> usize {
    headers.encoded_len() + len.min(COPY_LEN_MAX) + MESSAGE_CHARGE
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "its deadline passed while it waited",
            Self::Unfit => {
                "it is beyond the receiver's `message_len_max`, `headers_len_max` or `methods_max`"
            }
            Self::Dropped => {
                "the receiver dropped it, because its deadline had passed, or the receiver has no \
                 such method, refuses it, is leaving, or is exhausted (`held_max`)"
            }
            Self::Closed => "the connection ended",
            Self::Unconfirmed => "the receiver runs a release that confirms no one-way messages",
        })
    }
}
