//! The news that a link has for the outboxes that watch it.

use chinwag_core::time::Now;

use super::State;

/// The state of a link that its outboxes have last been woken for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::link) struct Mail {
    is_usable: bool,
    is_going_away: bool,
    is_closed: bool,
    has_hello: bool,
}

impl State {
    /// Whether a channel may send over the link, if that is usable.
    #[inline]
    pub(in crate::link) fn takes_messages(&self) -> bool {
        self.machine.takes_channels() && !self.refuses_calls
    }

    /// Returns whether the outboxes that watch the link have something new to look at.
    #[inline]
    pub(in crate::link) fn poll_mail(&mut self, now: Now, is_usable: bool) -> bool {
        let Some(told) = &mut self.mail else { return false };
        let mail = Mail {
            is_usable,
            is_going_away: self.machine.is_going_away(),
            is_closed: self.machine.is_closed(),
            has_hello: self.machine.peer().is_some(),
        };
        self.machine.poll_channels(now) | (std::mem::replace(told, mail) != mail)
    }
}
