//! Two `Connection` state machines, their simulated applications, and the bytes between them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chinwag::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::Flush;
use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{
    Body, CallId, Connection, Event, Fingerprint, Headers, Held, Hello, InboundId, Receiver,
    Request, Shape, Sharing, Side, StreamError, StreamRef, Transmit,
};
use chinwag_core::time::{Instant, Now};
use chinwag_sim::__internals::base::clock::HostClock;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;

use super::super::digest::Digest;
use super::Search;
use super::channel::{ChannelReceiver, ChannelSender};
use super::stories::{Ask, Story};
use super::summary::{Act, EndSummary, PipeSummary, Summary, next_timer};

/// The most attempts of an `Ask::Stubborn` call, which is retried when it fails. The search reaches
/// its time limit before this many attempts can time out waiting for capacity.
const ASKS_MAX: u8 = 6;

/// The state of the simulated application at one end: its open calls and its handlers.
#[derive(Debug, Default)]
struct App {
    /// The application's own open calls, each with its `Ask` and the number of the attempt.
    own: BTreeMap<CallId, (Ask, u8)>,
    /// Open calls made by handlers, each with the handler's inbound call and the request it holds.
    nested: BTreeMap<CallId, (InboundId, Bytes)>,
    /// Handlers that are ready to answer: the inbound call, its request, and the answer's length.
    running: VecDeque<(InboundId, Bytes, usize)>,
    /// For each stream, the chunks still to send, in order, and whether to finish it afterwards.
    sending: BTreeMap<StreamRef, (VecDeque<Bytes>, bool)>,
    /// Received answers that the application will take. Those in `untaken` are never taken.
    held: VecDeque<(CallId, Held)>,
    untaken: Vec<(CallId, Held)>,
    drops_left: u32,
    /// Received one-way messages whose handler has not begun. Running handlers hold those in
    /// `kept`.
    letters: VecDeque<Bytes>,
    kept: VecDeque<Bytes>,
    /// The number of one-way messages received.
    heard: u8,
    /// Whether the connection's task is idle and cannot write. Dropping a message does not wake it.
    is_asleep: bool,
    /// Whether a failed call counts as a failure of the scenario.
    is_strict: bool,
    /// Whether a one-way message was out of order, or a call failed under `is_strict`.
    has_failed: bool,
    /// The ends of the channels to and from the peer, if the story has them.
    sender: Option<ChannelSender>,
    receiver: Option<ChannelReceiver>,
}

struct End {
    machine: Connection,
    receiver: Receiver,
    app: App,
    /// The bytes in flight to this end.
    pipe: Vec<u8>,
}

/// The two ends of one connection with their applications, and the current time. See the
/// [module](self).
pub(super) struct Pair {
    ends: [End; 2],
    now: Now,
}

fn body(first: u8, len: usize) -> Bytes {
    let mut body = vec![b'.'; len];
    body[0] = first;
    body.into()
}

fn request(body: Bytes) -> Request<'static> {
    Request {
        service: "s",
        method: "m",
        fingerprint: Fingerprint::new(9),
        headers: Headers::new(),
        deadline: None,
        body: body.into(),
        attachments: &[],
        shape: Shape::UNARY,
        chunk_len_max: 0,
        depth: 0,
        caller: 0,
        sharing: Sharing::default(),
    }
}

impl End {
    fn new(at: usize, story: &Story, search: &Search, now: Now) -> Self {
        let (side, id) = [(Side::Dialer, 1), (Side::Acceptor, 2)][at];
        let addr = crate::protocol::host::first_addr(HostId::new(id));
        let id = NodeId::new(id.into());
        let hello = Hello { cluster: "c".into(), id, epoch: Epoch::new(7), addr, is_guest: false };

        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        let config = Arc::new(story.config.clone());
        let (mut machine, receiver) = Connection::new(side, config, hello, clock, now);
        machine.carry_channels(id.get());
        machine.stop_stamps();

        let mut app =
            App { drops_left: search.drops, is_strict: story.is_strict, ..App::default() };
        let sends = |at: usize| story.asks[at].iter().any(|ask| matches!(ask, Ask::Send { .. }));
        if sends(1 - at) {
            app.receiver = Some(ChannelReceiver::default());
        }
        if sends(at) {
            app.sender = Some(ChannelSender::new(&story.config));
        }

        Self { machine, receiver, app, pipe: Vec::new() }
    }

    fn read(&mut self, now: Now) {
        let buffer = self.receiver.buffer();
        let len = buffer.len().min(self.pipe.len());
        buffer[..len].copy_from_slice(&self.pipe[..len]);
        self.pipe.drain(..len);
        self.machine.handle_received(now, &mut self.receiver, len);
    }

    fn write(&mut self, now: Now, to: &mut Vec<u8>) {
        let mut out = Transmit::new();
        self.machine.poll_transmit(now, &mut out);
        while !out.is_empty() {
            let before = to.len();
            out.slices().for_each(|slice| to.extend_from_slice(slice));
            out.advance(to.len() - before);
        }
    }

    fn ask(&mut self, now: Now, ask: Ask, nth: u8) {
        let (bytes, shape, declared) = match ask {
            Ask::Hops { count, len } => (body(count, len), Shape::UNARY, 0),
            Ask::Stubborn { len } => (body(0, len), Shape::UNARY, 0),
            // The second byte is the answer's length, in thousands of bytes.
            Ask::Fetch { thousands, .. } => (vec![0, thousands].into(), Shape::UNARY, 0),
            Ask::Echo { declared, .. } => (body(0, 1), Shape::BIDIRECTIONAL, declared),
            Ask::Send { len, is_dropped } => {
                let sender = self.app.sender.as_mut().expect("an end that sends has a channel");
                sender.send(now, &mut self.machine, len, is_dropped);
                return;
            }
        };

        let request = Request { shape, chunk_len_max: declared, ..request(bytes) };
        let Ok(call) = self.machine.request(now, request) else { return };
        self.app.own.insert(call, (ask, nth));

        if let Ask::Echo { chunks, len, .. } = ask {
            let chunks = (0..chunks).map(|_| body(b'.', len)).collect();
            self.app.sending.insert(StreamRef::Call(call), (chunks, true));
            self.send(now, StreamRef::Call(call));
        }
    }

    fn hear(&mut self, now: Now) {
        let Some(event) = self.machine.poll_event() else {
            if let Some(sender) = &mut self.app.sender {
                sender.run_task(now, &mut self.machine);
            }
            return;
        };

        match event {
            Event::Connected(_) if self.app.receiver.is_some() => {
                ChannelReceiver::connect(&mut self.machine);
            }
            Event::Request { shape, .. } if shape.is_streaming() => {}
            Event::Request { id, body, depth, .. } => self.handle(now, id, body, depth),
            Event::Response { call, result, held, .. } => {
                self.answered(now, call, result.is_ok(), held);
            }
            Event::OneWay { body, .. } => self.receive_one_way(now, body),
            Event::Chunk { stream, body, held, .. } => {
                self.machine.release(now, held);
                // The handler echoes the chunk. The caller only consumes the echo.
                if matches!(stream, StreamRef::Inbound(_)) {
                    self.app.sending.entry(stream).or_default().0.push_back(body);
                    self.send(now, stream);
                }
            }
            Event::Finished(stream @ StreamRef::Inbound(_)) => {
                self.app.sending.entry(stream).or_default().1 = true;
                self.send(now, stream);
            }
            Event::Cancelled(id) => self.cancel_handler(now, id),
            Event::Sendable(stream) => self.send(now, stream),
            _ => {}
        }
    }

    /// Queues a one-way message for its handler, unless the channel discards it.
    fn receive_one_way(&mut self, now: Now, body: Bytes) {
        if let Some(receiver) = &mut self.app.receiver
            && !receiver.take(now, &mut self.machine, &body)
        {
            return;
        }

        // The first byte is the message's number, which shows a lost or reordered message.
        self.app.has_failed |= body[0] != self.app.heard;
        self.app.heard += 1;
        self.app.letters.push_back(body);
    }

    /// Ends the handler of the call `id`, and cancels the nested calls that it has made.
    fn cancel_handler(&mut self, now: Now, id: InboundId) {
        self.app.running.retain(|(of, ..)| *of != id);
        self.app.sending.remove(&StreamRef::Inbound(id));

        let of_handler = self.app.nested.iter().filter(|(_, (handler, _))| *handler == id);
        let calls: Vec<_> = of_handler.map(|(call, _)| *call).collect();
        for call in calls {
            self.app.nested.remove(&call);
            self.machine.cancel(now, call);
        }
    }

    /// Starts the handler of a request, whose first byte is the number of nested calls to make.
    fn handle(&mut self, now: Now, id: InboundId, bytes: Bytes, depth: u8) {
        if bytes[0] == 0 {
            let len = if bytes.len() == 2 { usize::from(bytes[1]) * 1_000 } else { 1 };
            self.app.running.push_back((id, bytes, len));
            return;
        }

        let further = body(bytes[0] - 1, bytes.len());
        match self.machine.request(now, Request { depth: depth + 1, ..request(further) }) {
            Ok(call) => drop(self.app.nested.insert(call, (id, bytes))),
            Err(_) => self.app.running.push_back((id, bytes, 1)),
        }
    }

    fn answered(&mut self, now: Now, call: CallId, is_ok: bool, held: Held) {
        self.app.has_failed |= !is_ok && self.app.is_strict;
        self.app.sending.remove(&StreamRef::Call(call));

        // The end of a nested call lets its handler answer.
        if let Some((id, bytes)) = self.app.nested.remove(&call) {
            self.machine.release(now, held);
            self.app.running.push_back((id, bytes, 1));
            return;
        }

        match self.app.own.remove(&call) {
            Some((Ask::Fetch { is_taken: false, .. }, _)) if is_ok => {
                self.app.untaken.push((call, held));
            }
            Some((ask @ Ask::Stubborn { .. }, nth)) if !is_ok && nth < ASKS_MAX => {
                self.ask(now, ask, nth + 1);
            }
            _ if held.is_nothing() => {}
            _ => self.app.held.push_back((call, held)),
        }
    }

    fn take(&mut self, now: Now) {
        if let Some((_, held)) = self.app.held.pop_front() {
            self.machine.release(now, held);
            return;
        }

        self.app.is_asleep = !self.can_write();
        self.app.kept.pop_front();
    }

    fn can_write(&self) -> bool {
        !self.app.is_asleep && self.machine.flush() != Flush::Nothing
    }

    fn answer(&mut self, now: Now) {
        if let Some(receiver) = &mut self.app.receiver
            && let Some(letter) = self.app.letters.pop_front()
        {
            receiver.settle(now, &mut self.machine, &letter);
            self.app.kept.push_back(letter);
            return;
        }

        if let Some(sender) = &mut self.app.sender
            && sender.can_resume()
        {
            sender.resume(now, &mut self.machine);
            return;
        }

        let Some((id, _request, len)) = self.app.running.pop_front() else { return };
        let _ = self.machine.respond(now, id, Ok(Body::Owned(body(b'.', len))));
    }

    /// Sends the queued chunks of `stream` until it blocks, and finishes it after the last one. A
    /// chunk that is too large ends the call.
    fn send(&mut self, now: Now, stream: StreamRef) {
        let Some((chunks, is_last)) = self.app.sending.get_mut(&stream) else { return };
        while let Some(chunk) = chunks.front() {
            match self.machine.send(now, stream, Body::Owned(chunk.clone()), &[]) {
                Ok(()) => drop(chunks.pop_front()),
                Err(StreamError::Blocked) => return,
                Err(_) => {
                    self.app.sending.remove(&stream);
                    if let StreamRef::Call(call) = stream {
                        self.machine.cancel(now, call);
                        self.app.own.remove(&call);
                    }
                    return;
                }
            }
        }

        if std::mem::take(is_last) {
            let _ = match stream {
                StreamRef::Call(_) => self.machine.finish(now, stream).is_ok(),
                StreamRef::Inbound(id) => self.machine.respond(now, id, Ok(Body::EMPTY)).is_ok(),
            };
        }
    }

    fn give_up(&mut self, now: Now) {
        let Some((call, _)) = self.app.own.pop_first() else { return };
        self.app.drops_left -= 1;
        self.app.sending.remove(&StreamRef::Call(call));
        self.machine.cancel(now, call);
    }

    fn timer(&self) -> Option<Instant> {
        let of_channel = self.app.sender.as_ref().and_then(ChannelSender::timer);
        self.machine.poll_timeout().into_iter().chain(of_channel).min()
    }

    /// Does what the connection's task does after each step, unless that task is asleep.
    fn finish_step(&mut self, now: Now) {
        if !self.app.is_asleep
            && let Some(sender) = &mut self.app.sender
        {
            sender.poll_connection(now, &mut self.machine);
        }
        drop(self.machine.take_trash());
    }

    fn has_ended(&self) -> bool {
        let App { own, nested, running, held, has_failed, .. } = &self.app;
        if *has_failed || self.machine.has_one_ways() {
            return false;
        }

        let is_flushed = self.app.sender.as_ref().is_none_or(ChannelSender::is_flushed);
        let is_idle = own.is_empty() && nested.is_empty() && running.is_empty() && held.is_empty();
        is_flushed
            && is_idle
            && self.machine.calls_open() + self.machine.inbound_open() == 0
            && !self.machine.is_closed()
    }
}

impl Pair {
    /// Creates both ends, exchanges their hellos, and starts all calls and messages of `story`.
    pub(super) fn new(story: &Story, search: &Search) -> Self {
        let now = HostClock::right().read(SimTime::ZERO);
        let ends = [0, 1].map(|at| End::new(at, story, search, now));
        let mut pair = Self { ends, now };

        for at in [0, 1, 0, 1] {
            pair.act(Act::Write(at));
            while !pair.ends[1 - at].pipe.is_empty() {
                pair.act(Act::Read(1 - at));
            }
            pair.act(Act::Hear(1 - at));
        }

        for (end, asks) in pair.ends.iter_mut().zip(story.asks) {
            for &ask in asks {
                end.ask(now, ask, 1);
            }
            end.finish_step(now);
        }
        pair
    }

    pub(super) fn act(&mut self, act: Act) {
        let now = self.now;
        if let Act::Read(at) | Act::Hear(at) | Act::Answer(at) | Act::Drop(at) = act {
            self.ends[at].app.is_asleep = false;
        }

        match act {
            Act::Write(at) => {
                let [one, other] = &mut self.ends;
                let (from, to) = if at == 0 { (one, other) } else { (other, one) };
                from.write(now, &mut to.pipe);
            }
            Act::Read(at) => self.ends[at].read(now),
            Act::Hear(at) => self.ends[at].hear(now),
            Act::Answer(at) => self.ends[at].answer(now),
            Act::Take(at) => self.ends[at].take(now),
            Act::Drop(at) => self.ends[at].give_up(now),
            Act::Pass => self.pass_time(),
        }

        for end in &mut self.ends[act.ends()] {
            end.finish_step(self.now);
        }
    }

    /// Advances the time to the next timer, and lets both ends handle their timeouts.
    fn pass_time(&mut self) {
        let before = self.now;
        let timers = self.ends.each_ref().map(End::timer);
        let by = next_timer(timers, before.mono).map_or(Duration::ZERO, |at| at.since(before.mono));
        let now = Now { mono: before.mono + by, wall: before.wall + by };
        self.now = now;

        for end in &mut self.ends {
            // A timer that is due wakes the connection's task.
            end.app.is_asleep &= end.timer().is_none_or(|at| at > now.mono);
            end.machine.handle_timeout(now);
            if let Some(sender) = &mut end.app.sender {
                sender.handle_timeout(now);
            }
        }
    }

    /// Returns the summary by which the search compares states and picks steps.
    pub(super) fn summary(&self, hurries_left: u32) -> Summary {
        Summary {
            ends: [0, 1].map(|at| self.end(at)),
            pipes: [0, 1].map(|at| self.pipe(at)),
            now: self.now.mono,
            hurries_left,
        }
    }

    pub(super) fn end(&self, at: usize) -> EndSummary {
        let end @ End { machine, receiver, app, .. } = &self.ends[at];
        let mut digest = Digest::default();
        digest.add(&format_args!("{at}|{:?}|{:?}|{app:?}", machine.state(), receiver.state()));

        let sender = app.sender.as_ref();
        EndSummary {
            digest: digest.value(),
            timer: end.timer(),
            can_write: end.can_write(),
            can_hear: machine.has_events() || sender.is_some_and(ChannelSender::is_task_woken),
            can_answer: !app.running.is_empty()
                || !app.letters.is_empty()
                || sender.is_some_and(ChannelSender::can_resume),
            can_take: !app.held.is_empty() || !app.kept.is_empty(),
            can_drop: app.drops_left > 0 && !app.own.is_empty(),
            settled: sender.map_or(0, ChannelSender::settled),
            started: u64::from(app.heard) - app.letters.len() as u64,
            has_ended: end.has_ended(),
        }
    }

    /// Returns the summary of the bytes on their way to the end `at`.
    pub(super) fn pipe(&self, at: usize) -> PipeSummary {
        let pipe = &self.ends[at].pipe;
        PipeSummary { digest: chinwag_sim::__internals::base::trace::digest(pipe), len: pipe.len() }
    }
}
