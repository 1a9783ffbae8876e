//! [`Sender`]: this node's [`Channel`] to one mailbox of one run of a peer, and the link that
//! carries it (`docs/protocol.md` §5.6.2).

use alloc::sync::Arc;

use super::link::Link;
use super::links::Links;
use crate::endpoint::ConnectionId;
use crate::rpc::channel::{Carrier, Channel, DIAL_PAUSE};
use crate::rpc::{Loss, Method};
use crate::time::{Instant, Now};

#[derive(Debug)]
pub(super) struct Sender {
    pub(super) channel: Channel<Arc<Method>>,
    /// The link to which the channel is attached. It may have ended.
    link: Option<ConnectionId>,
    /// The link to which the channel waits to move.
    next: Option<ConnectionId>,
    /// Whether the peer's host has refused the dial of `next`.
    was_refused: bool,
    /// The time at which to look for a link again, if no event will prompt that.
    retry_at: Option<Instant>,
}

impl Sender {
    pub(super) fn new(channel: Channel<Arc<Method>>) -> Self {
        Self { channel, link: None, next: None, was_refused: false, retry_at: None }
    }

    /// Reads the latest receipt, runs the timers, and sends the messages that fit. `route` is the
    /// link that takes new calls to the peer. Returns whether the channel needs that link, or a new
    /// one.
    pub(super) fn pump(
        &mut self,
        now: Now,
        links: &mut Links,
        route: Option<ConnectionId>,
    ) -> bool {
        self.retry_at = None;
        if let Some(next) = self.next.and_then(|id| links.get(id)) {
            self.was_refused = next.was_refused;
        }
        let is_connected = route.and_then(|id| links.get(id)).and_then(Link::peer).is_some();

        let Some(link) = self.link.and_then(|id| links.get_mut(id)) else {
            self.channel.handle_timeout(now.mono);
            return self.channel.needs_connection(&Carrier::None, false, is_connected);
        };
        if !self.channel.is_idle() {
            link.note_use(now);
        }
        self.channel.hear(now.mono, &mut link.connection);
        self.channel.handle_timeout(now.mono);

        let is_open = !link.connection.is_closed();
        let queued_len = link.connection.queued_len();
        let mut carrier = if self.link == route && link.connection.takes_channels() {
            Carrier::Connection(&mut link.connection)
        } else if link.connection.finishes_channels() {
            Carrier::Finishing(&mut link.connection)
        } else {
            Carrier::None
        };
        self.channel.pump(now, &mut carrier);
        let needs_link = self.channel.needs_connection(&carrier, is_open, is_connected);

        if link.connection.queued_len() > queued_len {
            link.silence.expect_answer(now.mono);
        }
        needs_link
    }

    /// Moves to the link `id`, which leads to the channel's run, unless that is not ready or the
    /// move would lose messages that the present link may still confirm.
    pub(super) fn move_to(&mut self, now: Now, links: &mut Links, id: ConnectionId) {
        self.next = Some(id);
        self.was_refused = false;

        let Some(next) = links.get(id) else { return };
        let is_ready = next.peer().is_some() && next.connection.takes_channels();
        let is_safe = !self.is_link_open(links) || self.channel.can_move_to(&next.connection);
        if !is_ready || !is_safe {
            return;
        }

        self.detach(links);
        let Some(next) = links.get_mut(id) else { return };
        self.channel.attach(now.mono, &mut next.connection);
        self.link = self.next.take();
        self.pump(now, links, Some(id));
    }

    /// Has the sender look for a link again after a pause.
    pub(super) fn retry_later(&mut self, now: Now) {
        self.retry_at = Some(now.mono + DIAL_PAUSE);
    }

    /// Handles that this node is leaving, and its last dial to the peer has failed (§5.9.5).
    pub(super) fn handle_failed_dial(&mut self, now: Now, links: &mut Links) {
        if self.channel.redials_in_leave(now.mono, self.was_refused) {
            self.retry_later(now);
        } else {
            self.handle_unreachable(links, Loss::Closed);
        }
    }

    /// Gives the messages up, unless the present link may still confirm them. No other will come.
    pub(super) fn handle_unreachable(&mut self, links: &mut Links, why: Loss) {
        let awaits_receipt = self.is_link_open(links) && self.channel.awaits_receipt();
        if !awaits_receipt {
            self.channel.give_up(why);
            self.detach(links);
        }
    }

    /// Lets the present link close without waiting for this channel.
    fn detach(&mut self, links: &mut Links) {
        if let Some(link) = self.link.take().and_then(|id| links.get_mut(id)) {
            self.channel.detach(&mut link.connection);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.channel.poll_timeout().into_iter().chain(self.retry_at).min()
    }

    /// Returns whether the sender has neither a message nor a link, and so can be dropped.
    pub(super) fn is_spent(&self, links: &Links) -> bool {
        self.channel.is_idle() && !self.is_link_open(links)
    }

    fn is_link_open(&self, links: &Links) -> bool {
        self.link.and_then(|id| links.get(id)).is_some_and(|link| !link.connection.is_closed())
    }
}
