//! One-way messages on their way out: how far those of a [`Link`] have got, and [`MailOrder`],
//! which keeps their order when one connection replaces another (`docs/protocol.md` §5.6.3).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{MailboxProgress, Request, RequestError};
use chinwag_core::time::{Instant, Now};

use super::handle::Link;
use super::state::mail::{Mail, MailNews, Posted};
use crate::base::sync::lock;

/// The links that carry one-way messages to each member, oldest first. Only the first sends, and
/// only the last accepts. It is locked before the state of a link.
#[derive(Default)]
pub(crate) struct MailOrder(Mutex<BTreeMap<NodeId, Carriers>>);

#[derive(Clone, Default)]
struct Carriers {
    links: VecDeque<Arc<Link>>,
    /// When one of them was last done.
    moved_at: Instant,
}

impl MailOrder {
    /// Gives `link` a message for `peer`. `is_awaited`: its sender waits until it is sent.
    pub(crate) fn post(
        &self,
        peer: NodeId,
        link: &Arc<Link>,
        now: Now,
        request: Request<'_>,
        is_awaited: bool,
    ) -> Result<Posted, RequestError> {
        let posted = {
            let mut state = link.state.lock();
            if state.mail.is_none() {
                drop(state);
                self.enlist(peer, link);
                state = link.state.lock();
            }
            state.post(now, request, is_awaited)?
        };
        link.bell.ring_after_unlock();
        Ok(posted)
    }

    /// Makes `link` the one that accepts messages for `peer`.
    fn enlist(&self, peer: NodeId, link: &Arc<Link>) {
        let replaced = {
            let mut order = lock(&self.0);
            {
                let mut state = link.state.lock();
                if state.mail.is_some() || state.machine.is_closed() {
                    return;
                }
                let told = MailboxProgress::default();
                state.mail = Some(Mail { peer, is_replaced: false, is_done: false, told });
                if order.contains_key(&peer) {
                    state.machine.pause_one_ways();
                }
            }
            let links = &mut order.entry(peer).or_default().links;
            let replaced = links.back().cloned();
            links.push_back(link.clone());
            if let Some(replaced) = &replaced
                && let Some(mail) = &mut replaced.state.lock().mail
            {
                mail.is_replaced = true;
            }
            replaced
        };
        if let Some(replaced) = replaced {
            replaced.bell.ring();
        }
    }

    /// Wakes the senders that `news` of `link` concerns, and lets the next link send if this one is
    /// done.
    pub(super) fn publish(&self, link: &Link, now: Now, news: &MailNews) {
        link.sent.advance(news.sent);
        link.settled.advance(news.settled);
        if !news.is_done {
            return;
        }
        let next = {
            let mut order = lock(&self.0);
            let Some(Carriers { links, moved_at }) = order.get_mut(&news.peer) else { return };
            *moved_at = now.mono;
            links.retain(|other| other.key != link.key);
            let next = links.front().cloned();
            if next.is_none() {
                order.remove(&news.peer);
            }
            next
        };
        if let Some(next) = next {
            next.state.lock().machine.resume_one_ways(now);
            next.bell.ring();
        }
    }

    /// The links that may have messages for `peer`, each with the number of its next message.
    pub(crate) fn pending(&self, peer: NodeId) -> Vec<(Arc<Link>, u64)> {
        let with_number = |link: Arc<Link>| {
            let accepted = link.state.lock().machine.mailbox().accepted;
            (link, accepted)
        };
        self.carriers(peer).links.into_iter().map(with_number).collect()
    }

    /// When the messages for `peer` last moved, over whichever link.
    pub(crate) fn moved_at(&self, peer: NodeId) -> Instant {
        let Carriers { links, moved_at } = self.carriers(peer);
        let of_links = links.iter().filter_map(|link| link.state.lock().machine.mailbox().moved_at);
        of_links.fold(moved_at, Instant::max)
    }

    fn carriers(&self, peer: NodeId) -> Carriers {
        lock(&self.0).get(&peer).cloned().unwrap_or_default()
    }
}

impl Link {
    /// What has become of the awaited message of this number, once [`Link::sent`] has passed it.
    pub(crate) fn fate_of(&self, number: u64) -> Result<Posted, String> {
        let state = self.state.lock();
        if state.lacks_mailbox {
            Ok(Posted::NoMailbox)
        } else if state.machine.mailbox().sent > number {
            Ok(Posted::Accepted)
        } else {
            Err(state.trouble.clone().unwrap_or_else(|| "the connection ended".into()))
        }
    }

    /// Takes back an awaited message. Returns `false` if it does not wait any more.
    pub(crate) fn withdraw_one_way(&self, number: u64) -> bool {
        let now = self.runtime.now();
        let is_withdrawn = { self.state.lock().machine.withdraw_one_way(now, number) };
        self.bell.ring();
        is_withdrawn
    }

    /// Lets an awaited message go on without its sender, if the queue has room for that.
    pub(crate) fn detach_one_way(&self, number: u64) -> bool {
        self.state.lock().machine.detach_one_way(number)
    }

    /// Whether a message that went on without its sender has not begun yet.
    pub(crate) fn has_detached_one_way(&self) -> bool {
        self.state.lock().machine.mailbox().has_detached
    }

    /// Tells the peer that so many of its one-way messages have begun, or were dropped.
    pub(crate) fn settle_one_ways(&self, now: Now, begun: u64, dropped: u64) {
        let mut state = self.state.lock();
        state.machine.settle_one_ways(now, begun, dropped);
        state.used_at = now.mono;
    }
}
