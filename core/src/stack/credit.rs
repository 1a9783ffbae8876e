//! [`Credit`]: the capacity that an event uses until the user takes it (`docs/protocol.md` §5.12).

use super::links::Links;
use super::mailboxes::{Mailboxes, Taken};
use crate::endpoint::ConnectionId;
use crate::rpc::Held;
use crate::time::Now;

#[derive(Debug)]
pub(super) enum Credit {
    None,
    /// The memory of a chunk or a response.
    Held(ConnectionId, Held),
    /// A place in the window of a channel.
    Numbered(Taken),
}

impl Credit {
    /// Gives the capacity back to the peer.
    #[inline]
    pub(super) fn release(self, now: Now, links: &mut Links, mailboxes: &mut Mailboxes) {
        match self {
            Self::None => {}
            Self::Held(id, held) => {
                if let Some(link) = links.get_mut(id) {
                    link.connection.release(now, held);
                }
            }
            Self::Numbered(taken) => mailboxes.settle(now, links, taken),
        }
    }

    /// Returns the bytes of the window or budget that a chunk or a response uses.
    pub(super) const fn held_len(&self) -> usize {
        match self {
            Self::Held(_, held) => held.charge() as usize,
            _ => 0,
        }
    }
}
