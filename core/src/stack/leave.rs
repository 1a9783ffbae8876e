//! [`Leave`]: reports a stack's open work to a [`Drain`], and acts on its phases
//! (`docs/protocol.md` §5.9.5).

use alloc::collections::BTreeMap;

use super::calls::Calls;
use super::ids::Place;
use super::inbox::Inbox;
use super::link::Link;
use super::links::Links;
use super::outboxes::Outboxes;
use crate::drain::link::{self, LinkFacts, awaits_go_away};
use crate::drain::subscription::{Subscription, find_idle, idle_status};
use crate::drain::{Drain, OpenWork, Phase};
use crate::endpoint::ConnectionId;
use crate::membership::Membership;
use crate::rpc::{self, StreamRef};
use crate::time::{Instant, Now};

#[derive(Debug)]
pub(super) struct Leave {
    drain: Drain,
    /// The time at which the next subscription becomes idle, while the leave waits for that.
    subscription_idle_at: Option<Instant>,
}

impl Leave {
    pub(super) fn new(config: &rpc::Config) -> Self {
        let mut drain = Drain::new(config);
        // A stack has no user's guards, so nothing has to pause the leave before its end.
        drain.finish();
        Self { drain, subscription_idle_at: None }
    }

    /// Does the next step of the leave, and returns whether there was one. The leave begins once
    /// `membership` has left or was evicted. Call this only when all events have been polled.
    pub(super) fn advance(
        &mut self,
        now: Now,
        membership: &Membership,
        links: &mut Links,
        calls: &mut Calls,
        inbox: &mut Inbox,
        outboxes: &Outboxes,
    ) -> bool {
        self.subscription_idle_at = None;
        if !membership.has_left() || self.is_over() {
            return false;
        }
        self.follow(now, membership);

        let work = open_work(membership, links, calls, outboxes);
        if self.is_closing() && !work.has_calls {
            let has_changed =
                go_away(now, links) || self.cancel_idle_subscriptions(now, links, calls, inbox);
            if has_changed {
                return true;
            }
        }

        let Some(phase) = self.drain.poll_phase(now.mono, &work) else { return false };
        match phase {
            Phase::Announced => _ = go_away(now, links),
            Phase::Left => _ = links.change_each(|_| true, |link| link.abort(now)),
            _ => {}
        }
        true
    }

    /// Tells the drain how far the leave of `membership` has come.
    pub(super) fn follow(&mut self, now: Now, membership: &Membership) {
        if membership.is_evicted() {
            self.drain.handle_evicted(now.mono);
        }
        if membership.has_left() {
            self.drain.leave(now.mono);
        }
        if membership.is_done() {
            self.drain.handle_acknowledged();
        }
    }

    /// Cancels the idle subscriptions, which would keep the leave from ending. Returns whether
    /// there was any.
    fn cancel_idle_subscriptions(
        &mut self,
        now: Now,
        links: &mut Links,
        calls: &mut Calls,
        inbox: &mut Inbox,
    ) -> bool {
        let downloads = calls.subscriptions().filter_map(|(place, read_at)| {
            let link = links.get(place.link)?;
            let subscription = Subscription {
                read_at,
                unread_len: inbox.readers.unread_len(calls.handle_of(place)),
                has_partial_message: link.has_partial_message(),
                awaits_go_away: awaits_go_away(&link.connection),
            };
            Some((place, subscription))
        });
        let (idle, next_at) = find_idle(now.mono, downloads);
        self.subscription_idle_at = next_at;

        for &place in &idle {
            if let Place { link, stream: StreamRef::Call(id) } = place
                && let Some(link) = links.get_mut(link)
            {
                link.connection.cancel(now, id);
            }
            inbox.push_failure(calls.end(place), idle_status());
        }
        !idle.is_empty()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.drain.poll_timeout().into_iter().chain(self.subscription_idle_at).min()
    }

    /// Returns whether the node accepts no more connections.
    pub(super) fn is_closing(&self) -> bool {
        self.drain.phase() >= Phase::Closing
    }

    /// Returns whether the leave waits for nothing any more.
    pub(super) fn is_over(&self) -> bool {
        self.drain.phase() == Phase::Left
    }
}

/// Returns whether the user has yet to answer a call. It may need calls of its own for that.
pub(super) fn has_requests(links: &Links) -> bool {
    links.iter().any(|(_, link)| link.connection.inbound_open() > 0)
}

/// Returns whether a request at `depth` on the connection `id` may be a call back.
pub(super) fn is_call_back(links: &Links, calls: &Calls, id: ConnectionId, depth: u8) -> bool {
    let Some(caller) = links.get(id).and_then(Link::peer) else { return false };
    let is_calling = |member| facts(links, calls).any(|link| link.is_calling(member));
    link::is_call_back(caller, depth, is_calling)
}

/// Starts a graceful close of each established connection. Returns whether any was still in use.
fn go_away(now: Now, links: &mut Links) -> bool {
    let is_in_use = |link: &Link| link.peer().is_some() && link.takes_calls();
    links.change_each(is_in_use, |link| link.connection.go_away(now))
}

fn open_work(
    membership: &Membership,
    links: &Links,
    calls: &Calls,
    outboxes: &Outboxes,
) -> OpenWork {
    let mut work = OpenWork {
        has_handlers: has_requests(links),
        has_calls: outboxes.has_messages(),
        is_cut_off: membership.is_cut_off(),
        ..OpenWork::default()
    };
    for link in facts(links, calls) {
        work.has_calls |= link.has_calls();
        link.add_to(&mut work);
    }

    // Only this wait depends on the round trips, which take a copy of the view.
    if work.awaits_hello_since.is_some() {
        let view = membership.snapshot();
        let round_trips = view.members().iter().filter_map(|member| member.rtt);
        work.round_trip_max = round_trips.max().unwrap_or_default();
    }
    work
}

fn facts<'a>(links: &'a Links, calls: &Calls) -> impl Iterator<Item = LinkFacts<'a>> + use<'a> {
    let mut downloads = BTreeMap::<ConnectionId, usize>::new();
    for (place, _) in calls.subscriptions() {
        *downloads.entry(place.link).or_default() += 1;
    }
    links.iter().map(move |(id, link)| link.facts(downloads.get(&id).copied().unwrap_or(0)))
}
