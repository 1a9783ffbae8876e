//! [`Lanes`]: the numbered slots of the messages that are being sent in fragments
//! (`docs/protocol.md` §5.10.5, §5.16.3).
//!
//! A message keeps its lane until it is complete. Without that limit, many half-received messages
//! would fill the peer's memory.

use crate::rpc::types::priority::Priority;
use crate::rpc::types::sizes::LANES;
use crate::rpc::wire::frame::{FLAG_ABORT, FrameHeader, Kind, lane_flags};
use crate::rpc::wire::frame_buffer::FrameBuffer;

/// The largest normal message, in bytes, that may take the last free lane. That lane is kept for
/// messages that finish quickly (§5.10.5).
pub(super) const LAST_LANE_LEN_MAX: usize = 256 * 1024;

/// The only lane of background messages. By default, normal messages do not use it. So a background
/// message, which may hold its lane eight times as long, makes no normal one wait.
const BACKGROUND_LANE: u8 = LANES - 1;

/// The state of all lanes of one direction.
#[derive(Debug, Default)]
pub(super) struct Lanes {
    /// A bit mask of the lanes in use.
    busy: u8,
    /// A bit mask of the lanes whose message has to be aborted.
    aborted: u8,
    /// The number of lanes that normal messages may use, counted from lane 0.
    normal_count: u8,
}

impl Lanes {
    pub(super) fn new(interleaved_max: u8) -> Self {
        Self { normal_count: interleaved_max, ..Self::default() }
    }

    /// Returns the number of lanes that messages of this `priority` may use.
    #[inline]
    pub(super) fn count_of(&self, priority: Priority) -> u8 {
        match priority {
            Priority::Normal => self.normal_count,
            Priority::Background => 1,
        }
    }

    /// Returns the lane that a message of `len` bytes may take now, if there is one.
    pub(super) fn free_for(&self, priority: Priority, len: usize) -> Option<u8> {
        let is_free = |lane: &u8| self.busy & (1 << lane) == 0;
        if priority == Priority::Background {
            return Some(BACKGROUND_LANE).filter(is_free);
        }

        let mut free_lanes = (0..self.normal_count).filter(is_free);
        let lane = free_lanes.next()?;

        let is_kept_for_short_messages = self.normal_count > 1 && free_lanes.next().is_none();
        if is_kept_for_short_messages && len > LAST_LANE_LEN_MAX {
            return None;
        }
        Some(lane)
    }

    pub(super) fn take(&mut self, lane: u8) {
        self.busy |= 1 << lane;
    }

    pub(super) fn release(&mut self, lane: u8) {
        self.busy &= !(1 << lane);
    }

    /// Marks the message on `lane` as given up. The lane stays busy until the abort is sent.
    pub(super) fn abort(&mut self, lane: u8) {
        self.aborted |= 1 << lane;
    }

    #[inline]
    pub(super) fn has_aborts(&self) -> bool {
        self.aborted != 0
    }

    /// Queues the abort of each message that was given up, and releases its lane (§5.10.3).
    #[inline]
    pub(super) fn send_aborts(&mut self, frame_buffer: &mut FrameBuffer) {
        if !self.has_aborts() {
            return;
        }

        let aborted = core::mem::take(&mut self.aborted);
        for lane in (0..LANES).filter(|lane| aborted & (1 << lane) != 0) {
            let flags = FLAG_ABORT | lane_flags(lane);
            frame_buffer.plain(FrameHeader { flags, ..FrameHeader::new(Kind::Fragment, 0) }, &[]);
            self.release(lane);
        }
    }
}
