//! [`SendScheduler`]: schedules stream chunks and large bodies so that they do not delay small
//! messages (`docs/protocol.md` §5.10).
//!
//! ```text
//!   messages --> flow of their call --> ring: turns --> frame buffer, at the next write
//!                                        |  ^   ^
//!                      no credit: parked -  |   - no lane: queued
//! ```
//!
//! A [`Flow`] is the send queue of one call or mailbox. Flows are served round-robin. In one
//! *turn*, a flow sends one fragment, or as many whole messages as fit into a fragment's length. If
//! only very long messages are queued, a turn fills the write, so that the peer reads less often.
//!
//! A *lane* is one of a few numbered slots for messages that are sent in fragments. A message keeps
//! its lane until it is complete. Without that limit, many half-received messages would fill the
//! peer's memory.

mod late;
mod message;
mod outgoing;

use alloc::collections::VecDeque;

use hashbrown::HashTable;

use crate::rpc::flow::credit::{Outflow, TakenBack};
use crate::rpc::types::config::Config;
use crate::rpc::types::ids::CallId;
use crate::rpc::types::sizes::{LANES, charge_of, padded};
use crate::rpc::types::trash::Trash;
use crate::rpc::wire::frame::{FLAG_ABORT, FLAG_MORE, FrameHeader, Kind, lane_flags};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::message::Message;
use crate::slots::Slots;
use crate::time::Instant;
use late::LateFlows;
pub(crate) use message::Owner;
use message::{Queue, QueuedBytes, hash};
pub(crate) use outgoing::Outgoing;

/// The largest message, in bytes, that may take the last free lane. That lane is kept for messages
/// that finish quickly (§5.10.5).
const LAST_LANE_LEN_MAX: usize = 256 * 1024;

/// The queued messages of one call or mailbox, which are sent in order (`docs/protocol.md`
/// §5.10.7).
#[derive(Debug)]
struct Flow {
    owner: Owner,
    /// A serial number that distinguishes this flow from earlier ones at the same table index.
    serial: u32,
    queue: Queue,
    /// The progress of the first message, while it is being sent in fragments.
    under_way: Option<UnderWay>,
    /// Whether the first message is a response that waits for credit.
    is_parked: bool,
    /// The time at which the flow was created, if it began with a request or a response. It is
    /// cleared when that message is sent.
    since: Option<Instant>,
    /// Whether the flow has been put behind all others for being late.
    has_gone_last: bool,
}

/// A message that is partly sent.
#[derive(Clone, Copy, Debug)]
struct UnderWay {
    lane: u8,
    unsent_len: usize,
}

/// A reference to a flow: its index in the table, and its serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key {
    at: u32,
    serial: u32,
}

/// The result of letting one call or mailbox send some of its queued data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FlowStep {
    /// The call whose request started in this turn, and the request's offset in the outgoing byte
    /// stream.
    pub(crate) began: Option<(CallId, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct SendScheduler {
    flows: Slots<Flow>,
    /// Indexes into `flows`, to find the flow of a call or mailbox by its hash.
    index: HashTable<u32>,
    /// The round-robin order of the flows that are ready to send. Keys of removed flows are
    /// skipped.
    ring: VecDeque<Key>,
    /// Flows whose first message must be fragmented, and waits because too many others are partly
    /// sent.
    laneless: VecDeque<Key>,
    /// Flows whose first message is a response that waits for the peer's credit.
    parked: VecDeque<Key>,
    late: LateFlows,
    /// A bit mask of the lanes in use.
    lanes: u8,
    /// A bit mask of the lanes whose message has to be aborted.
    aborts: u8,
    lanes_max: u8,
    turn_len: usize,
    outbound_len_max: usize,
    queued_bytes: QueuedBytes,
    serial: u32,
    /// The offset in the outgoing byte stream at which a flow last sent, or became ready while no
    /// other was. It shows how long small messages have delayed the flows.
    turned_at: u64,
    /// The credit that the peer has granted for large responses.
    answers: Outflow,
    /// The number of the peer's calls that have a response or chunk queued.
    inbound_count: u32,
}

impl SendScheduler {
    pub(crate) fn new(config: &Config) -> Self {
        let &Config {
            fragment_len: turn_len, interleaved_max: lanes_max, outbound_len_max, ..
        } = config;
        Self { lanes_max, turn_len, outbound_len_max, ..Self::default() }
    }

    /// Returns the queued bytes of all calls and mailboxes, counting bodies and frame headers.
    pub(crate) fn len(&self) -> usize {
        self.queued_bytes.all
    }

    /// Returns whether another large message might have to wait for a lane, because there are at
    /// least as many flows as lanes.
    pub(crate) fn are_lanes_wanted(&self) -> bool {
        self.flows.count() >= u32::from(self.lanes_max)
    }

    /// Returns the queued bytes that wait for the socket: all but the responses that wait for
    /// credit.
    pub(crate) fn socket_len(&self) -> usize {
        self.queued_bytes.all - self.queued_bytes.parked
    }

    /// Returns the queued bytes of responses.
    pub(crate) fn answers_len(&self) -> usize {
        self.queued_bytes.answers
    }

    /// Returns the number of the peer's calls that have a response or chunk queued.
    pub(crate) fn inbound_count(&self) -> u32 {
        self.inbound_count
    }

    /// Returns the number of flows that are ready to send. It may include removed ones.
    pub(crate) fn ready_count(&self) -> u32 {
        u32::try_from(self.ring.len()).unwrap_or(u32::MAX)
    }

    /// Returns whether any queued data, or the abort of a partly sent message, may be ready to
    /// send.
    #[inline]
    pub(crate) fn is_ready(&self) -> bool {
        !self.ring.is_empty()
            || self.aborts != 0
            || self.has_lane_for_waiting()
            || !self.late.flows.is_empty()
    }

    /// Returns whether `owner` has any queued messages.
    #[inline]
    pub(crate) fn has(&self, owner: Owner) -> bool {
        !self.index.is_empty() && self.find(owner).is_some()
    }

    /// Returns whether the request of this call is still queued, wholly or in part.
    pub(crate) fn has_request(&self, owner: Owner) -> bool {
        self.find(owner).is_some_and(|at| self.flow(at).has_request())
    }

    /// Returns whether any request or one-way message is still queued, wholly or in part.
    pub(crate) fn has_new_calls(&self) -> bool {
        self.flows.iter().any(Flow::has_new_call)
    }

    /// Returns whether queued chunks or large bodies must be sent next, because three fragment
    /// lengths of small messages have overtaken them (§5.10.6). `position` is the frame buffer's
    /// current offset.
    #[inline]
    pub(crate) fn is_overdue(&self, position: u64) -> bool {
        self.is_ready() && position - self.turned_at >= 3 * self.turn_len as u64
    }

    /// Appends `message` to the flow of `owner`, creating it if needed. `position` is the frame
    /// buffer's current offset.
    fn push(&mut self, now: Instant, owner: Owner, message: Message, position: u64) {
        if !self.is_ready() {
            self.turned_at = position;
        }
        let len = message.len();
        self.queued_bytes.add(&message, len);
        if let Some(at) = self.find(owner) {
            self.flow_mut(at).queue.push_back(message);
            return;
        }
        self.serial = self.serial.wrapping_add(1);
        let since = matches!(message.header.kind, Kind::Request | Kind::Response).then_some(now);
        let serial = self.serial;
        let flow = Flow {
            owner,
            serial,
            queue: Queue::new(message),
            under_way: None,
            is_parked: false,
            since,
            has_gone_last: false,
        };
        let at = self.flows.insert(flow);
        self.ring.push_back(Key { at, serial });
        self.inbound_count += u32::from(matches!(owner, Owner::Inbound(_)));
        let flows = &self.flows;
        let hash_of = |&at: &u32| flows.get(at as usize).map_or(0, |flow| hash(flow.owner));
        self.index.insert_unique(hash(owner), at, hash_of);
    }

    /// Sets the initial credit for large responses to the `window` bytes from the peer's hello.
    pub(crate) fn open_answers(&mut self, window: u32) {
        self.answers = Outflow::new(window);
    }

    /// Raises the cumulative credit for large responses to `total` bytes, and reschedules the
    /// responses that waited for it. Fails if `total` is lower than before.
    pub(crate) fn grant_answers(&mut self, total: u64) -> Result<(), &'static str> {
        self.answers.raise(total).map_err(|TakenBack| TakenBack::RULE)?;
        for key in core::mem::take(&mut self.parked) {
            if key.flow(&self.flows).is_some() {
                self.flow_mut(key.at).is_parked = false;
                self.ring.push_back(key);
            }
        }
        self.queued_bytes.parked = 0;
        Ok(())
    }

    fn flow(&self, at: u32) -> &Flow {
        self.flows.get(at as usize).expect("a flow that was found")
    }

    fn flow_mut(&mut self, at: u32) -> &mut Flow {
        self.flows.get_mut(at as usize).expect("a flow that was found")
    }

    /// Moves data of the next ready flow to `frame_buffer`: at most `len_max` bytes of bodies, plus
    /// their headers. Returns `None` if no flow can send.
    pub(crate) fn turn(
        &mut self,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        len_max: usize,
    ) -> Option<FlowStep> {
        self.send_aborts(frame_buffer);
        if self.late.is_refuted(now, |key| key.flow(&self.flows).is_some()) {
            // Callers wait longer than estimated, so the postponed flows go first again.
            self.late.reset().rev().for_each(|key| self.ring.push_front(key));
        }
        while let Some(key) = self.next() {
            if key.flow(&self.flows).is_none() {
                continue;
            }
            if self.put_last_if_late(now, key) {
                continue;
            }
            let len_max = len_max.clamp(16, self.turn_len_of(key));
            let Some(turn) = self.turn_of(key, now, frame_buffer, len_max) else {
                continue;
            };
            self.turned_at = frame_buffer.position();
            return Some(turn);
        }
        None
    }

    /// Returns the most bytes that the flow `key` may send before the next flow has its turn.
    fn turn_len_of(&self, key: Key) -> usize {
        if self.ring.is_empty() {
            // No other flow is ready.
            usize::MAX
        } else if self.ring.iter().chain([&key]).all(|&key| self.is_very_long(key)) {
            // No message would be complete after a shorter turn.
            LAST_LANE_LEN_MAX.max(self.turn_len)
        } else {
            self.turn_len
        }
    }

    /// Puts the flow `key` behind all others if its request or response has not begun and would
    /// arrive too late. Returns whether it did.
    fn put_last_if_late(&mut self, now: Instant, key: Key) -> bool {
        let flow = self.flow(key.at);
        let Some(since) = flow.since else { return false };
        if flow.under_way.is_some() || flow.has_gone_last || !self.late.is_late(now.since(since)) {
            return false;
        }
        self.flow_mut(key.at).has_gone_last = true;
        self.late.flows.push_back((key, since));
        true
    }

    /// Records that the call `owner` is given up, in case its request or response is still queued.
    pub(crate) fn handle_given_up(&mut self, now: Instant, owner: Owner) {
        if let Some(since) = self.find(owner).and_then(|at| self.flow(at).since) {
            self.late.handle_given_up(now.since(since));
        }
    }

    /// Returns whether the first message of the flow `key` has more than [`LAST_LANE_LEN_MAX`]
    /// bytes (256 KiB) left to send.
    fn is_very_long(&self, key: Key) -> bool {
        let Some(flow) = key.flow(&self.flows) else { return false };
        let Some(first) = flow.queue.front() else { return false };
        flow.under_way.map_or(first.content.len(), |it| it.unsent_len) > LAST_LANE_LEN_MAX
    }

    /// Moves about `len_max` bytes of the flow `key` to `frame_buffer`, then reschedules the flow
    /// or removes it if empty. Returns `None` if it sent nothing, because it waits for credit or
    /// for a lane.
    fn turn_of(
        &mut self,
        key: Key,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        len_max: usize,
    ) -> Option<FlowStep> {
        let whole_len_max = self.whole_len_max();
        let mut left = len_max;
        let mut turn = FlowStep { began: None };
        let mut has_sent = false;
        loop {
            if self.flow(key.at).under_way.is_some() {
                let piece = self.continue_first(key.at, frame_buffer, left);
                left = left.saturating_sub(piece);
                has_sent |= piece > 0;
                if self.flow(key.at).under_way.is_some() {
                    self.ring.push_back(key);
                    break;
                }
            }
            let Some(message) = self.flow_mut(key.at).queue.front_mut() else {
                self.remove(key.at, &mut frame_buffer.trash);
                break;
            };
            let len = message.content.len();
            let is_long = len > whole_len_max;
            let need = padded(len) + FrameHeader::LEN;
            if has_sent && (is_long || need > left) {
                self.ring.push_back(key);
                break;
            }
            let kind = message.header.kind;
            let is_answer = message.takes_credit();
            if is_long && !self.has_lane(len) {
                self.laneless.push_back(key);
                break;
            }
            if is_answer && !self.answers.is_open() {
                self.park(key);
                break;
            }
            // A response uses credit for its whole length when it starts (§5.12.1).
            if is_answer {
                self.answers.begin(charge_of(len));
            }
            if kind == Kind::Request
                && let Owner::Call(call) = self.flow(key.at).owner
            {
                turn.began = Some((call, frame_buffer.position()));
            }
            self.begin_first(key.at, now, frame_buffer, is_long);
            has_sent = true;
            // A long message is counted by its fragments, at the top of the loop.
            if !is_long {
                left = left.saturating_sub(need);
            }
        }
        has_sent.then_some(turn)
    }

    /// Suspends the flow `key` until the peer grants credit for the response at its front.
    fn park(&mut self, key: Key) {
        let flow = self.flow_mut(key.at);
        flow.is_parked = true;
        let len = flow.queue.front().map_or(0, Message::len);
        self.queued_bytes.parked += len;
        self.parked.push_back(key);
    }

    /// Returns the largest body, in bytes, that is sent unfragmented. It is 1.25 times the fragment
    /// length, to avoid a tiny second fragment (`docs/protocol.md` §5.10.1).
    fn whole_len_max(&self) -> usize {
        self.turn_len + self.turn_len / 4
    }

    /// Moves the first message of the flow `at` to `frame_buffer`. If `is_long`, only takes a lane
    /// and writes the opening frame; the fragments follow later.
    fn begin_first(
        &mut self,
        at: u32,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        is_long: bool,
    ) {
        let flow = self.flows.get_mut(at as usize).expect("a flow that was found");
        let Some(message) = flow.queue.front_mut() else { return };
        let len = message.content.len();
        if is_long {
            let lane = (0..LANES)
                .find(|lane| self.lanes & 1 << lane == 0)
                .expect("a lane is free, it was asked before");
            self.lanes |= 1 << lane;
            message.header.flags |= FLAG_MORE | lane_flags(lane);
            frame_buffer.head(now, message);
            flow.under_way = Some(UnderWay { lane, unsent_len: len });
            self.queued_bytes.sub(message, FrameHeader::LEN);
        } else {
            self.queued_bytes.sub(message, message.len());
            frame_buffer.whole(now, message);
            flow.queue.pop_front();
            flow.since = None;
        }
    }

    /// Moves the next fragment of the first message in the flow `at` to `frame_buffer`, and returns
    /// its length: at most `len_max` bytes.
    fn continue_first(&mut self, at: u32, frame_buffer: &mut FrameBuffer, len_max: usize) -> usize {
        let flow = self.flows.get_mut(at as usize).expect("a flow that was found");
        let Some(UnderWay { lane, unsent_len }) = flow.under_way else { return 0 };
        let Some(message) = flow.queue.front_mut() else { return 0 };
        // The length of every fragment but the last is a multiple of 16.
        let piece = unsent_len.min(len_max & !15);
        if piece == 0 {
            return 0;
        }
        frame_buffer.fragment(lane, piece, &mut message.content);
        self.queued_bytes.sub(message, piece);
        flow.under_way = Some(UnderWay { lane, unsent_len: unsent_len - piece });
        if piece == unsent_len {
            flow.under_way = None;
            flow.since = None;
            flow.queue.pop_front();
            self.lanes &= !(1 << lane);
        }
        piece
    }

    /// Discards the queued messages of an ended call, and aborts a partly sent one (§5.10.8). Their
    /// buffers go to `trash`, to be dropped outside locks. Returns whether the call's request was
    /// not completely sent.
    pub(crate) fn drop_call(&mut self, owner: Owner, trash: &mut Trash) -> bool {
        let Some(at) = self.find(owner) else { return false };
        let flow = self.flow(at);
        let has_request = flow.has_request();
        if let Some(UnderWay { lane, .. }) = flow.under_way {
            self.aborts |= 1 << lane;
        }
        self.remove(at, trash);
        has_request
    }

    /// Resets the scheduler, and moves the buffers of all queued messages to `trash`, to be dropped
    /// outside locks.
    pub(crate) fn clear(&mut self, config: &Config, trash: &mut Trash) {
        for flow in self.flows.drain() {
            flow.queue.into_messages().for_each(|message| message.content.discard(trash));
        }
        *self = Self::new(config);
    }

    fn send_aborts(&mut self, frame_buffer: &mut FrameBuffer) {
        for lane in 0..LANES {
            if self.aborts & 1 << lane != 0 {
                let flags = FLAG_ABORT | lane_flags(lane);
                frame_buffer
                    .plain(FrameHeader { flags, ..FrameHeader::new(Kind::Fragment, 0) }, &[]);
                self.aborts &= !(1 << lane);
                self.lanes &= !(1 << lane);
            }
        }
    }

    /// Returns whether a lane is free for a message of `len` bytes. The last lane is kept for
    /// messages of at most 256 KiB, which finish quickly (§5.10.5).
    fn has_lane(&self, len: usize) -> bool {
        let max = match self.lanes_max {
            max @ 2.. if len > LAST_LANE_LEN_MAX => max - 1,
            max => max,
        };
        self.lanes.count_ones() < u32::from(max)
    }

    /// Returns whether any large message that waits for a lane can get one now.
    #[inline]
    fn has_lane_for_waiting(&self) -> bool {
        !self.laneless.is_empty() && self.laneless.iter().any(|&key| self.fits_lane(key))
    }

    fn fits_lane(&self, key: Key) -> bool {
        let first = key.flow(&self.flows).and_then(|flow| flow.queue.front());
        first.is_none_or(|first| self.has_lane(first.content.len()))
    }

    /// Dequeues the flow that sends next. A flow that waited for a lane and can now get one goes
    /// first.
    fn next(&mut self) -> Option<Key> {
        if let Some(at) = self.laneless.iter().position(|&key| self.fits_lane(key)) {
            return self.laneless.remove(at);
        }
        self.ring.pop_front().or_else(|| Some(self.late.flows.pop_front()?.0))
    }

    fn find(&self, owner: Owner) -> Option<u32> {
        if self.index.is_empty() {
            return None;
        }
        self.index.find(hash(owner), |&at| self.flow(at).owner == owner).copied()
    }

    /// Removes the flow at index `at`. Its remaining buffers go to `trash`, to be dropped outside
    /// locks.
    fn remove(&mut self, at: u32, trash: &mut Trash) {
        let owner = self.flow(at).owner;
        if let Ok(entry) = self.index.find_entry(hash(owner), |&other| other == at) {
            entry.remove();
        }
        let Some(flow) = self.flows.remove_if(at, |_| true) else { return };
        self.inbound_count -= u32::from(matches!(owner, Owner::Inbound(_)));
        for (nth, message) in flow.queue.into_messages().enumerate() {
            let left = match flow.under_way {
                Some(under_way) if nth == 0 => under_way.unsent_len,
                _ => message.len(),
            };
            self.queued_bytes.sub(&message, left);
            if flow.is_parked && nth == 0 {
                self.queued_bytes.parked -= left;
            }
            message.content.discard(trash);
        }
        if self.index.is_empty() {
            self.late = LateFlows::default();
        }
        self.sweep();
    }

    /// Purges the keys of removed flows from the scheduling lists, once they far outnumber the live
    /// ones. Otherwise calls that are cancelled while the socket is blocked could fill memory with
    /// keys.
    fn sweep(&mut self) {
        let live = self.flows.count() as usize;
        let keys =
            self.ring.len() + self.laneless.len() + self.parked.len() + self.late.flows.len();
        if keys <= 2 * live + 64 {
            return;
        }
        let is_live = |key: &Key| key.flow(&self.flows).is_some();
        self.ring.retain(is_live);
        self.laneless.retain(is_live);
        self.parked.retain(is_live);
        self.late.flows.retain(|(key, _)| is_live(key));
    }
}

impl Key {
    /// Returns the flow that this key refers to, or `None` if it was removed.
    fn flow(self, flows: &Slots<Flow>) -> Option<&Flow> {
        flows.get(self.at as usize).filter(|flow| flow.serial == self.serial)
    }
}

impl Flow {
    fn has_request(&self) -> bool {
        self.queue.front().is_some_and(|message| message.header.kind == Kind::Request)
    }

    fn has_new_call(&self) -> bool {
        let is_one = |kind| matches!(kind, Kind::Request | Kind::OneWay);
        self.queue.front().is_some_and(|message| is_one(message.header.kind))
    }
}
