//! Membership's payloads: the header, each kind of message, a table digest and a sealed datagram.

use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use super::{CLUSTER, Golden, START};
use crate::clock::{SharedHlc, Timestamp};
use crate::guest;
use crate::id::{Epoch, Fence, Incarnation, NodeId, fnv1a};
use crate::membership::{Cause, Config, Local, Membership, Metadata, State, StreamPeer};
use crate::seal::Seal;
use crate::seal::tests::RustCrypto;
use crate::wire::Reader;
use crate::wire::datagram::{self, BUCKETS, Digest, Header, Message, Next, Run, Vote, encode};
use crate::wire::update::{Details, Update};

const FILE: &str = "f48584e1/datagrams.txt";
const RUN: Run =
    Run { id: NodeId::new(0x0102_0304_0506_0708), epoch: Epoch::new(0x1112_1314_1516) };
const SEQ: u32 = 0x2122_2324;
const STAMP: Timestamp = Timestamp::at(START.wall);

fn addr(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

/// Asserts that `write` gives the recorded bytes, and that they are read as `message`.
#[track_caller]
fn assert_message(name: &str, message: Message<'_>, write: impl FnOnce(&mut Vec<u8>)) {
    let golden = Golden::open(FILE);
    let mut written = Vec::new();
    write(&mut written);
    golden.assert_bytes(name, &written);
    let bytes = golden.bytes(name);
    assert_eq!(datagram::next(&mut Reader::new(&bytes)), Next::Message(message), "{name}");
}

fn header() -> Header {
    Header { version: 1, fence: Fence::of(CLUSTER), sender: RUN.id, epoch: RUN.epoch, stamp: STAMP }
}

fn alive() -> Update<'static> {
    let incarnation = Incarnation::new(300);
    let details =
        Details { incarnation, versions: 0x91, addr: addr("10.0.0.1:7000"), metadata: &[] };
    Update {
        id: RUN.id,
        epoch: RUN.epoch,
        incarnation,
        state: State::Alive,
        accusers: [].into_iter().collect(),
        cause: None,
        age: None,
        details: Some(details),
    }
}

#[test]
fn the_header() {
    let golden = Golden::open(FILE);
    let mut written = Vec::new();
    header().encode(&mut written);
    golden.assert_bytes("header", &written);
    assert_eq!(Header::decode(&mut Reader::new(&golden.bytes("header"))), Ok(header()));
}

#[test]
fn messages_of_probes() {
    let seq = SEQ;
    let subject = RUN;
    let incarnation = Incarnation::new(300);
    assert_message("ping", Message::Ping { seq, target: RUN.into() }, |out| {
        encode::ping(out, seq, RUN);
    });
    assert_message("ping request", Message::PingReq { seq, target: RUN, budget_ms: 500 }, |out| {
        encode::ping_req(out, seq, RUN, 500);
    });
    assert_message("ack", Message::Ack { seq, incarnation }, |out| {
        encode::ack(out, seq, incarnation);
    });
    assert_message("ack for", Message::AckFor { seq, subject }, |out| {
        encode::ack_for(out, seq, subject);
    });
    assert_message("nack", Message::Nack { seq, subject }, |out| encode::nack(out, seq, subject));
    for (name, vote) in [("dead", Vote::Dead), ("alive", Vote::Alive), ("unknown", Vote::Unknown)] {
        assert_message(&format!("vote {name}"), Message::Vote { subject, vote }, |out| {
            encode::vote(out, subject, vote);
        });
    }
}

#[test]
fn updates() {
    let assert_update = |name: &str, update: Update<'_>| {
        assert_message(name, Message::Update(update.clone()), |out| encode::update(out, &update));
    };
    let accusers = || [NodeId::new(7), NodeId::new(8)].into_iter().collect();
    let older = alive().details.map(|details| Details {
        incarnation: Incarnation::new(2),
        addr: addr("[2001:db8::1]:7000"),
        ..details
    });
    let gone = Update { age: Some(90), details: None, ..alive() };
    assert_update("update alive", alive());
    assert_update(
        "update suspect",
        Update { state: State::Suspect, accusers: accusers(), details: older, ..alive() },
    );
    assert_update("update left", Update { state: State::Left, ..gone.clone() });
    let of_others = [Cause::Silence, Cause::Refused, Cause::Superseded, Cause::Evicted];
    for cause in of_others.into_iter().chain([Cause::Lossy, Cause::OneWay, Cause::Flapping]) {
        assert_update(
            &format!("update dead by {}", cause.name()),
            Update { state: State::Dead, cause: Some(cause), accusers: accusers(), ..gone.clone() },
        );
    }
}

#[test]
fn messages_of_exchanges() {
    let exchange = SEQ;
    let mask = 0x3132_3334_3536_3738;
    let mut buckets = [0; BUCKETS];
    buckets[1] = mask;
    let bytes: Vec<u8> = buckets.into_iter().flat_map(u64::to_le_bytes).collect();
    let digest = Digest::of_bytes(&bytes).unwrap();
    let own = alive();
    let request = Message::SyncRequest { exchange, is_joining: true, digest, own };
    assert_message("sync request", request, |out| {
        encode::sync_request(out, exchange, true, digest, &alive());
    });
    for (name, is_reply, is_last) in [("sync reply", true, false), ("sync last", false, true)] {
        assert_message(name, Message::SyncChunk { exchange, is_reply, is_last, mask }, |out| {
            encode::sync_chunk(out, exchange, is_reply, is_last, mask);
        });
    }
    assert_message("sync busy", Message::SyncBusy { exchange }, |out| {
        encode::sync_busy(out, exchange);
    });
    assert_message("finer", Message::Finer(b"parts"), |out| encode::finer(out, b"parts"));
}

#[test]
fn a_request_with_a_short_digest() {
    let golden = Golden::open("b9e977b3/datagrams.txt");
    let mut written = Vec::new();
    let digest = Digest::short(&core::array::from_fn(|at| fnv1a(&at.to_le_bytes()[..1])));
    encode::sync_request(&mut written, SEQ, false, digest, &alive());
    golden.assert_bytes("short sync request", &written);
    let request = Message::SyncRequest { exchange: SEQ, is_joining: false, digest, own: alive() };
    let bytes = golden.bytes("short sync request");
    assert_eq!(datagram::next(&mut Reader::new(&bytes)), Next::Message(request));
}

#[test]
fn other_messages() {
    let seq = SEQ;
    let addr = addr("10.0.0.2:7000");
    let payload = &[b'a'; 200];
    let broadcast = Message::Broadcast { origin: RUN, seq, stamp: STAMP, payload };
    assert_message("broadcast", broadcast, |out| encode::broadcast(out, RUN, seq, STAMP, payload));
    assert_message("payload", Message::Payload { target: RUN, payload }, |out| {
        encode::payload(out, RUN, payload);
    });
    assert_message("leave", Message::Leave { seq }, |out| encode::leave(out, seq));
    assert_message("conflict", Message::Conflict { rival: RUN, addr, is_awaited: true }, |out| {
        encode::conflict(out, RUN, addr, true);
    });
    assert_message("unreached", Message::Unreached { addr }, |out| encode::unreached(out, addr));
}

fn peer(id: u64) -> StreamPeer {
    let addr = addr(&format!("10.0.0.{id}:7000"));
    StreamPeer { id: NodeId::new(id), epoch: Epoch::at(START.wall), addr }
}

fn node(id: u64) -> Membership {
    let StreamPeer { id, epoch, addr } = peer(id);
    let metadata = Metadata::new().with("role", "db").expect("short enough");
    let config = Config { cluster: CLUSTER.into(), ..Config::lan() };
    let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
    Membership::new(config, Local { id, epoch, addr, metadata }, clock, 1, START).expect("valid")
}

/// Returns the first payload of node 2, which joins node 1.
fn join_request() -> Vec<u8> {
    let mut joiner = node(2);
    let mut payload = Vec::new();
    joiner.join(START);
    joiner.handle_timeout(START);
    assert!(joiner.poll_lookup());
    joiner.handle_seeds(START, &[peer(1).addr]);
    joiner.poll_transmit(START, &mut payload).expect("a request");
    payload
}

/// Returns the table digest in a payload.
fn digest_of(payload: &[u8]) -> Digest<'_> {
    let mut reader = Reader::new(payload);
    Header::decode(&mut reader).expect("a header");
    loop {
        match datagram::next(&mut reader) {
            Next::Message(Message::SyncRequest { digest, .. }) => return digest,
            Next::Message(_) | Next::UnknownKind => {}
            end => panic!("{end:?} before a request"),
        }
    }
}

#[test]
fn a_joiner_of_the_release_is_let_in_and_has_the_same_digest() {
    let request = Golden::open(FILE).bytes("join request");
    assert_eq!(digest_of(&join_request()), digest_of(&request));
    let mut seed = node(1);
    seed.handle_stream(START, peer(2), &request);
    let joiner = seed.get(peer(2).id).expect("a member");
    assert_eq!((joiner.addr, joiner.metadata.get("role")), (peer(2).addr, Some("db")));
}

#[test]
fn a_guest_reads_the_view_of_the_release() {
    let mut view = guest::View::new(node(9).local());
    view.handle_chunk(START, &Golden::open(FILE).bytes("view for a guest")).expect("readable");
    let snapshot = view.snapshot();
    let members = snapshot.members().iter();
    let read: Vec<_> = members.map(|it| (it.id, it.addr, it.metadata.get("role"))).collect();
    assert_eq!(read, [1, 2].map(|id| (peer(id).id, peer(id).addr, Some("db"))));
}

#[test]
fn a_sealed_datagram() {
    let golden = Golden::open(FILE);
    let seal = |id| Seal::new(RustCrypto::default(), CLUSTER, id, &[7; 32], STAMP);
    let mut sender = seal(RUN.id);
    let receiver = NodeId::new(1);
    golden.assert("key id", sender.key_in_use().to_string());
    assert!(sender.poll_random(START));
    sender.handle_random(START, RUN.epoch, &[9; 32]);
    let plain = [golden.bytes("header"), golden.bytes("ping")].concat();
    let mut sealed = plain.clone();
    assert!(sender.seal(receiver, &mut sealed));
    golden.assert_bytes("sealed ping", &sealed);
    seal(receiver).open(START, &mut sealed).expect("opened");
    assert_eq!(sealed[..plain.len()], plain);
}

#[test]
fn a_payload_of_f4f2c7d_makes_no_member() {
    let mut node = node(1);
    node.handle_datagram(START, peer(2).addr, &Golden::open("f4f2c7d/wire.txt").bytes("payload"));
    assert_eq!(node.stats().malformed, 1);
    assert!(node.snapshot().members().is_empty());
}
