//! §5.3.6: chunks, the end of a stream and a cancel carry the sender's clock.

use core::assert_matches;

use super::*;
use crate::rpc::wire::frame::FLAG_END;

/// Something that A sends on its stream.
type Act = fn(&mut Connection, Now, CallId);

const ACTS: [(&str, Act); 7] = [
    ("an empty chunk", |a, now, call| send(a, now, call, 0, &[])),
    ("a small chunk", |a, now, call| send(a, now, call, 100, &[])),
    ("a chunk with an attachment", |a, now, call| send(a, now, call, 100, &[Bytes::from("x")])),
    ("a large chunk", |a, now, call| send(a, now, call, 9_000, &[])),
    ("a chunk in fragments", |a, now, call| send(a, now, call, 200_000, &[])),
    ("the end", |a, now, call| a.finish(now, StreamRef::Call(call)).expect("open")),
    ("a cancel", |a, now, call| assert!(a.cancel(now, call))),
];

fn send(a: &mut Connection, now: Now, call: CallId, len: usize, attachments: &[Bytes]) {
    a.send(now, StreamRef::Call(call), vec![7; len].into(), attachments).expect("there is credit");
}

/// Opens an upload from A. Then A takes a timestamp with a wall clock that is `ahead`, and acts.
/// Returns that timestamp and the bytes that A writes.
fn cause(pair: &mut Pair, ahead: Duration, act: Act) -> (Timestamp, Vec<u8>) {
    let (StreamRef::Call(call), ..) = pair.open(Shape::CLIENT_STREAMING) else {
        panic!("A is the caller");
    };
    let stamp = pair.a.stamps.next(later(pair.now, ahead));
    act(&mut pair.a, pair.now, call);
    (stamp, drain(&mut pair.a, pair.now))
}

/// §5.3.6.
#[test]
fn the_clock_has_passed_the_senders_before_the_event_can_be_taken() {
    for (name, act) in ACTS {
        let mut pair = Pair::connected();
        let (stamp, bytes) = cause(&mut pair, 400 * MS, act);

        let mut bytes = bytes.chunks(1);
        while !pair.b.has_events() {
            deliver(&mut pair.b, pair.now, bytes.next().expect(name), 1);
        }
        assert!(pair.b.stamps.next(pair.now) > stamp, "{name}");
    }
}

/// §5.3.6.
#[test]
fn a_frame_with_a_refused_stamp_is_handled() {
    for (name, act) in ACTS {
        let mut pair = Pair::connected();
        let (stamp, bytes) = cause(&mut pair, 600 * MS, act);

        deliver(&mut pair.b, pair.now, &bytes, usize::MAX);
        assert_eq!(events(&mut pair.b).len(), 1, "{name}");
        assert_eq!(pair.b.stats().stamps_refused, 1, "{name}");
        assert!(pair.b.stamps.next(pair.now) < stamp, "{name}");
    }
}

/// §5.3.6.
#[test]
fn an_end_or_a_cancel_is_handled_whatever_its_extension() {
    let end = FrameHeader { flags: FLAG_END, ..FrameHeader::new(Kind::Data, FIRST) };
    let extensions: [(&str, &[u8]); 4] = [
        ("none", &[]),
        ("half a stamp", &[0, 255, 255, 255, 255]),
        ("too many attachments", &[255; 9]),
        ("oversized", &[0; 60_000]),
    ];
    for header in [end, FrameHeader::new(Kind::Cancel, FIRST)] {
        for (name, extension) in extensions {
            let mut pair = Pair::connected();
            pair.open(Shape::CLIENT_STREAMING);

            deliver(&mut pair.b, pair.now, &frame(header, extension, &[]), usize::MAX);
            let heard = events(&mut pair.b);
            assert_matches!(heard[..], [Event::Finished(_) | Event::Cancelled(_)], "{name}");
            assert_eq!(pair.b.stats().stamps_refused, 0, "{name}");
        }
    }
}
