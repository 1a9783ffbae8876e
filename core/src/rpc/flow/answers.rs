//! [`Answers`]: the memory of large answers that wait for the socket (`docs/protocol.md` §5.12.7).
//!
//! Answers need no credit: a caller has asked for them. The window that the hello names is opened
//! for good when the first large one comes.

use alloc::sync::Arc;

use super::budget::{ALL_OF_IT, Budget, Charge};
use crate::rpc::types::config::Config;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::outbox::Outbox;

/// The number of the window in a grant.
pub(crate) const ANSWERS: u16 = 3;

#[derive(Debug)]
pub(crate) struct Answers {
    /// Bytes that may wait without drawing on the node.
    queued_max: usize,
    /// What waits beyond that, of the node's overflow. `None` if there is no node.
    beyond: Option<Charge>,
    pub(crate) has_granted: bool,
    pub(crate) is_grant_due: bool,
}

impl Answers {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        let beyond = node.and_then(|node| node.overflow()?.draw(0, ALL_OF_IT));
        Self { queued_max: config.answers_out_max, beyond, has_granted: false, is_grant_due: false }
    }

    /// Answers of `len` bytes in all are to wait. Returns whether there is memory for them.
    pub(crate) fn queue(&mut self, len: usize) -> bool {
        let beyond = len.saturating_sub(self.queued_max);
        self.beyond.as_mut().map_or(beyond == 0, |charge| charge.resize(beyond))
    }

    /// No more than `len` bytes wait any longer.
    #[inline]
    pub(crate) fn shrink(&mut self, len: usize) {
        if let Some(charge) = &mut self.beyond {
            charge.shrink(len.saturating_sub(self.queued_max));
        }
    }

    /// A large answer begins to arrive.
    pub(crate) fn begin(&mut self) {
        self.is_grant_due = !self.has_granted;
    }

    /// Sends the grant, if it is due.
    pub(crate) fn send_grant(&mut self, outbox: &mut Outbox) {
        if core::mem::take(&mut self.is_grant_due) {
            self.has_granted = true;
            let header = FrameHeader { code: ANSWERS, ..FrameHeader::new(Kind::Credit, 0) };
            outbox.plain(header, &u64::MAX.to_le_bytes());
        }
    }
}
