//! Target `wire_roundtrip`: any bytes as a payload (`docs/protocol.md` §2). The product's codec and
//! [`packet`] must accept the same payloads, and encode their content in the same bytes. Both must
//! skip the fields and messages that a later version may add.

use chinwag_core::__driver::wire::reread::{Reread, reread};

use crate::input::Input;
use crate::packet::{self, Packet, put_raw};

/// Checks the payload in `data`. The first three bytes give a message kind and two further bytes,
/// with which the payload is extended as a later version might do.
///
/// # Panics
/// If the codec breaks a rule.
pub fn run(data: &[u8]) {
    let mut input = Input::new(data);
    let (kind, tail) = (input.u8(), [input.u8(), input.u8()]);
    let payload = input.rest();
    both(payload, kind, tail);
    if let Some(mended) = packet::mended(payload) {
        both(&mended, kind, tail);
    }
}

fn both(payload: &[u8], kind: u8, tail: [u8; 2]) {
    let (product, naive) = (reread(payload), packet::decode(payload));
    let (Some(product), Some(naive)) = (&product, &naive) else {
        assert!(
            product.is_none() && naive.is_none(),
            "§2.3: one reads a header that the other does not"
        );
        return;
    };
    same(product, naive);

    // Every value has one encoding, so decoding and encoding it again changes nothing (§2.1).
    let canonical = packet::encode(&naive.head, &naive.messages);
    assert_eq!(product.bytes, canonical, "§2.3: the two write the same values in the same bytes");
    let again = reread(&canonical).expect("a payload that was written can be read");
    let expected = Reread { unknown: 0, is_cut: false, ..product.clone() };
    assert_eq!(again, expected, "§2.1: what was written is read as what it was");

    // Added fields and messages of unknown kinds must be skipped (§2.2).
    let mut later = packet::encode_with(&naive.head, &naive.messages, |_| &tail);
    let is_unknown = !packet::KINDS.contains(&kind);
    put_raw(&mut later, if is_unknown { kind } else { 200 }, &tail);
    let read = reread(&later).expect("its header is of this version");
    assert_eq!(
        read,
        Reread { unknown: 1, ..expected },
        "§2.2: what a later version adds is skipped"
    );

    truncations(&canonical, product);
}

fn same(product: &Reread, naive: &Packet) {
    assert_eq!(product.messages, naive.messages.len(), "§2.3: as many messages are read");
    assert_eq!(product.unknown, naive.unknown, "§2.2: the same messages are unknown");
    assert_eq!(product.is_cut, naive.is_cut, "§2.3: the same message ends the payload");
}

/// Checks that a truncated payload decodes to a prefix of its messages (§2.1).
fn truncations(canonical: &[u8], whole: &Reread) {
    let step = 1 + canonical.len() / 64;
    for len in (0..canonical.len()).step_by(step) {
        let part = reread(&canonical[..len]);
        assert_eq!(
            part.is_some(),
            len >= packet::HEADER_LEN,
            "§2.3: a header has {} bytes",
            packet::HEADER_LEN
        );
        if let Some(part) = part {
            assert!(
                part.messages <= whole.messages && canonical.starts_with(&part.bytes),
                "§2.3: a prefix is a prefix"
            );
        }
    }
}
