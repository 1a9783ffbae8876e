//! [`Ledger`]: a log of one side's actions and events, which checks each against the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use chinwag_core::rpc::{
    CallId, Event, Held, InboundId, RequestError, RespondError, Shape, Status, StreamError,
    StreamRef,
};

/// Returns a body of `number` followed by `len` bytes that depend on it.
pub(super) fn pattern(number: u32, len: usize) -> Vec<u8> {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.extend((0..len).map(|at| (at.wrapping_mul(31) ^ number as usize).to_le_bytes()[0]));
    bytes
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

/// An outbound call.
struct Call {
    number: u32,
    shape: Shape,
}

/// One direction of a stream, as its sender or its receiver counts it.
#[derive(Clone, Copy, Default)]
struct Half {
    chunks: u32,
    is_finished: bool,
}

/// How a call of the peer was answered.
struct Answered {
    is_ok: bool,
    /// Chunks sent before the answer, if the call streams that way.
    chunks: u32,
}

/// The log of one side of a connection, and the state that its checks need.
#[derive(Default)]
pub(super) struct Ledger {
    /// One line for each action and event, for comparing two runs.
    pub(super) lines: Vec<String>,
    /// The number of lines when the connection was first found closed after a delivery.
    pub(super) closed_at: Option<usize>,
    open: BTreeMap<CallId, Call>,
    /// Whether each ended outbound call succeeded, by its number; `None` if it was cancelled.
    ended: BTreeMap<u32, Option<bool>>,
    /// For each successful call, the number of chunks received before its answer.
    complete: BTreeMap<u32, u32>,
    given_up: BTreeSet<CallId>,
    begun: u32,
    inbound: BTreeMap<InboundId, (u32, Shape)>,
    /// The inbound calls by number, each with its answer if one was given.
    ran: BTreeMap<u32, Option<Answered>>,
    sent: BTreeMap<StreamRef, Half>,
    heard: BTreeMap<StreamRef, Half>,
    held: Vec<Held>,
    /// The numbers of the one-way messages for which no sender waits, by position in the send
    /// queue.
    told: BTreeMap<u64, u32>,
    /// The numbers of the one-way messages that were withdrawn.
    withdrawn: BTreeSet<u32>,
    /// The numbers of all accepted one-way messages, by position in the send queue.
    places: BTreeMap<u64, u32>,
    /// The numbers of the peer's one-way messages, and how many of them are not settled.
    one_ways_received: Vec<u32>,
    unsettled: u64,
    /// Whether a call was refused because the peer's request budget had no room.
    was_over_budget: bool,
    /// Bytes of requests and one-way messages that the application keeps (§5.12.4).
    kept: Vec<(Bytes, Vec<Bytes>)>,
    is_closed: bool,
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
            let before = self.open.insert(id, Call { number, shape });
            assert!(before.is_none(), "§5.4.1: an open call's id is not given out");
            // The id may have been another call's.
            self.sent.remove(&StreamRef::Call(id));
            self.heard.remove(&StreamRef::Call(id));
            self.begun += 1;
        }
    }

    /// Records an attempt to send one-way message `number`. `result` has its queue position and
    /// whether its sender waits. `withdrawn` is the position of a message that was withdrawn before
    /// it.
    pub(super) fn told(
        &mut self,
        number: u32,
        result: Result<(u64, bool), RequestError>,
        withdrawn: Option<u64>,
    ) {
        self.note(format!("one-way {number} {result:?} {withdrawn:?}"));
        if let Some(place) = withdrawn {
            self.told.remove(&place);
            self.withdrawn.insert(self.places[&place]);
        }
        if let Ok((place, is_awaited)) = result {
            self.places.insert(place, number);
            self.told.extend((!is_awaited).then_some((place, number)));
        }
    }

    /// Marks at most `count` received one-way messages as settled, and returns how many.
    pub(super) fn take_unsettled(&mut self, count: usize) -> u64 {
        let begun = self.unsettled.min(count as u64);
        self.unsettled -= begun;
        begun
    }

    pub(super) fn cancelled(&mut self, id: CallId, was_open: bool) {
        self.note(format!("cancel {id:?} {was_open}"));
        if was_open {
            let call = self.open.remove(&id).expect("§5.4.2: only an open call can be given up");
            assert!(self.ended.insert(call.number, None).is_none(), "§5.4.2: a call ends once");
            self.given_up.insert(id);
        }
    }

    pub(super) fn next_chunk(&self, stream: StreamRef) -> u32 {
        self.sent.get(&stream).map_or(0, |half| half.chunks)
    }

    pub(super) fn sent(&mut self, stream: StreamRef, result: Result<(), StreamError>) {
        self.note(format!("send {stream:?} {result:?}"));
        let half = self.sent.entry(stream).or_default();
        if result.is_ok() {
            assert!(!half.is_finished, "§5.11.3: no chunk after the end");
            half.chunks += 1;
        }
    }

    pub(super) fn finished(&mut self, stream: StreamRef, is_ok: bool) {
        self.sent.entry(stream).or_default().is_finished |= is_ok;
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
            && let Some((number, _)) = self.inbound.remove(&id)
        {
            let chunks = self.next_chunk(StreamRef::Inbound(id));
            let answer = Answered { is_ok: is_ok && result.is_ok(), chunks };
            self.ran.insert(number, Some(answer));
        }
    }

    pub(super) fn pick_call(&self, nth: u8) -> Option<CallId> {
        self.open.keys().nth(usize::from(nth) % self.open.len().max(1)).copied()
    }

    pub(super) fn pick_inbound(&self, nth: u8) -> Option<(InboundId, u32)> {
        let (id, &(number, _)) =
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

    pub(super) fn take_held(&mut self, count: usize) -> Vec<Held> {
        self.kept.drain(..count.min(self.kept.len()));
        self.held.drain(..count.min(self.held.len())).collect()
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
        assert!(!self.is_closed, "§5.9.4: Closed is the last event, not {event:?}");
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
                self.unsettled += 1;
                self.keep(body, attachments);
            }
            Event::Cancelled(id) => {
                self.note(format!("heard cancelled {id:?}"));
                assert!(
                    self.inbound.remove(&id).is_some(),
                    "§5.4.8: a call that was answered is not cancelled"
                );
            }
            Event::Response { call, result, held, attachments, headers } => {
                self.hear_response(call, &result, (headers.encoded_len(), attachments.len()));
                self.hold(held);
            }
            Event::Chunk { stream, body, attachments, held } => {
                self.hear_chunk(stream, &body, attachments.len());
                self.hold(held);
            }
            Event::Finished(stream) => {
                self.note(format!("heard finished {stream:?}"));
                let half = self.heard.entry(stream).or_default();
                assert!(!half.is_finished, "§5.11.4: a half ends once");
                half.is_finished = true;
            }
            Event::Gossip(body) => {
                number_of(&body);
                self.note(format!("heard gossip {}", body.len()));
            }
            Event::Closed(reason) => {
                self.note(format!("heard closed {reason:?}"));
                self.is_closed = true;
                self.inbound.clear();
                assert!(self.open.is_empty(), "§5.9.4: every call ends with the connection");
            }
            #[expect(deprecated, reason = "it is never emitted")]
            Event::AnswerDropped(_) => panic!("§5.12.7: an answer is kept until it is taken"),
            Event::Sendable(stream) => self.note(format!("heard sendable {stream:?}")),
            Event::Connected(peer) => self.note(format!("heard hello {peer:?}")),
            Event::GoAway => self.note("heard go-away".into()),
        }
    }

    fn hear_request(&mut self, id: InboundId, body: &Bytes, shape: Shape, beside: impl Debug) {
        let number = number_of(body);
        self.note(format!("heard request {number} {id:?} {} {shape:?} {beside:?}", body.len()));
        assert!(self.ran.insert(number, None).is_none(), "§5.4.2: a handler runs once for a call");
        assert!(
            self.inbound.insert(id, (number, shape)).is_none(),
            "§5.4: an id is given out once"
        );
    }

    fn hear_response(
        &mut self,
        call: CallId,
        result: &Result<Bytes, Status>,
        beside: (usize, usize),
    ) {
        let heard = self.heard.get(&StreamRef::Call(call)).copied().unwrap_or_default();
        let call = self.open.remove(&call).unwrap_or_else(|| panic!("§5.4.2: {call:?} ends once"));
        let summary =
            result.as_ref().map(Bytes::len).map_err(|status| (status.code, status.may_have_run()));
        self.note(format!(
            "heard response {} {summary:?} {beside:?} after {}",
            call.number, heard.chunks
        ));
        if let Ok(body) = result {
            assert_eq!(number_of(body), call.number, "§5.4: an answer is to its own question");
            self.complete.insert(call.number, heard.chunks);
        }
        let is_new = self.ended.insert(call.number, Some(result.is_ok())).is_none();
        assert!(is_new, "§5.4.2: a call ends once");
        let is_over_budget = |status: &Status| status.message.contains("no more requests");
        self.was_over_budget |= result.as_ref().is_err_and(is_over_budget);
    }

    fn hear_chunk(&mut self, stream: StreamRef, body: &Bytes, attachments: usize) {
        let number = number_of(body);
        self.note(format!("heard chunk {stream:?} {number} {} {attachments}", body.len()));
        let may_come = match stream {
            // Chunks that arrived before a call was cancelled are still delivered.
            StreamRef::Call(id) => self
                .open
                .get(&id)
                .map_or(self.given_up.contains(&id), |call| call.shape.streams_out),
            StreamRef::Inbound(id) => {
                self.inbound.get(&id).is_none_or(|(_, shape)| shape.streams_in)
            }
        };
        assert!(may_come, "§5.11: a chunk comes while its call is open, and its shape has it");
        let half = self.heard.entry(stream).or_default();
        assert!(!half.is_finished, "§5.11.4: no chunk after the end");
        assert_eq!(number, half.chunks, "§5.10.7: chunks come in order, each once");
        half.chunks += 1;
    }

    /// Checks that the connection has reported its end, and that every call has ended.
    pub(super) fn end(&self) {
        assert!(self.is_closed && self.open.is_empty(), "§5.9.4: the end is reported");
        assert_eq!(self.begun as usize, self.ended.len(), "§5.4.2: every call has ended once");
    }

    /// Checks that at most `lost` of this side's one-way messages are missing at `receiver`, that
    /// no withdrawn one arrived, and that no call overran a reported budget.
    pub(super) fn mail_agrees(&self, receiver: &Self, lost: u64, has_reports: bool) {
        let is_heard = |number: &u32| receiver.one_ways_received.binary_search(number).is_ok();
        let missing = self.told.values().filter(|number| !is_heard(number)).count() as u64;
        assert!(missing <= lost, "§5.6.6: {missing} one-way messages are missing, {lost} are lost");
        assert!(!self.withdrawn.iter().any(is_heard), "§5.6.2: what is taken back does not arrive");
        assert!(!(has_reports && self.was_over_budget), "§5.12.11: a sender waits for room");
    }

    /// Checks that the outcome of each outbound call matches the log of `server`.
    pub(super) fn agrees(&self, server: &Self) {
        for (number, ended) in &self.ended {
            let ran = server.ran.get(number);
            if *ended == Some(true) {
                let is_answered = matches!(ran, Some(Some(answered)) if answered.is_ok);
                assert!(is_answered, "§5.4.2: call {number} has an answer that nobody gave");
            }
        }
        for (number, answered) in &server.ran {
            assert!(self.ended.contains_key(number), "§5.4: call {number} ran and was never made");
            let Some(Answered { is_ok: true, chunks }) = answered else { continue };
            let is_whole = self.complete.get(number).is_none_or(|heard| heard == chunks);
            assert!(is_whole, "§5.10.7: call {number} was answered after {chunks} chunks");
        }
    }
}
