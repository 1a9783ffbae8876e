//! kinship's datagrams: a message of the same size, encrypted and decrypted by its codec.

use std::cell::RefCell;
use std::hint::black_box;

use chinwag_benches::harness::{Entrant, prepared};
use chinwag_benches::secure::{DATAGRAM, Peer};
use chinwag_benches::table::Role;
use kinship_proto::{Codec, Key, Limits, Message, NONCE_LEN, NodeId, PacketKind, UserMessage};

/// The row of the bench `secure`.
pub const PEERS: &[Peer] = &[Peer { sealing, opening }];

const NAME: &str = "kinship";

fn codec() -> Codec {
    let codec = Codec::encrypted(b"demo", Limits::default(), vec![Key::from_bytes([7; 32])]);
    codec.expect("one key")
}

/// Writes the datagram number `count` over `out`.
fn seal(codec: &Codec, count: u64, out: &mut Vec<u8>) {
    let name = |text| NodeId::new(text).expect("a short name");
    let message = UserMessage {
        to: name("1"),
        to_epoch: 0,
        from: name("2"),
        from_epoch: 0,
        // The fields above take up the rest of the datagram.
        data: &[0; DATAGRAM - 9],
    };
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&count.to_le_bytes());
    out.clear();
    let sealed = codec.seal(PacketKind::Datagram, &[Message::UserMessage(message)], &nonce, out);
    sealed.expect("it fits");
}

fn sealing() -> Entrant<'static> {
    let (codec, mut count, mut out) = (codec(), 0, Vec::with_capacity(2 * DATAGRAM));
    Entrant::new(Role::Peer, NAME, move || {
        count += 1;
        seal(&codec, count, &mut out);
        black_box(&out);
    })
}

fn opening() -> Entrant<'static> {
    let (codec, mut sealed) = (codec(), 0);
    Entrant::timed(Role::Peer, NAME, move |count| {
        let prepare = || {
            let mut datagram = Vec::new();
            sealed += 1;
            seal(&codec, sealed, &mut datagram);
            RefCell::new(datagram)
        };
        prepared(count, prepare, |datagram| {
            let mut datagram = datagram.borrow_mut();
            black_box(codec.open(PacketKind::Datagram, &mut datagram).expect("it is good"));
        })
    })
}
