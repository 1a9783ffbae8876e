//! [`Ledger`]: a log of one side's actions and events, which checks each against the protocol.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::rng::Rng;
use chinwag_core::rpc::{
    CallId, CloseReason, Connection, Event, Held, InboundId, RequestError, RespondError, Shape,
    Status, StreamError, StreamRef,
};

/// Returns a body of `number` followed by `len` bytes that depend on it.
pub(super) fn pattern(number: u32, len: usize) -> Vec<u8> {
    let number = number.to_le_bytes();
    let period: Vec<u8> =
        (0..=255_u8).take(len).map(|at| at.wrapping_mul(31) ^ number[0]).collect();
    [&number[..], &period.repeat(len.div_ceil(256))[..len]].concat()
}

fn number_of(body: &Bytes) -> u32 {
    let number = body.first_chunk::<4>().map_or(0, |number| u32::from_le_bytes(*number));
    assert_eq!(
        body[..],
        pattern(number, body.len() - 4)[..],
        "§5.2: what arrives is what was sent"
    );
    number
}

/// One direction of a stream, as its sender or its receiver has recorded it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Half {
    /// For each chunk, the lengths of its body and attachments.
    chunks: Vec<Vec<usize>>,
    is_finished: bool,
}

impl Half {
    fn push(&mut self, body: &Bytes, attachments: &[Bytes]) {
        assert!(!self.is_finished, "§5.11.3: no chunk follows the end");
        assert_eq!(number_of(body) as usize, self.chunks.len(), "§5.10.7: chunks keep their order");
        self.chunks.push([body].into_iter().chain(attachments).map(Bytes::len).collect());
    }

    fn finish(&mut self) {
        assert!(!std::mem::replace(&mut self.is_finished, true), "§5.11.4: a half ends once");
    }
}

/// The log of one side of a connection, and the state that its checks need.
#[derive(Default)]
pub(super) struct Ledger {
    /// One line for each action and event, for comparing two runs.
    pub(super) lines: Vec<String>,
    /// The number of lines when the connection was first found closed after a delivery.
    pub(super) closed_at: Option<usize>,
    /// The numbers of the open outbound calls.
    open: BTreeMap<CallId, u32>,
    /// Whether each ended outbound call succeeded, by its number; `None` if it was cancelled.
    ended: BTreeMap<u32, Option<bool>>,
    begun: u32,
    /// The numbers of the open inbound calls.
    pub(super) inbound: BTreeMap<InboundId, u32>,
    /// The numbers of the calls that may still have events: the open ones, and those that this side
    /// has ended since it last took all events.
    streams: BTreeMap<StreamRef, u32>,
    /// The inbound calls by number, and whether each was answered with success.
    ran: BTreeMap<u32, bool>,
    /// The halves that this side sends and receives, by the number of their call. Only those that
    /// the call's shape allows are present.
    sent: BTreeMap<u32, Half>,
    heard: BTreeMap<u32, Half>,
    held: Vec<Held>,
    /// The numbers of the one-way messages that this side has queued.
    told: Vec<u32>,
    /// The numbers of the peer's one-way messages, and how many of them are not settled.
    one_ways_received: Vec<u32>,
    /// Whether a call was refused because the peer's request budget had no room.
    was_over_budget: bool,
    /// Bytes of requests and one-way messages that the application keeps (§5.12.4).
    kept: Vec<(Bytes, Vec<Bytes>)>,
    pub(super) close_reason: Option<CloseReason>,
}

impl Ledger {
    /// Records that the connection has closed, before its `Closed` event is polled.
    pub(super) fn note_closed(&mut self) {
        self.closed_at.get_or_insert(self.lines.len());
    }

    pub(super) fn note(&mut self, line: String) {
        self.lines.push(line);
    }

    pub(super) fn requested(
        &mut self,
        number: u32,
        shape: Shape,
        result: Result<CallId, RequestError>,
    ) {
        self.note(format!("request {number} {result:?}"));
        if let Ok(id) = result {
            let before = self.open.insert(id, number);
            assert!(before.is_none(), "§5.4.1: an open call's id is not given out");
            self.add_stream(StreamRef::Call(id), number, shape.streams_in, shape.streams_out);
            self.begun += 1;
        }
    }

    fn add_stream(&mut self, stream: StreamRef, number: u32, sends: bool, receives: bool) {
        self.streams.insert(stream, number);
        self.sent.extend(sends.then(|| (number, Half::default())));
        self.heard.extend(receives.then(|| (number, Half::default())));
    }

    /// Records that all events are taken, so that no ended call may have another.
    pub(super) fn forget_ended_streams(&mut self) {
        self.streams.retain(|stream, _| match stream {
            StreamRef::Call(id) => self.open.contains_key(id),
            StreamRef::Inbound(id) => self.inbound.contains_key(id),
        });
    }

    fn call_number(&self, stream: StreamRef) -> u32 {
        *self.streams.get(&stream).expect("§5.11: only an open call has events")
    }

    fn heard_half(&mut self, stream: StreamRef) -> &mut Half {
        let number = self.call_number(stream);
        self.heard.get_mut(&number).expect("§5.11: the call's shape lets the peer send")
    }

    /// Records that the one-way message `number` was queued.
    pub(super) fn told(&mut self, number: u32) {
        self.note(format!("one-way {number}"));
        self.told.push(number);
    }

    pub(super) fn cancelled(&mut self, id: CallId, was_open: bool) {
        self.note(format!("cancel {id:?} {was_open}"));
        if was_open {
            let number = self.open.remove(&id).expect("§5.4.2: only an open call can be given up");
            assert!(self.ended.insert(number, None).is_none(), "§5.4.2: a call ends once");
        }
    }

    pub(super) fn next_chunk(&self, stream: StreamRef) -> u32 {
        let count = self.sent.get(&self.call_number(stream)).map_or(0, |half| half.chunks.len());
        u32::try_from(count).expect("an input has few steps")
    }

    pub(super) fn sent(
        &mut self,
        stream: StreamRef,
        body: &Bytes,
        attachments: &[Bytes],
        result: Result<(), StreamError>,
    ) {
        self.note(format!("send {stream:?} {result:?}"));
        let half = self.sent.get_mut(&self.call_number(stream));
        if result.is_ok() {
            half.expect("§5.11: the call's shape lets this side send").push(body, attachments);
        }
    }

    pub(super) fn finished(&mut self, stream: StreamRef, result: Result<(), StreamError>) {
        self.note(format!("finish {stream:?} {result:?}"));
        let half = self.sent.get_mut(&self.call_number(stream));
        match result {
            Ok(()) => half.expect("§5.11: the call's shape lets this side finish").finish(),
            Err(StreamError::Ended) => {}
            Err(_) => assert!(half.is_none_or(|it| it.is_finished), "§5.11.4: an open half ends"),
        }
    }

    pub(super) fn responded(
        &mut self,
        id: InboundId,
        is_ok: bool,
        result: Result<(), RespondError>,
    ) {
        self.note(format!("respond {id:?} {result:?}"));
        // A call that has ended stays in `inbound` until its `Cancelled` event arrives.
        if result != Err(RespondError::Ended)
            && let Some(number) = self.inbound.remove(&id)
        {
            self.ran.insert(number, is_ok && result.is_ok());
        }
    }

    pub(super) fn pick_call(&self, nth: u8) -> Option<CallId> {
        self.open.keys().nth(usize::from(nth) % self.open.len().max(1)).copied()
    }

    pub(super) fn pick_inbound(&self, nth: u8) -> Option<(InboundId, u32)> {
        let (id, &number) =
            self.inbound.iter().nth(usize::from(nth) % self.inbound.len().max(1))?;
        Some((*id, number))
    }

    /// Returns the stream of the `nth` open call, even if its shape does not let this side send.
    pub(super) fn pick_stream(&self, nth: u8) -> Option<StreamRef> {
        let calls = self.open.keys().map(|&id| StreamRef::Call(id));
        let all: Vec<StreamRef> =
            calls.chain(self.inbound.keys().map(|&id| StreamRef::Inbound(id))).collect();
        all.get(usize::from(nth) % all.len().max(1)).copied()
    }

    /// Returns up to `count` tokens, in a random order that `count` seeds.
    pub(super) fn take_held(&mut self, count: usize) -> Vec<Held> {
        self.kept.drain(..count.min(self.kept.len()));
        let (held, mut rng) = (&mut self.held, Rng::new(count as u64));
        (0..count.min(held.len())).map(|_| held.swap_remove(rng.index(held.len()))).collect()
    }

    /// Retains the buffers of a request or one-way message until `take_held` drops them.
    fn keep(&mut self, body: Bytes, attachments: Vec<Bytes>) {
        self.kept.push((body, attachments));
    }

    fn hold(&mut self, held: Held) {
        if !held.is_nothing() {
            self.held.push(held);
        }
    }

    pub(super) fn hear(&mut self, event: Event) {
        assert!(self.close_reason.is_none(), "§5.9.4: Closed is the last event, not {event:?}");
        match event {
            Event::Request {
                id,
                body,
                shape,
                method_id,
                headers,
                attachments,
                deadline,
                depth,
                ..
            } => {
                let beside = (method_id, headers.encoded_len(), attachments.len(), deadline, depth);
                self.hear_request(id, &body, shape, beside);
                self.keep(body, attachments);
            }
            Event::OneWay { body, attachments, .. } => {
                let (number, beside) = (number_of(&body), attachments.len());
                self.note(format!("heard one-way {number} {} {beside}", body.len()));
                assert!(
                    self.one_ways_received.last() < Some(&number),
                    "§5.6.1: one-way messages keep their order"
                );
                self.one_ways_received.push(number);
                self.keep(body, attachments);
            }
            Event::Cancelled(id) => {
                self.note(format!("heard cancelled {id:?}"));
                assert!(
                    self.inbound.remove(&id).is_some(),
                    "§5.4.8: a call that was answered is not cancelled"
                );
                self.streams.remove(&StreamRef::Inbound(id));
            }
            Event::Response { call, result, held, attachments, headers } => {
                self.hear_response(call, &result, (headers.encoded_len(), attachments.len()));
                self.hold(held);
            }
            Event::Chunk { stream, body, attachments, held } => {
                self.note(format!("heard chunk {stream:?} {} {}", body.len(), attachments.len()));
                self.heard_half(stream).push(&body, &attachments);
                self.hold(held);
            }
            Event::Finished(stream) => {
                self.note(format!("heard finished {stream:?}"));
                self.heard_half(stream).finish();
            }
            Event::Gossip(body) => {
                number_of(&body);
                self.note(format!("heard gossip {}", body.len()));
            }
            Event::Closed(reason) => {
                self.note(format!("heard closed {reason:?}"));
                self.close_reason = Some(reason);
                self.inbound.clear();
                assert!(self.open.is_empty(), "§5.9.4: every call ends with the connection");
            }
            Event::Sendable(stream) => {
                self.note(format!("heard sendable {}", self.call_number(stream)));
            }
            Event::Connected(peer) => self.note(format!("heard hello {peer:?}")),
            Event::GoAway => self.note("heard go-away".into()),
            other => panic!("the ledger knows every event, but not {other:?}"),
        }
    }

    fn hear_request(&mut self, id: InboundId, body: &Bytes, shape: Shape, beside: impl Debug) {
        let number = number_of(body);
        self.note(format!("heard request {number} {id:?} {} {shape:?} {beside:?}", body.len()));
        assert!(self.ran.insert(number, false).is_none(), "§5.4.2: a handler runs once for a call");
        assert!(self.inbound.insert(id, number).is_none(), "§5.4: an id is given out once");
        self.add_stream(StreamRef::Inbound(id), number, shape.streams_out, shape.streams_in);
    }

    fn hear_response(
        &mut self,
        call: CallId,
        result: &Result<Bytes, Status>,
        beside: (usize, usize),
    ) {
        self.streams.remove(&StreamRef::Call(call));
        let number =
            self.open.remove(&call).unwrap_or_else(|| panic!("§5.4.2: {call:?} ends once"));
        let summary =
            result.as_ref().map(Bytes::len).map_err(|status| (status.code, status.may_have_run()));
        self.note(format!("heard response {number} {summary:?} {beside:?}"));
        if let Ok(body) = result {
            assert_eq!(number_of(body), number, "§5.4: an answer is to its own question");
        }
        let is_new = self.ended.insert(number, Some(result.is_ok())).is_none();
        assert!(is_new, "§5.4.2: a call ends once");
        let is_over_budget = |status: &Status| status.message.contains("no more requests");
        self.was_over_budget |= result.as_ref().is_err_and(is_over_budget);
    }

    /// Checks that the connection has reported its end, and that every call has ended.
    pub(super) fn end(&self, machine: &Connection) {
        assert!(self.close_reason.is_some(), "§5.9.4: the end is reported");
        assert_eq!((self.open.len(), machine.calls_open(), machine.inbound_open()), (0, 0, 0));
        let (stats, begun) = (machine.stats(), u64::from(self.begun));
        assert_eq!((stats.calls_out, stats.calls_out_ended), (begun, begun), "each call counts");
        assert_eq!(self.begun as usize, self.ended.len(), "§5.4.2: every call has ended once");
    }

    /// Checks that at most `lost` of this side's one-way messages are missing at `receiver`, and
    /// that no call overran a reported budget.
    pub(super) fn mail_agrees(&self, receiver: &Self, lost: u64) {
        let is_heard = |number: &u32| receiver.one_ways_received.binary_search(number).is_ok();
        let missing = self.told.iter().filter(|number| !is_heard(number)).count() as u64;
        assert!(missing <= lost, "§5.6.6: {missing} one-way messages are missing, {lost} are lost");
        assert!(!self.was_over_budget, "§5.12.11: a sender waits for room");
    }

    /// Checks that the calls and chunks that this side has received match the log of `peer`.
    pub(super) fn agrees(&self, peer: &Self) {
        for number in self.ran.keys() {
            assert!(peer.ended.contains_key(number), "§5.4: call {number} ran and was never made");
        }
        let has_succeeded = |number: &u32| self.ended.get(number) == Some(&Some(true));
        for number in self.ended.keys().filter(|number| has_succeeded(number)) {
            assert_eq!(peer.ran.get(number), Some(&true), "§5.4.2: the peer has answered {number}");
        }
        for (number, heard) in &self.heard {
            let sent = peer.sent.get(number).cloned().unwrap_or_default();
            assert!(sent.chunks.starts_with(&heard.chunks), "§5.10.7: {heard:?} of {sent:?}");
            assert!(!heard.is_finished || *heard == sent, "§5.11.4: {heard:?} of {sent:?}");
            let is_whole = !has_succeeded(number) || heard.chunks == sent.chunks;
            assert!(is_whole, "§5.10.7: the answer to {number} follows all its chunks");
        }
    }
}
