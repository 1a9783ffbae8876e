//! [`Inbox`]: turns the events of connections into those of the user, and keeps them until they are
//! polled. Only then does the peer get its credit back (`docs/protocol.md` §5.12).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::backpressure::HeldRequests;
use super::calls::Calls;
use super::credit::Credit;
use super::ids::{Call, Place};
use super::link::Link;
use super::links::Links;
use super::mailboxes::Mailboxes;
use super::output::{Event, PeerRequest};
use super::readers::Readers;
use crate::endpoint::ConnectionId;
use crate::membership::EVENTS_MAX;
use crate::rpc::{self, Headers, Shape, Status};
use crate::time::Now;

/// The capacity, in events, that an empty inbox keeps after a burst.
const KEPT_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Inbox {
    queue: VecDeque<(Event, Credit)>,
    pub(super) mailboxes: Mailboxes,
    pub(super) readers: Readers,
    held: HeldRequests,
}

impl Inbox {
    pub(super) fn new(mailboxes: Mailboxes) -> Self {
        Self {
            queue: VecDeque::new(),
            mailboxes,
            readers: Readers::default(),
            held: HeldRequests::default(),
        }
    }

    /// Returns whether no more events should be taken from the connections or from membership. Each
    /// of those then applies its own limit.
    pub(super) fn is_full(&self) -> bool {
        self.queue.len() >= EVENTS_MAX
    }

    pub(super) fn push(&mut self, event: Event) {
        self.queue.push_back((event, Credit::None));
    }

    /// Ends a call of this node with `status`.
    pub(super) fn push_failure(&mut self, call: Call, status: Status) {
        let headers = Headers::new();
        self.push(Event::Response { call, result: Err(status), headers, attachments: Vec::new() });
    }

    /// Queues the user's part of an `event` of the connection `id`, if it has one.
    #[inline]
    pub(super) fn handle_event(
        &mut self,
        now: Now,
        id: ConnectionId,
        link: &mut Link,
        calls: &mut Calls,
        event: rpc::Event,
    ) {
        let call_of = |stream| calls.handle_of(Place { link: id, stream });
        match event {
            rpc::Event::Request { id: inbound, .. } => {
                let Some(request) = peer_request(link, event) else { return };
                link.requests.open(inbound);
                let call = Call(Place::inbound(id, inbound));
                if request.shape.streams_in {
                    self.readers.open(call);
                }
                self.push(Event::Request(call, request));
            }
            rpc::Event::OneWay { .. } => self.handle_one_way(now, id, link, event),
            rpc::Event::Response { call, headers, mut result, attachments, held } => {
                if let Err(status) = &mut result {
                    link.explain(status);
                }
                let call = calls.end(Place::outbound(id, call));
                let credit = if held.is_nothing() { Credit::None } else { Credit::Held(id, held) };
                let response = Event::Response { call, result, headers, attachments };
                self.queue.push_back((response, credit));
            }
            // A leaving node refuses a request, whose chunks may have come in the same read.
            rpc::Event::Chunk { stream, held, .. } if link.requests.lacks(stream) => {
                link.connection.release(now, held);
            }
            rpc::Event::Finished(stream) if link.requests.lacks(stream) => {}
            rpc::Event::Chunk { stream, body, attachments, held } => {
                let chunk = Event::Chunk { call: call_of(stream), body, attachments };
                self.queue.push_back((chunk, Credit::Held(id, held)));
            }
            rpc::Event::Finished(stream) => self.push(Event::Finished(call_of(stream))),
            rpc::Event::Sendable(stream) => self.push(Event::Sendable(call_of(stream))),
            rpc::Event::Cancelled(inbound) if link.requests.end(inbound) => {
                self.push(Event::Cancelled(Call(Place::inbound(id, inbound))));
            }
            rpc::Event::Closed(_) => {
                self.mailboxes.disconnect(id, link);
                for inbound in link.requests.end_all() {
                    self.push(Event::Cancelled(Call(Place::inbound(id, inbound))));
                }
            }
            _ => {}
        }
    }

    /// Queues a one-way message, unless it is a copy or has overtaken another.
    fn handle_one_way(&mut self, now: Now, id: ConnectionId, link: &mut Link, event: rpc::Event) {
        let Some(label) = link.connection.take_label() else { return };
        let Some(message) = peer_request(link, event) else { return };
        if let Some(taken) = self.mailboxes.take(now, id, link, label) {
            self.queue.push_back((Event::OneWay(message), Credit::Numbered(taken)));
        }
    }

    /// Returns the oldest event that is not held back, and gives its credit back to the peer.
    #[inline]
    pub(super) fn pop(&mut self, now: Now, links: &mut Links, calls: &mut Calls) -> Option<Event> {
        let (event, credit) = self.readers.pop_resumed().or_else(|| self.pop_queue(now, links))?;
        credit.release(now, links, &mut self.mailboxes);

        match event {
            Event::Chunk { call, .. } => calls.handle_read(now.mono, call),
            Event::Response { call, .. } | Event::Cancelled(call) => {
                self.stop_reading(now, links, call);
            }
            _ => {}
        }
        Some(event)
    }

    #[inline]
    fn pop_queue(&mut self, now: Now, links: &mut Links) -> Option<(Event, Credit)> {
        while let Some((event, credit)) = self.queue.pop_front() {
            if let Some(call) = self.held.holder_of(&event, links) {
                self.held.hold(call, event, credit);
            } else if let Some(call) = self.readers.holder_of(&event) {
                self.readers.hold(call, event, credit);
            } else if !self.discard_if_unseen(now, links, &event) {
                return Some((event, credit));
            }
        }
        self.queue.shrink_to(KEPT_MAX);

        // The events after the request go through the queue, because the user may pause the call.
        let mut backlog = self.held.pop_admitted(links)?.into_iter();
        let request = backlog.next();
        self.queue.extend(backlog);
        request
    }

    /// If `event` cancels a call that is held back, discards the call and returns `true`. The user
    /// never learns of it.
    #[inline]
    fn discard_if_unseen(&mut self, now: Now, links: &mut Links, event: &Event) -> bool {
        let Event::Cancelled(call) = *event else { return false };
        let Some(backlog) = self.held.remove(call) else { return false };

        for (_, credit) in backlog {
            credit.release(now, links, &mut self.mailboxes);
        }
        self.stop_reading(now, links, call);
        true
    }

    /// Discards the events that a pause of `call` holds back, because the call is over.
    #[inline]
    pub(super) fn stop_reading(&mut self, now: Now, links: &mut Links, call: Call) {
        let Some(backlog) = self.readers.close(call) else { return };
        for (_, credit) in backlog {
            credit.release(now, links, &mut self.mailboxes);
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    #[cfg(test)]
    pub(super) fn holds_no_request(&self) -> bool {
        self.held.is_empty()
    }
}

/// Adds the sender and the method's names to a request or a one-way message. Both are known,
/// because a connection emits neither event before the hello and the method's definition.
#[inline]
fn peer_request(link: &mut Link, event: rpc::Event) -> Option<PeerRequest> {
    let (shape, deadline) = match event {
        rpc::Event::Request { shape, deadline, .. } => (shape, deadline),
        _ => (Shape::UNARY, None),
    };
    let (rpc::Event::Request { method_id, headers, stamp, body, attachments, depth, .. }
    | rpc::Event::OneWay { method_id, headers, stamp, body, attachments, depth }) = event
    else {
        return None;
    };

    let method = link.requests.method(&link.connection, method_id)?;
    let peer = link.peer()?;
    Some(PeerRequest {
        from: peer.id,
        is_guest: peer.is_guest,
        headers,
        body,
        attachments,
        deadline,
        stamp,
        shape,
        depth,
        method,
    })
}
