//! Replays a recorded conversation that contains each kind of frame. Each end runs this build's
//! code, and reads the bytes that the other end wrote in the recorded release.
//!
//! A recorded hello may lack a flag that a peer now needs. It is tested as refused, and gets that
//! flag for the replay, in which the bytes that depend on the flag are not compared.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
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
/// The kind of frame that reports released budget and settled one-way messages.
const ROOM: u8 = 19;
/// The kind of frame of a one-way message.
const ONE_WAY: u8 = 2;
/// The flag of a message whose body follows in further frames.
const IN_FRAGMENTS: u8 = 0x10;
/// The kinds of frame that carry a stamp only for a peer with [`READS_STREAM_STAMPS`].
const STREAM_KINDS: [u8; 2] = [4, 16];
/// The kinds of frame whose extension begins with a stamp.
const STAMPED_KINDS: [u8; 3] = [1, 3, 2];

/// The positions of the flags and of `stream_reserve_max` in a hello.
const FLAGS_AT: usize = 16 + 68;
const RESERVE_AT: usize = 16 + 76;
/// The flag of a hello whose sender reports its room.
const REPORTS_ROOM: u8 = 2;
/// The flag of a hello that offers channels, and has a nonce after the name.
const HAS_CHANNELS: u8 = 4;
/// The flag of a hello whose sender reads the stamps of chunks and cancels.
const READS_STREAM_STAMPS: u8 = 8;
/// The hello flags that released versions know. Others are masked out before the comparison.
const HELLO_FLAGS: u8 = 1 | REPORTS_ROOM | HAS_CHANNELS | READS_STREAM_STAMPS;
const STREAM_RESERVE_MAX: u32 = 4 << 20;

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
            stream_reserve_max: STREAM_RESERVE_MAX,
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
        let nonce_len = if hello[68] & HAS_CHANNELS == 0 { 0 } else { 8 };
        let rest = &hello[72..80 + CLUSTER.len() + nonce_len];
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

/// Removes from `parts` what would differ from a recording whose hellos have only these `flags`.
fn without_newer(mut parts: Vec<Vec<u8>>, flags: u8) -> Vec<Vec<u8>> {
    if flags & REPORTS_ROOM == 0 {
        parts.retain(|frame| frame[8] != ROOM);
    }
    if flags & READS_STREAM_STAMPS == 0 {
        parts.retain(|frame| !STREAM_KINDS.contains(&frame[8]));
        // Those frames now tick the clock, which changes the later stamps.
        for frame in parts.iter_mut().filter(|frame| STAMPED_KINDS.contains(&frame[8])) {
            frame[16..24].fill(0);
        }
    }
    parts
}

/// Removes the timeouts from the recorded one-way messages among `parts`, since none is sent.
fn without_one_way_timeouts(mut parts: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    for frame in parts.iter_mut().filter(|frame| frame[8] == ONE_WAY) {
        frame[24..32].fill(0xff);
    }
    parts
}

/// Gives a recorded `hello` the flags that a peer needs.
fn add_required_flags(hello: &mut [u8]) {
    hello[FLAGS_AT] |= REPORTS_ROOM | READS_STREAM_STAMPS;
    hello[RESERVE_AT..][..4].copy_from_slice(&STREAM_RESERVE_MAX.to_le_bytes());
}

struct Conversation {
    golden: Golden,
    /// The flags of the last recorded hello.
    flags: u8,
    caller: End,
    callee: End,
    now: Now,
    /// The kinds of the recorded frames.
    kinds: BTreeSet<u8>,
}

impl Conversation {
    fn new(file: &'static str) -> Self {
        Self {
            golden: Golden::open(file),
            flags: 0,
            caller: End::new(Side::Dialer, 1),
            callee: End::new(Side::Acceptor, 2),
            now: START,
            kinds: BTreeSet::new(),
        }
    }

    /// Checks each side's output against the recording, feeds the recorded bytes to the other side,
    /// and checks that side's events. Runs two rounds, to cover frames that are answered
    /// automatically.
    fn step(&mut self, name: &str) {
        let Self { golden, flags, caller, callee, now, kinds } = self;
        let mut from = caller;
        let mut to = callee;
        for (turn, writer) in [(1, "caller"), (1, "callee"), (2, "caller"), (2, "callee")] {
            let name = format!("{name} {turn}, {writer}");
            let written = from.write(*now);
            let mut recorded = golden.bytes(&format!("{name} wrote"));
            if recorded.starts_with(&MAGIC) {
                *flags = recorded[FLAGS_AT];
                add_required_flags(&mut recorded);
                assert_eq!(fixed_parts(&written), fixed_parts(&recorded), "the {name}");
            } else {
                let parts = without_one_way_timeouts(fixed_parts(&recorded));
                kinds.extend(parts.iter().map(|frame| frame[8]));
                let written = without_newer(fixed_parts(&written), *flags);
                assert_eq!(written, without_newer(parts, *flags), "what the {name} wrote");
            }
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

#[test]
fn each_kind_of_frame() {
    let mut talk = Conversation::new("f48584e1/frames.txt");
    talk.step("hello");
    unary_calls(&mut talk);
    a_stream(&mut talk);
    talk.caller.machine.try_one_way(START, request(b"thanks")).expect("taken");
    talk.callee.machine.gossip(START, b"news").expect("taken");
    talk.step("one-way and gossip");
    // The recording has no report, so the one that settles the message passes directly.
    talk.callee.machine.settle_one_ways(START, 1, 0);
    let report = talk.callee.write(START);
    talk.caller.read(START, &report);
    talk.now = after(31);
    talk.caller.machine.handle_timeout(talk.now);
    talk.step("ping");
    talk.callee.machine.go_away(talk.now);
    talk.step("go-away");
    assert_eq!(talk.kinds, (1..=9).chain([16, 17]).collect());
}

#[test]
fn layout_hashes_and_reports_of_room() {
    let mut talk = Conversation::new("344bef83/frames.txt");
    talk.step("hello");

    let layouts = PARTS.into_iter().fold(LayoutHashes::NONE, |layouts, part| {
        layouts.with(part, LayoutHash::from_bytes(&[part as u8, 2, 3, 4]).expect("not zero"))
    });
    let large = request(&[b'a'; 40_000]);
    let large = Request { fingerprint: large.fingerprint.with_layouts(layouts), ..large };
    talk.caller.machine.request(START, large).expect("taken");
    talk.step("large call");
    talk.answer(Ok(b"sold".into()));
    talk.step("answer");

    for _ in 0..3 {
        talk.caller.machine.try_one_way(START, request(b"thanks")).expect("taken");
    }
    talk.step("one-way");
    talk.callee.machine.settle_one_ways(START, 2, 1);
    talk.step("two begun, one dropped");
    let receipt = talk.caller.machine.channels.take_receipt(MailboxId::SHARED);
    assert_eq!((receipt.settled, receipt.refused_count), (3, 1));
    assert!(talk.kinds.contains(&ROOM));
}

#[test]
fn numbered_messages_and_their_receipts() {
    let mut talk = Conversation::new("b9e977b3/frames.txt");
    talk.caller.machine.offer_channels(0x1112_1314_1516_1718);
    talk.callee.machine.offer_channels(0x2122_2324_2526_2728);
    talk.step("hello");
    let origin = talk.callee.machine.origin().expect("the hello has arrived");
    assert_eq!(origin.nonce, 0x1112_1314_1516_1718);
    talk.callee.machine.name_record(Token(0x3132_3334_3536_3738));
    talk.step("record");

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
    let label = |number| Some(Label { mailbox, number, is_oldest: number == 500 });
    assert_eq!(labels, [500, 501, 502].map(label));

    let mut intake = Intake::default();
    intake.settle(500, None);
    intake.settle(501, Some(Code::SchemaMismatch));
    talk.callee.machine.send_receipt(START, mailbox, intake.receipt().dropped().moving());
    talk.step("one begun, one refused, one dropped");
    channel.hear(START.mono, &mut talk.caller.machine);
    let refused = Lost { code: Some(Code::SchemaMismatch), ..Lost::new(1, Loss::Dropped) };
    assert_eq!((channel.settled(), channel.poll_loss()), (502, Some(refused)));
    assert!(talk.kinds.contains(&ROOM));
}

#[test]
fn stamps_of_streams_and_background_calls() {
    let mut talk = Conversation::new("89a30c8b/frames.txt");
    talk.step("hello");
    a_stream(&mut talk);

    let background = Sharing { priority: Priority::Background, is_isolated: false };
    let large = request(&[b'a'; 40_000]);
    talk.caller.machine.request(START, Request { sharing: background, ..large }).expect("taken");
    talk.step("background call");
    assert_eq!(talk.callee.inbound.map(InboundId::priority), Some(Priority::Background));
    talk.answer(Ok(Body::Borrowed(&[b'b'; 40_000])));
    talk.step("background answer");

    let call = talk.caller.machine.request(START, request(b"no book")).expect("taken");
    talk.step("cancelled call");
    assert!(talk.caller.machine.cancel(START, call));
    talk.step("cancel");
}

#[test]
fn a_node_talks_with_a_node_and_with_a_stack() {
    let callees = [
        ("75c9c8e8/frames.txt", Some(0x2122_2324_2526_2728)),
        ("75c9c8e8/frames-with-a-stack.txt", None),
    ];

    for (file, nonce) in callees {
        let mut talk = Conversation::new(file);
        talk.caller.machine.offer_channels(0x1112_1314_1516_1718);
        if let Some(nonce) = nonce {
            talk.callee.machine.offer_channels(nonce);
        }

        talk.step("hello");
        let required = REPORTS_ROOM | READS_STREAM_STAMPS;
        assert_eq!(talk.flags & required, required, "all bytes are compared");
        unary_calls(&mut talk);
        a_stream(&mut talk);
    }
}

#[test]
fn a_hello_without_the_required_flags_is_refused_as_too_old() {
    let mut hellos = Vec::from([Golden::open("f4f2c7d/wire.txt").bytes("hello")]);
    for file in
        ["f48584e1/frames.txt", "344bef83/frames.txt", "b9e977b3/frames.txt", "89a30c8b/frames.txt"]
    {
        let golden = Golden::open(file);
        hellos.push(golden.bytes("hello 1, caller wrote"));
        hellos.push(golden.bytes("hello 1, callee wrote"));
    }

    for hello in hellos {
        for side in [Side::Dialer, Side::Acceptor] {
            let mut end = End::new(side, 3);
            end.read(START, &hello);
            assert!(matches!(end.machine.poll_event(), Some(Event::Closed(CloseReason::TooOld))));
        }
    }
}
