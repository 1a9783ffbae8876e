//! How far the one-way messages of a link have got.

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{MailboxProgress, Request, RequestError};
use chinwag_core::time::Now;

use super::State;
use crate::base::losses::Losses;

/// What a link keeps once it has been given a one-way message.
pub(in crate::link) struct Mail {
    pub(in crate::link) peer: NodeId,
    /// Whether a later link has taken its place.
    pub(in crate::link) is_replaced: bool,
    /// Whether it has no more messages to send, and is out of the order.
    pub(in crate::link) is_done: bool,
    /// What waiting senders have been told.
    pub(in crate::link) told: MailboxProgress,
}

/// What has changed about the messages of a link, to be acted on while nothing is locked.
pub(in crate::link) struct MailNews {
    pub(in crate::link) peer: NodeId,
    pub(in crate::link) sent: u64,
    pub(in crate::link) settled: u64,
    pub(in crate::link) is_done: bool,
}

/// A message that a link has taken.
pub(crate) enum Posted {
    /// Its sender has nothing to wait for.
    Accepted,
    /// It waits under this number.
    Waiting(u64),
    /// The peer has no mailbox, so there is nothing to wait on. The message was not taken.
    NoMailbox,
}

impl State {
    pub(in crate::link) fn post(
        &mut self,
        now: Now,
        request: Request<'_>,
        is_awaited: bool,
    ) -> Result<Posted, RequestError> {
        self.admit_call()?;
        if self.mail.as_ref().is_some_and(|mail| mail.is_replaced) {
            return Err(RequestError::GoingAway);
        }
        let posted = if !is_awaited {
            self.machine.one_way(now, request).map(|()| Posted::Accepted)?
        } else if self.machine.peer().is_some() && !self.machine.has_reports() {
            return Ok(Posted::NoMailbox);
        } else {
            let number = self.machine.await_one_way(now, request)?;
            let is_sent = self.machine.mailbox().sent > number;
            if is_sent { Posted::Accepted } else { Posted::Waiting(number) }
        };
        self.used_at = now.mono;
        Ok(posted)
    }

    /// Returns what has become of the link's messages since the last time, and records losses. So
    /// whoever learns that a message is settled also finds its loss.
    #[inline]
    pub(in crate::link) fn mail_news(&mut self, now: Now, losses: &Losses) -> Option<MailNews> {
        let mail = self.mail.as_mut().filter(|mail| !mail.is_done)?;
        let progress = self.machine.mailbox();
        let told = std::mem::replace(&mut mail.told, progress);
        if let Some(why) = progress.loss.filter(|_| progress.lost > told.lost) {
            losses.add(mail.peer, progress.lost - told.lost, why);
        }
        let MailboxProgress { accepted, sent, settled, .. } = progress;
        if settled != told.settled {
            self.used_at = now.mono;
        }
        mail.is_done = self.machine.is_closed() || mail.is_replaced && settled == accepted;
        let (peer, is_done) = (mail.peer, mail.is_done);
        let sent = if is_done { u64::MAX } else { sent };
        (is_done || progress != told).then_some(MailNews { peer, sent, settled, is_done })
    }
}
