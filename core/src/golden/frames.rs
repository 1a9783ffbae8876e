//! Replays a recorded conversation that contains each kind of frame. Each end runs this build's
//! code, and reads the bytes that the other end wrote in the last release.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use bytes::Bytes;

use super::{CLUSTER, Golden, START, after};
use crate::clock::SharedHlc;
use crate::id::{Epoch, NodeId, fnv1a};
use crate::layout::LayoutHash;
use crate::rpc::channel::{Carrier, Channel, Intake, Label, Lost, MailboxId, Message, Token};
use crate::rpc::internal::MAGIC;
use crate::rpc::{
    Body, CallPart, CloseReason, Code, Config, Connection, Event, Fingerprint, Headers, Hello,
    InboundId, LayoutHashes, Loss, MethodName, Priority, Receiver, Request, Shape, Sharing, Side,
    Status, StreamRef, Transmit,
};
use crate::time::Now;

/// The kind of frame that grants credit. When it is sent is the sender's choice.
const CREDIT: u8 = 18;
/// The flag of a message whose body follows in further frames.
const IN_FRAGMENTS: u8 = 0x10;
/// The hello flags that the last release knows. Others are masked out before the comparison.
const HELLO_FLAGS: u8 = 0b1111;

const PARTS: [CallPart; 5] =
    [CallPart::Request, CallPart::Reply, CallPart::In, CallPart::Out, CallPart::Error];

/// One side of the conversation.
struct End {
    machine: Connection,
    receiver: Receiver,
    /// The id of the last call received from the peer.
    inbound: Option<InboundId>,
}

impl End {
    fn new(side: Side, id: u8) -> Self {
        // Set every field that affects the bytes, so that the defaults are free to change.
        let config = Config {
            in_flight_max: 64,
            message_len_max: 1 << 20,
            headers_len_max: 4_096,
            methods_max: 100,
            request_budget: 8 << 20,
            stream_reserve_max: 4 << 20,
            response_window: 1 << 20,
            fragment_len: 16 * 1024,
            keepalive_idle: Duration::from_secs(30),
            version_max: 1,
            ..Config::default()
        };
        let hello = Hello {
            cluster: CLUSTER.into(),
            id: NodeId::new(id.into()),
            epoch: Epoch::at(START.wall),
            addr: ([10, 0, 0, id], 7000).into(),
            is_guest: id == 1,
        };
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let (machine, receiver) = Connection::new(side, Arc::new(config), hello, clock, START);
        Self { machine, receiver, inbound: None }
    }

    fn write(&mut self, now: Now) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut out = Transmit::new();
        while self.machine.poll_transmit(now, &mut out) > 0 {
            while !out.is_empty() {
                let before = bytes.len();
                out.slices().for_each(|slice| bytes.extend_from_slice(slice));
                out.advance(bytes.len() - before);
            }
        }
        bytes
    }

    fn read(&mut self, now: Now, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let buffer = self.receiver.buffer();
            let (taken, rest) = bytes.split_at(buffer.len().min(bytes.len()));
            buffer[..taken.len()].copy_from_slice(taken);
            self.machine.handle_received(now, &mut self.receiver, taken.len());
            bytes = rest;
        }
    }

    /// Takes all events, and returns them as text.
    fn events(&mut self, now: Now) -> String {
        let mut texts = Vec::new();
        while let Some(event) = self.machine.poll_event() {
            texts.extend(self.describe(now, event));
        }
        texts.join("; ")
    }

    fn describe(&mut self, now: Now, event: Event) -> Option<String> {
        let method = |id| {
            let name = self.machine.method(id).expect("a known method");
            let layouts = self.machine.method_layouts(id);
            let hashes = PARTS.iter().filter_map(|&part| layouts.get(part));
            let hashes: String = hashes.map(|hash| format!(" {hash}")).collect();
            format!("{}.{} {:x}{hashes}", name.service, name.method, name.fingerprint.get())
        };
        Some(match event {
            Event::Connected(peer) => format!(
                "connected to {} {} at {}, guest {}, limits {:?}",
                peer.id,
                peer.epoch,
                peer.addr,
                peer.is_guest,
                [peer.in_flight_max, peer.message_len_max, peer.headers_len_max],
            ),
            Event::Request {
                id,
                method_id,
                headers,
                deadline,
                body,
                attachments,
                shape,
                depth,
                ..
            } => {
                self.inbound = Some(id);
                let left = deadline.map(|deadline| deadline.since(now.mono));
                let streams = (shape.streams_in, shape.streams_out);
                let content = content(&headers, &body, &attachments);
                format!("request {} {content} {left:?} {streams:?} {depth}", method(method_id))
            }
            Event::OneWay { method_id, headers, stamp, body, attachments, .. } => {
                let content = content(&headers, &body, &attachments);
                format!("one-way {} {content} at {}", method(method_id), stamp.micros())
            }
            Event::Response { headers, result, attachments, held, .. } => {
                self.machine.release(now, held);
                match result {
                    Ok(body) => format!("response {}", content(&headers, &body, &attachments)),
                    Err(it) => format!("{:?} {:?}, ran {}", it.code, it.message, it.may_have_run()),
                }
            }
            Event::Chunk { body, attachments, held, .. } => {
                self.machine.release(now, held);
                format!("chunk {}", content(&Headers::new(), &body, &attachments))
            }
            Event::Gossip(payload) => format!("gossip {payload:?}"),
            Event::Cancelled(_) => "cancelled".into(),
            Event::Finished(_) => "finished".into(),
            Event::GoAway => "go-away".into(),
            Event::Closed(reason) => format!("closed: {reason:?}"),
            Event::Sendable(_) => return None,
        })
    }
}

fn content(headers: &Headers, body: &[u8], attachments: &[Bytes]) -> String {
    let headers: Vec<_> = headers.iter().collect();
    format!("{headers:?} {} bytes {:x} {attachments:?}", body.len(), fnv1a(body))
}

/// Splits what a side wrote into its hello and frames, without what a later release may choose:
/// credit, further flags of the hello, and bytes after the hello's name and nonce.
fn fixed_parts(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let number = |bytes: &[u8]| bytes.iter().rfold(0, |sum, &byte| sum << 8 | usize::from(byte));
    let padded = |len: usize| len.next_multiple_of(16);
    let mut parts = Vec::new();
    if bytes.starts_with(&MAGIC) {
        let hello = &bytes[16..];
        let rest = &hello[72..80 + CLUSTER.len() + size_of::<u64>()];
        parts.push([&hello[..68], &[hello[68] & HELLO_FLAGS], rest].concat());
        bytes = &hello[padded(number(&bytes[8..12]))..];
    }
    while !bytes.is_empty() {
        let body_len = if bytes[9] & IN_FRAGMENTS == 0 { number(&bytes[..4]) } else { 0 };
        let len = 16 + padded(number(&bytes[12..14])) + padded(body_len);
        let (frame, rest) = bytes.split_at(len);
        if frame[8] != CREDIT {
            parts.push(frame.to_vec());
        }
        bytes = rest;
    }
    parts
}

struct Conversation {
    golden: Golden,
    caller: End,
    callee: End,
    now: Now,
    /// The kinds of the recorded frames.
    kinds: BTreeSet<u8>,
}

impl Conversation {
    /// Returns a conversation whose ends have exchanged hellos and the tokens of their records.
    fn greeted() -> Self {
        let mut talk = Self {
            golden: Golden::open("2667ce1b/frames.txt"),
            caller: End::new(Side::Dialer, 1),
            callee: End::new(Side::Acceptor, 2),
            now: START,
            kinds: BTreeSet::new(),
        };
        talk.caller.machine.carry_channels(0x1112_1314_1516_1718);
        talk.callee.machine.carry_channels(0x2122_2324_2526_2728);
        talk.step("hello");

        let origin = talk.callee.machine.origin().expect("the hello has arrived");
        assert_eq!(origin.nonce, 0x1112_1314_1516_1718);
        talk.callee.machine.name_record(Token(0x3132_3334_3536_3738));
        talk.caller.machine.name_record(Token(0x4142_4344_4546_4748));
        talk.step("record");
        talk
    }

    /// Checks each side's output against the recording, feeds the recorded bytes to the other side,
    /// and checks that side's events. Runs two rounds, to cover frames that are answered
    /// automatically.
    fn step(&mut self, name: &str) {
        let Self { golden, caller, callee, now, kinds } = self;
        let mut from = caller;
        let mut to = callee;
        for (turn, writer) in [(1, "caller"), (1, "callee"), (2, "caller"), (2, "callee")] {
            let name = format!("{name} {turn}, {writer}");
            let written = from.write(*now);
            let recorded = golden.bytes(&format!("{name} wrote"));
            let parts = fixed_parts(&recorded);
            if !recorded.starts_with(&MAGIC) {
                kinds.extend(parts.iter().map(|frame| frame[8]));
            }
            assert_eq!(fixed_parts(&written), parts, "what the {name} wrote");

            to.read(*now, &recorded);
            golden.assert(&format!("{name} caused"), to.events(*now));
            (from, to) = (to, from);
        }
    }

    fn answer(&mut self, result: Result<Body<'_>, Status>) {
        let id = self.callee.inbound.expect("a call");
        let attachments = [Bytes::from_static(b"receipt")];
        let attachments = if result.is_ok() { &attachments[..] } else { &[] };
        let callee = &mut self.callee.machine;
        callee.respond_with(self.now, id, &headers(), attachments, result).expect("open");
    }
}

fn headers() -> Headers {
    Headers::new().with("user", b"ada").expect("short enough")
}

fn request(body: &[u8]) -> Request<'_> {
    Request {
        service: "shop",
        method: "order",
        fingerprint: Fingerprint::new(0x0102_0304_0506_0708),
        headers: headers(),
        deadline: Some(Duration::from_secs(3)),
        body: body.into(),
        attachments: &[],
        shape: Shape::UNARY,
        chunk_len_max: 0,
        depth: 0,
        caller: 0,
        sharing: Sharing::default(),
    }
}

fn unary_calls(talk: &mut Conversation) {
    let attachments = &[Bytes::from_static(b"invoice")];
    let nested = Request { attachments, depth: 2, ..request(b"one book") };
    talk.caller.machine.request(START, nested).expect("taken");
    talk.step("call");
    talk.answer(Ok(b"sold".into()));
    talk.step("answer");

    talk.caller.machine.request(START, request(&[b'a'; 40_000])).expect("taken");
    talk.step("large call");
    talk.answer(Ok(Body::Borrowed(&[b'b'; 40_000])));
    talk.step("large answer");

    talk.caller.machine.request(START, request(b"two books")).expect("taken");
    talk.step("refused call");
    talk.answer(Err(Status::never_ran(Code::Overloaded, "busy")));
    talk.step("refusal");

    let call = talk.caller.machine.request(START, request(b"no book")).expect("taken");
    talk.step("cancelled call");
    assert!(talk.caller.machine.cancel(START, call));
    talk.step("cancel");
}

fn a_stream(talk: &mut Conversation) {
    let opening = Request { shape: Shape::BIDIRECTIONAL, ..request(b"many books") };
    let ours = StreamRef::Call(talk.caller.machine.request(START, opening).expect("taken"));
    talk.step("stream");
    let theirs = StreamRef::Inbound(talk.callee.inbound.expect("a call"));
    // The chunks exceed the initial window, so the later ones need the recorded credit.
    for number in 1..=3 {
        let chunk = || Body::Borrowed(&[b'c'; 60_000]);
        talk.caller.machine.send(START, ours, chunk(), &[]).expect("there is credit");
        talk.callee.machine.send(START, theirs, chunk(), &[]).expect("there is credit");
        talk.step(&format!("chunks {number}, turn"));
    }
    talk.caller.machine.finish(START, ours).expect("open");
    talk.step("finish");
    talk.answer(Ok(Body::EMPTY));
    talk.step("end of the stream");
}

fn a_call_with_layout_hashes(talk: &mut Conversation) {
    let layouts = PARTS.into_iter().fold(LayoutHashes::NONE, |layouts, part| {
        layouts.with(part, LayoutHash::from_bytes(&[part as u8, 2, 3, 4]).expect("not zero"))
    });
    let plain = request(b"a book");
    let fingerprint = plain.fingerprint.with_layouts(layouts);
    let checked = Request { method: "reserve", fingerprint, ..plain };

    talk.caller.machine.request(START, checked).expect("taken");
    talk.step("checked call");
    talk.answer(Ok(b"reserved".into()));
    talk.step("checked answer");
}

fn a_background_call(talk: &mut Conversation) {
    let background = Sharing { priority: Priority::Background, is_isolated: false };
    let large = request(&[b'a'; 40_000]);
    talk.caller.machine.request(START, Request { sharing: background, ..large }).expect("taken");
    talk.step("background call");
    assert_eq!(talk.callee.inbound.map(InboundId::priority), Some(Priority::Background));

    talk.answer(Ok(Body::Borrowed(&[b'b'; 40_000])));
    talk.step("background answer");
}

fn one_way_messages(talk: &mut Conversation) {
    let mailbox = MailboxId::of_service("shop");
    let mut channel = Channel::new(&Config::default(), mailbox, 500);
    channel.attach(START.mono, &mut talk.caller.machine);
    for (len, headers) in [(6, Headers::new()), (6, headers()), (40_000, headers())] {
        let Request { service, method, fingerprint, .. } = request(&[]);
        let name = MethodName { service, method, fingerprint };
        let body = b"a".repeat(len).into();
        channel.queue(START.mono, Message { name, headers, body, attachments: Vec::new() });
    }
    channel.pump(START, &mut Carrier::Connection(&mut talk.caller.machine));
    talk.step("messages");

    let mut labels = VecDeque::new();
    talk.callee.machine.take_labels(&mut labels);
    let label = |number| Label { mailbox, number, is_oldest: number == 500 };
    assert_eq!(labels, [500, 501, 502].map(label));

    let mut intake = Intake::default();
    intake.settle(500, None);
    intake.settle(501, Some(Code::SchemaMismatch));
    talk.callee.machine.send_receipt(START, mailbox, intake.receipt().dropped().moving());
    talk.step("one begun, one refused, one dropped");

    channel.hear(START.mono, &mut talk.caller.machine);
    let refused = Lost { code: Some(Code::SchemaMismatch), ..Lost::new(1, Loss::Dropped) };
    assert_eq!((channel.settled(), channel.poll_loss()), (502, Some(refused)));
}

#[test]
fn each_kind_of_frame() {
    let mut talk = Conversation::greeted();
    unary_calls(&mut talk);
    a_call_with_layout_hashes(&mut talk);
    a_background_call(&mut talk);
    a_stream(&mut talk);
    one_way_messages(&mut talk);

    talk.callee.machine.gossip(START, b"news").expect("taken");
    talk.step("gossip");

    talk.now = after(31);
    talk.caller.machine.handle_timeout(talk.now);
    talk.step("ping");

    talk.callee.machine.go_away(talk.now);
    talk.step("go-away");
    assert_eq!(talk.kinds, (1..=9).chain([16, 17, 19]).collect());
}

#[test]
fn a_hello_without_the_required_flags_is_refused_as_too_old() {
    let refused = [
        "f48584e1/hello.txt",
        "344bef83/hello.txt",
        "b9e977b3/hello.txt",
        "89a30c8b/hello.txt",
        "75c9c8e8/hello.txt",
    ];
    let mut hellos = Vec::from([Golden::open("f4f2c7d/wire.txt").bytes("hello")]);
    hellos.extend(refused.map(|file| Golden::open(file).bytes("hello")));

    for hello in hellos {
        for side in [Side::Dialer, Side::Acceptor] {
            let mut end = End::new(side, 3);
            end.read(START, &hello);
            assert_matches!(end.machine.poll_event(), Some(Event::Closed(CloseReason::TooOld)));
        }
    }
}
