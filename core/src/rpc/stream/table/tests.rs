//! The streams of a connection, without the connection.

use super::*;

/// A peer that opens streams and cancels them, and reads nothing, must not fill memory.
#[test]
fn s5_12_8_grants_that_cannot_be_written_go_with_their_streams() {
    let mut streams = Streams::new(&Config::default(), None);
    let header = FrameHeader { body_len: 40_000, ..FrameHeader::new(Kind::Data, 1) };
    for serial in 0..1_000 {
        let id = InboundId { call: 1, serial };
        assert!(streams.accept(id, Shape::CLIENT_STREAMING, 0, Instant::ZERO));
        streams.begin_chunk(StreamRef::Inbound(id), header).expect("there is credit");
        assert_eq!(streams.due.last(), Some(&StreamRef::Inbound(id)), "its window has grown");
        streams.end(StreamRef::Inbound(id));
    }
    assert!(streams.due.len() <= 64, "{}", streams.due.len());
}
