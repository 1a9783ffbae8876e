//! The half that sends, without a connection around it.

use super::*;
use crate::rpc::types::ids::CallId;

#[test]
fn s5_11_3_the_half_that_sends_does_what_its_table_says() {
    let states: [fn() -> Sending; 5] = [
        || Sending::None,
        || Sending::Held { finishes: false },
        || Sending::Held { finishes: true },
        || Sending::Open(Outflow::new(2_000)),
        || Sending::Finished,
    ];
    let [blocked, finished] = [Err(StreamError::Blocked), Err(StreamError::Finished)];
    let streams = || {
        let of = StreamRef::Call(CallId { slot: 0, serial: 1 });
        states.map(|state| Stream::new(of, 1_000, state(), false))
    };

    let sent = streams().map(|mut of| of.begin_sending(1_000, 0, true).map(drop));
    assert_eq!(sent, [finished, blocked, finished, Ok(()), finished]);
    // Whether the end is sent at once.
    let is_sent = |end: Option<FrameHeader>| end.is_some_and(|end| end.flags == FLAG_END);
    let ended = streams().map(|mut of| of.finish().map(is_sent));
    let finished = Err(StreamError::Finished);
    assert_eq!(ended, [finished, Ok(false), finished, Ok(true), finished]);
    let begun = streams().map(|mut of| is_sent(of.open_sending()));
    assert_eq!(begun, [false, false, true, false, false]);
    let granted = streams().map(|mut of| of.raise(3_000).is_ok());
    assert_eq!(granted, [false, false, false, true, true]);
}

#[test]
fn s5_11_5_a_chunk_that_was_refused_may_go_once_it_has_credit() {
    let of = StreamRef::Call(CallId { slot: 0, serial: 1 });
    let mut stream = Stream::new(of, 1_000, Sending::Open(Outflow::new(1_500)), false);
    let mut send = |has_room| stream.begin_sending(900, 0, has_room).is_ok();
    assert_eq!([false, true, true].map(&mut send), [false, true, false]);
    assert!(stream.is_blocked && !stream.is_sendable());
    stream.raise(3_000).expect("it is more than before");
    assert!(stream.is_sendable());
    assert_eq!(stream.raise(2_000), Err(TakenBack::RULE));
}
