//! Target `connection_ops`: two real connections, whose applications make any API calls.
//!
//! Each input runs twice: once with received bytes handed over whole, and once with them split at
//! random. Both runs must give the same events and bytes (`docs/protocol.md` §5.2). Every call ends
//! once, and its handler runs at most once. Data arrives unchanged and in order (§5.4.2, §5.10.7,
//! §5.11), and released capacity can be used again (§5.12). One-way messages arrive in order or
//! count as lost (§5.6), and a sender stays within the capacity that its peer reports (§5.12.11).

mod ending;
mod ledger;
mod mail;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::channel::Message;
use chinwag_core::rng::Rng;
use chinwag_core::rpc::{
    Budget, Code, Config, Connection, Event, Fingerprint, Headers, MethodName, Priority, Request,
    Shape, Sharing, Status,
};
use chinwag_core::time::Now;

use crate::input::Input;
use crate::stream::{End, later, owned, start};
use ledger::Ledger;
use mail::Mail;

/// The most steps that one input runs.
const STEPS_MAX: usize = 200;
/// The most body bytes that one input sends. They suffice to fill every window.
const BODIES_LEN_MAX: usize = 2 << 20;
/// The time after which a graceful close ends the connection.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

const SHAPES: [Shape; 4] =
    [Shape::UNARY, Shape::CLIENT_STREAMING, Shape::SERVER_STREAMING, Shape::BIDIRECTIONAL];

/// Runs the configurations and steps that `data` encodes, once whole and once split.
///
/// # Panics
/// If an invariant does not hold.
pub fn run(data: &[u8]) {
    run_whole_and_split(data);
}

/// Compares the two runs of `data`, and returns the logs of the one without splits.
fn run_whole_and_split(data: &[u8]) -> [Ledger; 2] {
    let (whole, split) = (Story::play(data, false), Story::play(data, true));
    let sides: Vec<_> = whole
        .iter()
        .zip(&split)
        .map(|(whole, split)| (whole, split, difference(whole, split)))
        .collect();
    let drains = sides
        .iter()
        .filter_map(|(whole, split, at)| Some((whole, split, (*at)?)))
        .any(|(one, other, at)| drains_earlier(one, other, at) || drains_earlier(other, one, at));
    for (name, (whole, split, at)) in ["the dialler", "the acceptor"].into_iter().zip(sides) {
        let Some(at) = at.filter(|_| !drains) else { continue };
        let of = |ledger: &Ledger| ledger.lines.get(at).cloned().unwrap_or_default();
        let before = whole.lines[..at].join("\n  ");
        panic!(
            "§5.2: {name}, after\n  {before}\nheard whole:\n  {}\nand split:\n  {}",
            of(whole),
            of(split)
        );
    }
    whole
}

/// Returns the index of the first line in which the two logs differ.
fn difference(whole: &Ledger, split: &Ledger) -> Option<usize> {
    let (whole, split) = (&whole.lines, &split.lines);
    let first = whole.iter().zip(split).position(|(whole, split)| whole != split);
    first.or((whole.len() != split.len()).then(|| whole.len().min(split.len())))
}

/// Returns whether the logs differ from line `at` on only because `earlier` closed as drained
/// (§5.9.2) between two pieces of input, and so missed gossip or a ping. Both must have the same
/// events of calls until they closed. Either run may drain first, because pending output such as
/// credit also depends on the splits.
fn drains_earlier(later: &Ledger, earlier: &Ledger, at: usize) -> bool {
    const CALLS: [&str; 4] = ["heard request", "heard one-way", "heard chunk", "heard response"];
    let has_drained = earlier.lines.iter().any(|line| line == "heard closed Drained");
    let had_closed = earlier.closed_at.is_some_and(|closed_at| closed_at <= at);
    let is_of_call = |line: &&String| CALLS.iter().any(|call| line.starts_with(call));
    let of_calls = |ledger: &Ledger| -> Vec<String> {
        let open = ledger.lines[at..].iter().take_while(|line| !line.starts_with("heard closed"));
        open.filter(is_of_call).cloned().collect()
    };
    has_drained && had_closed && of_calls(later) == of_calls(earlier)
}

struct Side {
    end: End,
    mail: Mail,
    ledger: Ledger,
    /// Bytes on their way to the other side.
    pipe: Vec<u8>,
}

struct Story {
    sides: [Side; 2],
    now: Now,
    /// The source of the positions at which received bytes are split; `None` if they are not.
    splits: Option<Rng>,
    /// The body bytes created so far.
    bodies: usize,
    next: u32,
    /// Whether a side has been asked to close the connection.
    is_closing: bool,
    /// Whether a side may have too little memory for a single stream.
    lacks_memory: bool,
    /// Whether a caller has given up a call. The connection may take its age for a timeout.
    has_cancelled: bool,
}

impl Story {
    /// Runs the input, and returns the log of each side.
    fn play(data: &[u8], is_split: bool) -> [Ledger; 2] {
        let mut input = Input::new(data);
        let seed = input.u16();
        let splits = Rng::new(u64::from(seed));
        let configs = [config(&mut input), config(&mut input)];
        let has_small_budget = seed / 8 % 4 == 1;
        let lacks_memory =
            has_small_budget || configs.iter().any(|it| it.stream_reserve_max < 1 << 20);
        let sides = [1, 2].map(|id| {
            let mut end = End::new(id, configs[usize::from(id == 2)].clone());
            // Some inputs give the nodes a small memory budget.
            if has_small_budget {
                end.machine.draw_on(&Budget::new(200 << 10));
            }
            let mail = Mail::new(&configs[usize::from(id == 2)]);
            Side { end, mail, ledger: Ledger::default(), pipe: Vec::new() }
        });
        let splits = is_split.then_some(splits);
        let mut story = Self {
            sides,
            now: start(),
            splits,
            bodies: 0,
            next: 0,
            is_closing: false,
            lacks_memory,
            has_cancelled: false,
        };
        for _ in 0..STEPS_MAX {
            if input.is_empty() {
                break;
            }
            story.step(&mut input);
        }
        story.finish(input.u8());
        story.sides.map(|side| side.ledger)
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let now = self.now;
        let byte = input.u8();
        let at = usize::from(byte >> 7);
        match byte & 31 {
            0..=3 => self.request(at, input),
            4 => self.one_way(at, input),
            5 => {
                let body = self.body(input, 0);
                let result = self.sides[at].end.act(|machine| machine.gossip(now, &body));
                self.sides[at].ledger.note(format!("gossip {result:?}"));
            }
            6..=8 => self.send(at, input),
            9 => {
                let side = &mut self.sides[at];
                if let Some(stream) = side.ledger.pick_stream(input.u8()) {
                    let result = side.end.act(|machine| machine.finish(now, stream));
                    side.ledger.finished(stream, result);
                }
            }
            10..=12 => self.respond(at, input),
            13 => {
                let side = &mut self.sides[at];
                if let Some(call) = side.ledger.pick_call(input.u8()) {
                    let was_open = side.end.act(|machine| machine.cancel(now, call));
                    side.ledger.cancelled(call, was_open);
                    self.has_cancelled |= was_open;
                }
            }
            14 | 15 => self.release(at, usize::from(input.u8())),
            16..=20 => {
                let side = &mut self.sides[at];
                let before = side.pipe.len();
                side.end.transmit(self.now, &mut side.pipe);
                let digest = chinwag_sim::__internals::base::trace::digest(&side.pipe[before..]);
                side.ledger.note(format!("wrote {} {digest:016x}", side.pipe.len() - before));
            }
            21..=25 => {
                let len = match input.u8() {
                    255 => usize::MAX,
                    byte => usize::from(byte) * usize::from(input.u8()),
                };
                self.carry(at, len);
            }
            26 => self.pass(Duration::from_millis(u64::from(input.u8()))),
            27 => self.pass(Duration::from_millis(u64::from(input.u16()))),
            28 | 29 => self.hear(at),
            30 if input.u8() > 200 => self.close(at, Connection::go_away),
            31 if input.u8() > 250 => self.close(at, Connection::shut_out),
            _ => {
                self.carry(at, usize::MAX);
                self.hear(1 - at);
            }
        }
    }

    fn close(&mut self, at: usize, how: fn(&mut Connection, Now)) {
        self.is_closing = true;
        self.sides[at].end.act(|machine| how(machine, self.now));
    }

    /// Returns a body that encodes `number`. Its length is often near a threshold of the protocol.
    fn body(&mut self, input: &mut Input<'_>, number: u32) -> Bytes {
        let len = match input.u8() {
            byte @ ..200 => usize::from(byte),
            byte @ ..230 => 8_180 + usize::from(byte - 200),
            byte @ ..240 => 16_380 + usize::from(byte - 230),
            _ => usize::from(input.u16()),
        };
        let len = if self.bodies > BODIES_LEN_MAX { 0 } else { len };
        self.bodies += len;
        owned(ledger::pattern(number, len))
    }

    fn number(&mut self) -> u32 {
        self.next += 1;
        self.next
    }

    fn request(&mut self, at: usize, input: &mut Input<'_>) {
        let now = self.now;
        let number = self.number();
        let (shape, body, attachments) =
            (input.one_of(&SHAPES), self.body(input, number), attachments(input));
        let method = ["say", "shout"][input.below(2)];
        let deadline = (input.u8() % 4 == 1).then(|| Duration::from_millis(u64::from(input.u8())));
        let side = &mut self.sides[at];
        let choice = input.u8();
        let request = request(method, &body, &attachments, shape, deadline, choice);

        let priority = if choice % 5 >= 3 { Priority::Background } else { Priority::Normal };
        let is_isolated = number.is_multiple_of(3);
        let request = Request { sharing: Sharing { priority, is_isolated }, ..request };
        let result = side.end.act(|machine| machine.request(now, request));
        side.ledger.requested(number, shape, result);
    }

    fn one_way(&mut self, at: usize, input: &mut Input<'_>) {
        let now = self.now;
        let number = self.number();
        let (body, attachments) = (self.body(input, number), attachments(input));
        let side = &mut self.sides[at];
        let said = input.u8();
        let call = side.ledger.pick_call(said);
        side.end.act(|machine| match (said / 4, call) {
            (56, Some(call)) => machine.detach(now, call),
            (57, Some(call)) => _ = machine.withdraw(now, call),
            _ => {}
        });

        let name = MethodName { service: "echo", method: "tell", fingerprint: Fingerprint::new(9) };
        let message = Message { name, headers: headers(said), body, attachments };
        side.mail.queue(now, message);
        side.mail.pump(now, &mut side.end);
        side.ledger.told(number);
    }

    fn send(&mut self, at: usize, input: &mut Input<'_>) {
        let now = self.now;
        let picked = input.u8();
        let Some(stream) = self.sides[at].ledger.pick_stream(picked) else { return };
        let number = self.sides[at].ledger.next_chunk(stream);
        let (body, attachments) = (self.body(input, number), attachments(input));
        let side = &mut self.sides[at];
        let chunk = body.clone().into();
        let result = side.end.act(|machine| machine.send(now, stream, chunk, &attachments));
        side.ledger.sent(stream, &body, &attachments, result);
    }

    fn respond(&mut self, at: usize, input: &mut Input<'_>) {
        let now = self.now;
        let picked = input.u8();
        let Some((id, number)) = self.sides[at].ledger.pick_inbound(picked) else { return };
        let (body, attachments) = (self.body(input, number), attachments(input));
        let result = if input.u8() % 8 == 1 {
            Err(Status::new(Code::AppError, "no"))
        } else {
            Ok(body.into())
        };
        let is_ok = result.is_ok();
        let side = &mut self.sides[at];
        let responded = side
            .end
            .act(|machine| machine.respond_with(now, id, &Headers::new(), &attachments, result));
        side.ledger.responded(id, is_ok, responded);
    }

    fn release(&mut self, at: usize, count: usize) {
        let now = self.now;
        let side = &mut self.sides[at];
        for held in side.ledger.take_held(count) {
            side.end.act(|machine| machine.release(now, held));
        }
        side.mail.settle(now, &mut side.end, count);
    }

    fn pass(&mut self, by: Duration) {
        self.now = later(self.now, by);
        for side in &mut self.sides {
            side.end.handle_time(self.now);
        }
    }

    /// Delivers at most `len` bytes from side `at` to the other side.
    fn carry(&mut self, at: usize, len: usize) {
        let len = len.min(self.sides[at].pipe.len());
        let bytes: Vec<u8> = self.sides[at].pipe.drain(..len).collect();
        let to = &mut self.sides[1 - at].end;
        match &mut self.splits {
            Some(splits) => receive_split(to, self.now, &bytes, splits),
            None => to.receive(self.now, &bytes, usize::MAX),
        }
        if to.machine.is_closed() {
            self.sides[1 - at].ledger.note_closed();
        }
    }

    fn hear(&mut self, at: usize) {
        let side = &mut self.sides[at];
        while let Some(event) = side.end.event() {
            match event {
                Event::Connected(_) => side.end.name_record(),
                Event::OneWay { .. } if !side.mail.take(self.now, &mut side.end) => continue,
                _ => {}
            }
            side.ledger.hear(event);
        }
        side.ledger.forget_ended_streams();
        side.mail.pump(self.now, &mut side.end);
    }
}

/// Feeds `bytes` to `end` in random pieces, and the last byte on its own. Most deliveries end with
/// a frame, so the parser often sees one that lacks a single byte. Random pieces rarely end there.
fn receive_split(end: &mut End, now: Now, bytes: &[u8], splits: &mut Rng) {
    let Some(last) = bytes.len().checked_sub(1) else { return };
    let mut from = 0;
    while from <= last {
        let to = from + piece(splits);
        end.receive(now, &bytes[from..to.min(last)], usize::MAX);
        from = to;
    }
    end.receive(now, &bytes[last..], usize::MAX);
}

fn piece(splits: &mut Rng) -> usize {
    match splits.below(4) {
        0 => 1,
        1 => 1 + splits.index(40),
        2 => 16,
        _ => 1 + splits.index(10_000),
    }
}

fn request<'a>(
    method: &'a str,
    body: &'a Bytes,
    attachments: &'a [Bytes],
    shape: Shape,
    deadline: Option<Duration>,
    said: u8,
) -> Request<'a> {
    // `said` chooses the depth of the call, and its largest chunk: the default, small, or too
    // large.
    let (depth, chunk_len_max) = (said % 4, [0, 20_000, 300_000][usize::from(said / 4 % 3)]);
    Request {
        service: "echo",
        method,
        fingerprint: Fingerprint::new(9),
        headers: headers(said),
        deadline,
        body: body.clone().into(),
        attachments,
        shape,
        chunk_len_max,
        depth,
        caller: u64::from(said % 3),
        sharing: Sharing::default(),
    }
}

fn headers(said: u8) -> Headers {
    match said {
        byte @ ..16 => Headers::new().with("key", &[byte; 20]).expect("short"),
        byte @ ..18 => Headers::new().with("key", &vec![byte; 600]).expect("short"),
        _ => Headers::new(),
    }
}

fn attachments(input: &mut Input<'_>) -> Vec<Bytes> {
    let count = if input.u8() % 8 == 1 { input.below(4) } else { 0 };
    let len = |byte| if byte < 224 { usize::from(byte) } else { 30_000 };
    (0..count).map(|_| owned(vec![8; len(input.u8())])).collect()
}

fn config(input: &mut Input<'_>) -> Config {
    let small = input.u8();
    let of =
        |bit: u8, small_one: u32, large: u32| if small >> bit & 1 == 1 { small_one } else { large };
    Config {
        in_flight_max: of(0, 2, 100),
        message_len_max: of(1, 20_000, 1 << 20),
        headers_len_max: of(2, 256, 8_192),
        stream_reserve_max: of(3, 128 << 10, 64 << 20),
        stream_pool_max: of(3, 0, 4 << 20),
        stream_window: of(3, 16 << 10, 64 << 10),
        stream_window_max: of(3, 16 << 10, 1 << 20),
        request_budget: of(4, 64 << 10, 4 << 20),
        response_window: of(4, 16 << 10, 1 << 20),
        methods_max: if small >> 5 & 1 == 1 { 2 } else { 100 },
        interleaved_max: [3, 3, 1, 2, 4][usize::from(small % 5)],
        events_max: of(6, 16, 8_192) as usize,
        transmit_len_max: of(7, 4 << 10, 256 << 10) as usize,
        fragment_len: of(7, 16 << 10, 64 << 10) as usize,
        outbound_len_max: of(6, 64 << 10, 8 << 20) as usize,
        answers_out_max: of(6, 64 << 10, 8 << 20) as usize,
        waiting_calls_max: of(0, 3, 100) as usize,
        waiting_len_max: of(6, 64 << 10, 8 << 20) as usize,
        room_wait_max: Duration::from_millis(200),
        drain_timeout: DRAIN_TIMEOUT,
        ..Config::default()
    }
}
