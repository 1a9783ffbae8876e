//! [`Rotation`]: the order in which the flows of one priority take turns (`docs/protocol.md`
//! §5.10.5).
//!
//! A *flow* is the send queue of one call or mailbox. A *lane* is a slot for a message that is sent
//! in fragments.

use alloc::collections::VecDeque;

use super::flow::{Flow, Key};
use super::lanes::Lanes;
use super::late::LateFlows;
use super::message::QueuedBytes;
use crate::slots::Slots;
use crate::time::Instant;

/// The flows of one priority. The lists may hold keys of removed flows, which are skipped.
#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// The round-robin order of the flows that are ready to send.
    pub(super) ring: VecDeque<Key>,
    /// Flows whose first message must be fragmented, and waits for a lane.
    pub(super) laneless: VecDeque<Key>,
    /// Flows whose first message is a response that waits for the peer's credit.
    pub(super) parked: VecDeque<Key>,
    pub(super) late: LateFlows,
    pub(super) queued_bytes: QueuedBytes,
    pub(super) flow_count: u32,
}

impl Rotation {
    /// Returns whether a flow may be ready to send.
    #[inline]
    pub(super) fn is_ready(&self, flows: &Slots<Flow>, lanes: &Lanes) -> bool {
        if self.flow_count == 0 {
            return false;
        }

        !self.ring.is_empty()
            || !self.late.flows.is_empty()
            || self.first_with_free_lane(flows, lanes).is_some()
    }

    /// Dequeues the flow that sends next. A flow that has waited for a lane and can now get one
    /// goes first, and late flows go last.
    #[inline]
    pub(super) fn next(&mut self, flows: &Slots<Flow>, lanes: &Lanes) -> Option<Key> {
        if let Some(index) = self.first_with_free_lane(flows, lanes) {
            return self.laneless.remove(index);
        }
        if let Some(key) = self.ring.pop_front() {
            return Some(key);
        }

        let (key, _since) = self.late.flows.pop_front()?;
        Some(key)
    }

    /// Returns the index in `laneless` of the first flow that can get a lane, or was removed.
    #[inline]
    fn first_with_free_lane(&self, flows: &Slots<Flow>, lanes: &Lanes) -> Option<usize> {
        if self.laneless.is_empty() {
            return None;
        }

        let has_lane =
            |flow: &Flow| lanes.free_for(flow.priority, flow.unsent_len_of_first()).is_some();
        self.laneless.iter().position(|key| key.flow(flows).is_none_or(has_lane))
    }

    /// Lets the late flows go first again if their callers wait longer than was estimated
    /// (§5.12.12).
    #[inline]
    pub(super) fn reconsider_late(&mut self, now: Instant, flows: &Slots<Flow>) {
        if self.late.is_refuted(now, |key| key.flow(flows).is_some()) {
            self.late.reset().rev().for_each(|key| self.ring.push_front(key));
        }
    }

    /// Records that a flow was removed from `flows`. Purges the keys of removed flows once they far
    /// outnumber the others. Otherwise calls that are cancelled while the socket is blocked could
    /// fill memory with keys.
    pub(super) fn handle_removed(&mut self, flows: &Slots<Flow>) {
        self.flow_count -= 1;
        if self.flow_count == 0 {
            // The backlog is over, so its estimate of the callers' patience is out of date.
            self.late = LateFlows::default();
            self.ring.clear();
            self.laneless.clear();
            self.parked.clear();
            return;
        }

        let key_count =
            self.ring.len() + self.laneless.len() + self.parked.len() + self.late.flows.len();
        if key_count <= 2 * self.flow_count as usize + 64 {
            return;
        }

        let is_live = |key: &Key| key.flow(flows).is_some();
        self.ring.retain(is_live);
        self.laneless.retain(is_live);
        self.parked.retain(is_live);
        self.late.flows.retain(|(key, _)| is_live(key));
    }
}
