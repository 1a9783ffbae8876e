//! Builds membership messages from a fuzzer's bytes. Most ids, epochs and addresses come from small
//! sets, so that messages often concern the same member.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use chinwag_core::id::{Epoch, Fence};
use chinwag_core::membership::StreamPeer;
use chinwag_core::time::WallTime;

use crate::input::Input;
use crate::packet::{Claim, Details, EPOCH_END, Head, Message, Run};

/// The cluster's name.
pub const CLUSTER: &str = "fuzz";
/// The wall clock at the start of every story.
pub const WALL_START: WallTime = WallTime::from_nanos(1_700_000_000_000_000_000);
/// The number of common ids. Id 1 is the node under test.
const IDS: usize = 10;
/// The most messages in one payload.
const MESSAGES_MAX: usize = 8;

/// Returns the epoch with which all nodes begin.
pub const fn epoch() -> u64 {
    Epoch::at(WALL_START).get()
}

/// Returns the usual address of node `id`.
pub const fn home(id: u64) -> SocketAddr {
    let [.., high, low] = id.to_be_bytes();
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(10, 0, high, low)), 7_000)
}

/// Reads an address: mostly a node's usual one, and sometimes one with another port or IPv6.
pub fn addr(input: &mut Input<'_>) -> SocketAddr {
    match input.u8() {
        byte @ ..200 => home(u64::from(byte) % 16),
        byte @ ..240 => SocketAddr::new(home(u64::from(byte) % 16).ip(), 7_001),
        byte => {
            SocketAddr::new(Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, u16::from(byte)).into(), 7_000)
        }
    }
}

/// Reads an id, mostly one of the common ones.
pub fn id(input: &mut Input<'_>) -> u64 {
    match input.u8() {
        255 => input.uneven(),
        byte => u64::from(byte) % (IDS as u64),
    }
}

/// Reads a run (an id and an epoch), mostly with the initial epoch.
pub fn run(input: &mut Input<'_>) -> Run {
    let id = id(input);
    let epoch = match input.u8() % 16 {
        0..=9 => epoch(),
        10 => epoch() - 1,
        11 => epoch() + 1,
        12 => epoch() + 60_000,
        13 => 0,
        14 => EPOCH_END - 1,
        _ => input.uneven() % EPOCH_END,
    };
    Run { id, epoch }
}

/// Reads a payload header, mostly a valid one.
pub fn head(input: &mut Input<'_>) -> Head {
    let sender = run(input);
    // The value is unused, but the kept inputs have bytes for it.
    let _ = incarnation(input);
    let odd = input.u8();
    Head {
        version: if odd & 31 == 1 { input.u8() } else { 1 },
        fence: if odd & 31 == 2 { input.u64() } else { Fence::of(CLUSTER).get() },
        sender,
        stamp: if odd & 7 == 3 { input.uneven() } else { 0 },
    }
}

/// Reads the peer of a stream, mostly the sender that `head` names.
pub fn stream_peer(input: &mut Input<'_>, head: &Head) -> StreamPeer {
    let is_other = input.u8() % 16 == 1;
    let Run { id, epoch } = if is_other { run(input) } else { head.sender };
    let addr = if input.u8() % 8 == 1 { addr(input) } else { home(id) };
    StreamPeer { id: chinwag_core::id::NodeId::new(id), epoch: Epoch::new(epoch), addr }
}

/// Reads an incarnation, mostly a small one or one near `u32::MAX`.
fn incarnation(input: &mut Input<'_>) -> u32 {
    match input.u8() {
        byte @ ..240 => u32::from(byte % 6),
        byte @ ..248 => u32::MAX - u32::from(byte % 4),
        _ => input.u32(),
    }
}

/// Reads a claim about a member's state.
pub fn claim(input: &mut Input<'_>) -> Claim {
    let (about, incarnation) = (run(input), incarnation(input));
    let state = input.u8() % 4;
    let accusers =
        if state == 1 { (0..input.below(4)).map(|_| id(input)).collect() } else { Vec::new() };
    let odd = input.u8();
    let cause = (state == 2 && odd % 4 == 3).then_some(odd / 4 % 7);
    let age = match (state, odd) {
        (0 | 1, ..240) => None,
        (_, byte @ ..128) => Some(u32::from(byte)),
        (_, ..200) => None,
        _ => Some(input.u32()),
    };
    let has_details = state == 0 || input.u8() % 4 != 1;
    let details = has_details.then(|| details(input, about.id, incarnation, state));
    Claim { about, incarnation, state, accusers, cause, age, details }
}

fn details(input: &mut Input<'_>, about: u64, incarnation: u32, state: u8) -> Details {
    let is_older = state != 0 && input.u8() % 4 == 1;
    let older = u32::from(input.u8() % 4).min(incarnation);
    let addr = if input.u8() % 8 == 1 { addr(input) } else { home(about) };
    let metadata = match input.u8() % 8 {
        0..=3 => Vec::new(),
        4 => b"\x02dc\x02eu".to_vec(),
        5 => b"\x02dc\x02us\x04rack\x011".to_vec(),
        6 => b"\x02dc".to_vec(),
        _ => input.slice().to_vec(),
    };
    let versions = if input.u8() % 16 == 1 { input.u8() } else { 0x11 };
    Details { incarnation: if is_older { older } else { incarnation }, versions, addr, metadata }
}

/// Reads a message of any kind.
pub fn message(input: &mut Input<'_>) -> Message {
    match input.u8() % 20 {
        0 => Message::Ping { seq: input.u32(), target: run(input).mark() },
        1 => Message::PingReq {
            seq: input.u32(),
            target: run(input),
            budget: u32::from(input.u16()),
        },
        2 => match (input.u32(), run(input)) {
            (seq, Run { epoch, .. }) if seq & 1 == 0 => {
                Message::Ack { seq, incarnation: epoch.to_le_bytes()[0].into() }
            }
            (seq, subject) => Message::AckFor { seq, subject },
        },
        3 => Message::Nack { seq: input.u32(), subject: run(input) },
        4 => Message::Broadcast {
            origin: run(input),
            number: number(input),
            stamp: 7,
            payload: input.slice().to_vec(),
        },
        5 => Message::Payload { target: run(input), payload: input.slice().to_vec() },
        6 => {
            let (exchange, is_joining, fill) = (number(input), input.bit(), input.u64());
            let digest = vec![fill; if fill & 1 == 1 { 1 } else { 64 }];
            Message::SyncRequest { exchange, is_joining, digest, own: claim(input) }
        }
        7 => {
            let (exchange, flags) = (number(input), input.u8());
            let (is_reply, is_last) = (flags & 1 == 1, flags & 2 == 2);
            Message::SyncChunk { exchange, is_reply, is_last, mask: input.uneven() }
        }
        8 => Message::SyncBusy { exchange: number(input) },
        9 => Message::Leave { seq: input.u32() },
        10 => {
            let (rival, addr) = (run(input), addr(input));
            Message::Conflict { rival, addr, is_awaited: input.bit() }
        }
        11 => Message::Unreached { addr: addr(input) },
        12 => Message::Vote { subject: run(input), vote: input.u8() % 4 },
        13 => Message::Finer(input.slice().to_vec()),
        _ => Message::Update(claim(input)),
    }
}

/// Reads the number of an exchange or a broadcast, mostly a small one, as real ones are.
fn number(input: &mut Input<'_>) -> u32 {
    match input.u8() {
        255 => input.u32(),
        byte => u32::from(byte % 8),
    }
}

/// Reads one to eight messages.
pub fn messages(input: &mut Input<'_>) -> Vec<Message> {
    (0..=input.below(MESSAGES_MAX)).map(|_| message(input)).collect()
}
