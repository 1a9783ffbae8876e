//! One *turn* of the scheduler: which flow sends next, and how much (`docs/protocol.md` §5.10.5,
//! §5.16.2).
//!
//! A *flow* is the send queue of one call or mailbox. A *lane* is a slot for a message that is sent
//! in fragments.

use super::flow::{Key, UnderWay};
use super::lanes::LAST_LANE_LEN_MAX;
use super::{Owner, SendScheduler};
use crate::rpc::types::ids::CallId;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::sizes::{charge_of, padded};
use crate::rpc::wire::frame::{FLAG_MORE, FrameHeader, Kind, lane_flags};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::rpc::wire::message::Message;
use crate::time::Instant;

/// The result of letting one call or mailbox send some of its queued data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FlowStep {
    /// The call whose request started in this turn, and the request's offset in the outgoing byte
    /// stream.
    pub(crate) began: Option<(CallId, u64)>,
    pub(crate) priority: Priority,
}

impl SendScheduler {
    /// Moves data of the next ready flow to `frame_buffer`: at most `len_max` bytes of bodies, plus
    /// their headers. Returns `None` if no flow can send.
    pub(crate) fn turn(
        &mut self,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        len_max: usize,
    ) -> Option<FlowStep> {
        self.lanes.send_aborts(frame_buffer);

        // Either priority gets the turn that the other cannot use.
        let order = if self.is_background_due(frame_buffer.position()) {
            [Priority::Background, Priority::Normal]
        } else {
            [Priority::Normal, Priority::Background]
        };
        order.into_iter().find_map(|priority| self.turn_among(priority, now, frame_buffer, len_max))
    }

    fn is_background_due(&self, position: u64) -> bool {
        self.rotations.background.flow_count > 0 && self.background_share.is_due(position)
    }

    /// Gives the turn to the next flow of this `priority` that can send.
    #[inline]
    fn turn_among(
        &mut self,
        priority: Priority,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        len_max: usize,
    ) -> Option<FlowStep> {
        if self.rotations[priority].flow_count == 0 {
            return None;
        }
        self.rotations[priority].reconsider_late(now, &self.flows);

        let start = frame_buffer.position();
        while let Some(key) = self.rotations[priority].next(&self.flows, &self.lanes) {
            if key.flow(&self.flows).is_none() || self.put_last_if_late(now, key) {
                continue;
            }

            let len_max = len_max.clamp(16, self.turn_len_of(key, priority));
            let Some(step) = self.turn_of(key, priority, now, frame_buffer, len_max) else {
                continue;
            };

            self.turned_at = frame_buffer.position();
            if priority == Priority::Background {
                self.background_share.handle_turn(start, self.turned_at);
            }
            return Some(step);
        }
        None
    }

    /// Returns the most bytes that the flow `key` may send before the next flow has its turn.
    fn turn_len_of(&self, key: Key, priority: Priority) -> usize {
        let other_priority = match priority {
            Priority::Normal => Priority::Background,
            Priority::Background => Priority::Normal,
        };
        let ring = &self.rotations[priority].ring;

        if self.has_ready_flow_of(other_priority) {
            // Short turns keep the shares of the two priorities exact.
            self.turn_len
        } else if ring.is_empty() {
            // No other flow is ready.
            usize::MAX
        } else if ring.iter().chain([&key]).all(|&key| self.is_very_long(key)) {
            // No message would be complete after a shorter turn.
            LAST_LANE_LEN_MAX.max(self.turn_len)
        } else {
            self.turn_len
        }
    }

    /// Returns whether the first message of the flow `key` has more than [`LAST_LANE_LEN_MAX`]
    /// bytes (256 KiB) left to send.
    fn is_very_long(&self, key: Key) -> bool {
        key.flow(&self.flows).is_some_and(|flow| flow.unsent_len_of_first() > LAST_LANE_LEN_MAX)
    }

    /// Puts the flow `key` behind the others of its priority if its request or response has not
    /// begun and would arrive too late (§5.12.12). Returns whether it did.
    fn put_last_if_late(&mut self, now: Instant, key: Key) -> bool {
        let flow = self.flow(key.at);
        let priority = flow.priority;
        let Some(since) = flow.since else { return false };

        // A flow goes last only once, so that it is sent when nothing else waits.
        let may_go_last = flow.under_way.is_none() && !flow.has_gone_last;
        if !may_go_last || !self.rotations[priority].late.is_late(now.since(since)) {
            return false;
        }

        self.flow_mut(key.at).has_gone_last = true;
        self.rotations[priority].late.flows.push_back((key, since));
        true
    }

    /// Moves about `len_max` bytes of the flow `key` to `frame_buffer`, then reschedules the flow
    /// or removes it if empty. Returns `None` if it sent nothing, because it waits for credit or
    /// for a lane.
    fn turn_of(
        &mut self,
        key: Key,
        priority: Priority,
        now: Instant,
        frame_buffer: &mut FrameBuffer,
        len_max: usize,
    ) -> Option<FlowStep> {
        let whole_len_max = self.whole_len_max();
        let mut len_left = len_max;
        let mut step = FlowStep { began: None, priority };
        let mut has_sent = false;

        loop {
            if self.flow(key.at).under_way.is_some() {
                let fragment_len = self.send_fragment(key.at, frame_buffer, len_left);
                len_left = len_left.saturating_sub(fragment_len);
                has_sent |= fragment_len > 0;

                // The turn is used up if the message is still incomplete.
                if self.flow(key.at).under_way.is_some() {
                    self.rotations[priority].ring.push_back(key);
                    break;
                }
            }

            let Some(message) = self.flow(key.at).queue.front() else {
                self.remove(key.at, &mut frame_buffer.trash);
                break;
            };
            let len = message.content.len();
            let frame_len = padded(len) + FrameHeader::LEN;
            let is_request = message.header.kind == Kind::Request;
            let takes_credit = message.takes_credit();
            let needs_lane = len > whole_len_max;

            // A further message joins the turn only if it fits whole.
            if has_sent && (needs_lane || frame_len > len_left) {
                self.rotations[priority].ring.push_back(key);
                break;
            }

            let lane = if needs_lane { self.lanes.free_for(priority, len) } else { None };
            if needs_lane && lane.is_none() {
                self.rotations[priority].laneless.push_back(key);
                break;
            }

            // A response uses credit for its whole length when it starts (§5.12.1).
            if takes_credit {
                if !self.answers.is_open() {
                    self.park(key, priority);
                    break;
                }
                self.answers.begin(charge_of(len));
            }

            if is_request && let Owner::Call(call) = self.flow(key.at).owner {
                step.began = Some((call, frame_buffer.position()));
            }
            match lane {
                // The fragments follow at the top of the loop.
                Some(lane) => self.send_head(key.at, lane, now, frame_buffer),
                None => {
                    self.send_whole(key.at, now, frame_buffer);
                    len_left = len_left.saturating_sub(frame_len);
                }
            }
            has_sent = true;
        }

        has_sent.then_some(step)
    }

    /// Returns the largest body, in bytes, that is sent unfragmented. It is 1.25 times the fragment
    /// length, to avoid a tiny second fragment (§5.10.1).
    fn whole_len_max(&self) -> usize {
        self.turn_len + self.turn_len / 4
    }

    /// Suspends the flow `key` until the peer grants credit for the response at its front.
    fn park(&mut self, key: Key, priority: Priority) {
        let flow = self.flow_mut(key.at);
        flow.is_parked = true;
        let len = flow.queue.front().map_or(0, Message::len);

        let rotation = &mut self.rotations[priority];
        rotation.queued_bytes.parked += len;
        rotation.parked.push_back(key);
    }

    /// Moves the first message of the flow `at` to `frame_buffer`, in one frame.
    fn send_whole(&mut self, at: u32, now: Instant, frame_buffer: &mut FrameBuffer) {
        let flow = self.flows.get_mut(at as usize).expect("a flow that was found");
        let Some(message) = flow.queue.front_mut() else { return };

        self.rotations[flow.priority].queued_bytes.sub(message, message.len());
        frame_buffer.whole(now, message);
        flow.queue.pop_front();
        flow.since = None;
    }

    /// Takes `lane` for the first message of the flow `at`, and writes the frame that announces its
    /// fragments.
    fn send_head(&mut self, at: u32, lane: u8, now: Instant, frame_buffer: &mut FrameBuffer) {
        let flow = self.flows.get_mut(at as usize).expect("a flow that was found");
        let Some(message) = flow.queue.front_mut() else { return };

        self.lanes.take(lane);
        flow.under_way = Some(UnderWay { lane, unsent_len: message.content.len() });

        message.header.flags |= FLAG_MORE | lane_flags(lane);
        frame_buffer.head(now, message);
        self.rotations[flow.priority].queued_bytes.sub(message, FrameHeader::LEN);
    }

    /// Moves the next fragment of the first message in the flow `at` to `frame_buffer`, and returns
    /// its length: at most `len_max` bytes.
    fn send_fragment(&mut self, at: u32, frame_buffer: &mut FrameBuffer, len_max: usize) -> usize {
        let flow = self.flows.get_mut(at as usize).expect("a flow that was found");
        let Some(UnderWay { lane, unsent_len }) = flow.under_way else { return 0 };
        let Some(message) = flow.queue.front_mut() else { return 0 };

        // The length of every fragment but the last is a multiple of 16.
        let len = unsent_len.min(len_max & !15);
        if len == 0 {
            return 0;
        }
        frame_buffer.fragment(lane, len, &mut message.content);
        self.rotations[flow.priority].queued_bytes.sub(message, len);

        if len < unsent_len {
            flow.under_way = Some(UnderWay { lane, unsent_len: unsent_len - len });
        } else {
            flow.under_way = None;
            flow.since = None;
            flow.queue.pop_front();
            self.lanes.release(lane);
        }
        len
    }
}
