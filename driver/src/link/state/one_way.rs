//! Detects the changes of a link that concern its shared channels, the senders of one-way messages.

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::time::Now;

use super::State;

/// The link's status when its shared channels (senders of one-way messages) were last woken. A
/// difference from the current status wakes them again.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::link) struct NotifiedStatus {
    is_usable: bool,
    is_going_away: bool,
    is_closed: bool,
    has_hello: bool,
}

impl State {
    /// Returns whether the connection is ready to send one-way messages. The caller must also check
    /// `Link::is_usable`.
    #[inline]
    pub(in crate::link) fn takes_messages(&self) -> bool {
        self.machine.takes_channels() && !self.refuses_calls
    }

    /// Returns whether the link's shared channels (senders of one-way messages) must be woken:
    /// since the last call, the link's status has changed, or a token, a receipt or capacity has
    /// arrived.
    #[inline]
    pub(in crate::link) fn poll_channel_news(&mut self, now: Now, is_usable: bool) -> bool {
        let Some(notified) = &mut self.notified_status else { return false };
        let status = NotifiedStatus {
            is_usable,
            is_going_away: self.machine.is_going_away(),
            is_closed: self.machine.is_closed(),
            has_hello: self.machine.peer().is_some(),
        };

        // Both steps change state, so neither may be skipped.
        let has_arrivals = self.machine.poll_channels(now);
        let has_changed = std::mem::replace(notified, status) != status;
        has_arrivals || has_changed
    }
}
