//! [`User`]: makes and serves the typed calls of a host with a `Stack`.

use std::collections::BTreeMap;

use chinwag::messages::{call_fingerprint, stream_fingerprint};
use chinwag::protocol::rng::Rng;
use chinwag::protocol::rpc::{Body, Loss, MailboxId, Request, Shape};
use chinwag::protocol::stack::{Call, Event, FlushId, PeerRequest, Stack};
use chinwag::protocol::time::{Instant, Now};
use chinwag::{Code, NodeId, Status, View};
use rkyv::rancor::Panic;

use super::ledger::Run;
use super::messages::{
    Ask, CHUNKS, Download, Kind, Note, SERVICE, TIMEOUT, Upload, check_chunk, chunk, draw_padding,
    draw_wait,
};

/// Encodes a message. It is a macro because rkyv's bounds are long.
macro_rules! encode {
    ($message:expr) => {
        Body::from(rkyv::to_bytes::<Panic>(&$message).expect("it cannot fail").to_vec())
    };
}

pub(super) struct User {
    run: Run,
    rng: Rng,
    /// The time of the next piece of work.
    works_at: Instant,
    /// The open calls of both directions.
    calls: BTreeMap<Call, Open>,
    /// The open flushes, with their work and the notes before them.
    flushes: BTreeMap<FlushId, (u64, Vec<u64>)>,
}

struct Open {
    work: u64,
    role: Role,
    /// The number of chunks that were sent or read.
    count: u8,
    /// The time at which to answer the call, or to end its pause.
    wakes_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Caller(Kind),
    Handler(Kind),
}

impl User {
    pub(super) fn new(run: Run, seed: u64) -> Self {
        Self {
            run,
            rng: Rng::new(seed),
            works_at: Instant::ZERO,
            calls: BTreeMap::new(),
            flushes: BTreeMap::new(),
        }
    }

    pub(super) fn next_at(&self) -> Instant {
        self.calls.values().filter_map(|open| open.wakes_at).fold(self.works_at, Instant::min)
    }

    /// Does everything that is due.
    pub(super) fn act(&mut self, stack: &mut Stack, now: Now) {
        for call in Vec::from_iter(self.calls.keys().copied()) {
            let open = self.calls.get_mut(&call).expect("it is listed");
            if open.wakes_at.take_if(|at| *at <= now.mono).is_none() {
                continue;
            }
            match open.role {
                Role::Handler(Kind::Ask) => self.answer(stack, now, call),
                _ => stack.resume(call),
            }
        }

        if self.works_at <= now.mono {
            self.works_at = now.mono + draw_wait(&mut self.rng);
            let view = stack.membership().snapshot();
            if self.run.is_busy() && !view.members().is_empty() {
                let to = view.members()[self.rng.index(view.members().len())].id;
                self.begin(stack, now, to);
            }
        }
    }

    fn begin(&mut self, stack: &mut Stack, now: Now, to: NodeId) {
        let kind = Kind::draw(&mut self.rng);
        let work = self.run.begin(kind, to);
        let (method, fingerprint, shape, body) = match kind {
            Kind::Ask => {
                let ask = Ask { work, padding: draw_padding(&mut self.rng) };
                ("ask", call_fingerprint::<Ask>(), Shape::UNARY, encode!(ask))
            }
            Kind::Download => {
                let body = encode!(Download(work));
                ("download", stream_fingerprint::<Download>(), Shape::SERVER_STREAMING, body)
            }
            Kind::Upload => {
                let body = encode!(Upload(work));
                ("upload", stream_fingerprint::<Upload>(), Shape::CLIENT_STREAMING, body)
            }
            Kind::Notes => return self.send_notes(stack, now, to, work),
        };

        let request = Request::new(SERVICE, method, fingerprint, body);
        match stack.call(now, to, Request { shape, deadline: Some(TIMEOUT), ..request }) {
            Ok(call) => self.open(stack, now, call, work, Role::Caller(kind)),
            Err(status) => self.run.end_call(work, Err(status)),
        }
    }

    fn send_notes(&mut self, stack: &mut Stack, now: Now, to: NodeId, work: u64) {
        let mut send = |number| {
            let body = encode!(Note { number, padding: draw_padding(&mut self.rng) });
            let request = Request::new(SERVICE, "note", call_fingerprint::<Note>(), body);
            stack.one_way(now, to, MailboxId::SHARED, request)
        };
        let notes = Vec::from_iter((0..4).filter_map(|_| self.run.send_note(to, &mut send)));

        let flush = stack.flush(now, to, MailboxId::SHARED).expect("it is a member");
        self.flushes.insert(flush, (work, notes));
    }

    fn open(&mut self, stack: &mut Stack, now: Now, call: Call, work: u64, role: Role) {
        let is_ask = role == Role::Handler(Kind::Ask);
        let wakes_at = is_ask.then(|| now.mono + draw_wait(&mut self.rng));
        assert!(self.calls.insert(call, Open { work, role, count: 0, wakes_at }).is_none());
        self.send_chunks(stack, now, call);
    }

    pub(super) fn handle_event(&mut self, stack: &mut Stack, now: Now, event: Event) {
        match event {
            Event::Membership(event) => self.run.sees(&event),
            Event::Request(call, request) => self.serve(stack, now, call, &request),
            Event::Cancelled(call) => _ = self.calls.remove(&call),
            Event::Sendable(call) => self.send_chunks(stack, now, call),
            Event::Chunk { call, body, .. } => self.read_chunk(stack, now, call, &body),
            Event::Finished(call) => {
                let open = &self.calls[&call];
                assert_eq!(open.count, CHUNKS, "a finished stream is whole");
                if open.role == Role::Handler(Kind::Upload) {
                    self.answer(stack, now, call);
                }
            }
            Event::Response { call, result, .. } => {
                let Open { work, role, count, .. } = self.calls.remove(&call).expect("it is open");
                let is_whole = role == Role::Caller(Kind::Ask) || count == CHUNKS;
                assert!(is_whole || result.is_err(), "a stream that succeeds is whole");
                let read = |body| View::<u64>::new(body).expect("a number").to_native();
                self.run.end_call(work, result.map(read));
            }
            Event::OneWay(message) if message.method().service == SERVICE => {
                self.run
                    .handles_note(View::<Note>::new(message.body).expect("valid").number.into());
            }
            Event::MessagesLost { to, lost, .. } => {
                // A driver refuses messages until its program has added the service.
                let is_expected = matches!(lost.why, Loss::Gone | Loss::Dropped);
                assert!(is_expected || stack.membership().has_left(), "{}", lost.describe(to));
                self.run.reports_lost(lost.count);
            }
            Event::Flushed(flush, result) => {
                let (work, notes) = self.flushes.remove(&flush).expect("a flush ends once");
                self.run.end_flush(work, &notes, result);
            }
            _ => {}
        }
    }

    fn serve(&mut self, stack: &mut Stack, now: Now, call: Call, request: &PeerRequest) {
        let name = request.method();
        let body = request.body.clone();
        let (kind, work) = match (name.service, name.method) {
            (SERVICE, "ask") => (Kind::Ask, View::<Ask>::new(body).map(|ask| ask.work)),
            (SERVICE, "download") => {
                (Kind::Download, View::<Download>::new(body).map(|view| view.0))
            }
            (SERVICE, "upload") => (Kind::Upload, View::<Upload>::new(body).map(|view| view.0)),
            _ => {
                let status = Status::new(Code::UnknownService, "a stack has one service");
                _ = stack.respond(now, call, Err(status));
                return;
            }
        };

        let work = work.expect("a valid request").into();
        self.run.handles(work);
        self.open(stack, now, call, work, Role::Handler(kind));
    }

    /// Sends the remaining chunks of `call` until it is blocked, if this end sends any.
    fn send_chunks(&mut self, stack: &mut Stack, now: Now, call: Call) {
        let Some(open) = self.calls.get_mut(&call) else { return };
        if !matches!(open.role, Role::Caller(Kind::Upload) | Role::Handler(Kind::Download)) {
            return;
        }

        while open.count < CHUNKS {
            if stack.send(now, call, chunk(open.count).0.into()).is_err() {
                return;
            }
            open.count += 1;
        }
        match open.role {
            Role::Caller(_) => _ = stack.finish(now, call),
            Role::Handler(_) => self.answer(stack, now, call),
        }
    }

    fn read_chunk(&mut self, stack: &mut Stack, now: Now, call: Call, body: &[u8]) {
        let open = self.calls.get_mut(&call).expect("a chunk comes before the end of its call");
        assert!(open.wakes_at.is_none() || stack.membership().has_left(), "the call is paused");
        check_chunk(&mut open.count, body);

        if self.rng.below(8) == 0 {
            stack.pause(call);
            open.wakes_at = Some(now.mono + draw_wait(&mut self.rng) / 2);
        }
    }

    fn answer(&mut self, stack: &mut Stack, now: Now, call: Call) {
        let open = self.calls.remove(&call).expect("it is open");
        _ = stack.respond(now, call, Ok(encode!(open.work)));
    }
}
