use super::*;
use crate::rpc::wire::frame::Kind;

fn put(receiver: &mut Receiver, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        let room = receiver.buffer();
        let len = room.len().min(bytes.len());
        room[..len].copy_from_slice(&bytes[..len]);
        bytes = &bytes[len..];
        assert_eq!(receiver.filled(len), len);
    }
}

fn open() -> Receiver {
    let mut receiver = Receiver::new(&Config::default());
    receiver.open();
    receiver
}

/// Makes `count` reads that each fill the buffer, and discards their bytes.
fn busy(receiver: &mut Receiver, count: usize) {
    for _ in 0..count {
        let len = receiver.buffer().len();
        receiver.filled(len);
        receiver.skip(len);
    }
}

#[test]
fn the_slab_begins_small_grows_when_reads_fill_it_and_is_given_back() {
    let mut receiver = Receiver::new(&Config::default());
    assert_eq!((receiver.held_len(), receiver.buffer().len()), (0, SLAB_LEN_MIN));
    busy(&mut receiver, 3);
    assert_eq!(receiver.buffer().len(), SLAB_LEN_MIN, "not for a stranger");
    receiver.open();
    for _ in 0..10 {
        let len = receiver.buffer().len() / 2;
        receiver.filled(len);
        receiver.skip(len);
    }
    assert_eq!(receiver.buffer().len(), SLAB_LEN_MIN, "not for small reads");
    busy(&mut receiver, 10);
    assert_eq!(receiver.buffer().len(), Config::default().recv_len);
    receiver.rest();
    assert_eq!(receiver.held_len(), 0);
    assert_eq!(receiver.buffer().len(), SLAB_LEN_MIN);
}

#[test]
fn resting_drops_nothing_that_waits() {
    let mut receiver = open();
    put(&mut receiver, &[7; 40]);
    receiver.rest();
    assert_eq!(receiver.waiting(), &[7; 40]);
}

#[test]
fn a_large_body_lands_in_a_buffer_that_one_before_it_had() {
    let mut receiver = open();
    let header =
        FrameHeader { body_len: 300_001, extension_len: 16, ..FrameHeader::new(Kind::Request, 1) };
    let mut places = alloc::vec::Vec::new();
    for fill in 0..4 {
        put(&mut receiver, &header.encode());
        put(&mut receiver, &[0; 16]);
        let taken = receiver.take(header, Instant::ZERO).expect("an extension");
        assert!(taken.is_none());
        put(&mut receiver, &vec![fill; header.body_padded()]);
        let frame = receiver.finished().expect("whole");
        assert!(frame.body.len() == 300_001 && frame.body.iter().all(|&byte| byte == fill));
        assert!(frame.body.as_ptr().addr().is_multiple_of(16));
        places.push(frame.body.as_ptr());
    }
    assert!(places[1..].windows(2).all(|two| two[0] == two[1]), "{places:?}");
}

/// The last read of a large body may include the start of the next frame, which must be kept.
#[test]
fn a_read_of_a_large_body_that_goes_over_loses_nothing() {
    for over in [0, 1, 31, 32, OVER_LEN] {
        let mut receiver = open();
        let header = FrameHeader {
            body_len: 100_000,
            extension_len: 16,
            ..FrameHeader::new(Kind::Request, 1)
        };
        put(&mut receiver, &header.encode());
        put(&mut receiver, &[0; 16]);
        assert!(receiver.take(header, Instant::ZERO).expect("an extension").is_none());
        let mut bytes = vec![5; header.body_padded()];
        bytes.extend((0..over).map(|at| u8::try_from(at).expect("few")));
        let mut rest = &bytes[..];
        let mut reads = 0;
        while !rest.is_empty() {
            let room = receiver.buffer();
            let len = room.len().min(rest.len());
            assert!(
                rest.len() > room.len() || room.len() - rest.len() <= OVER_LEN,
                "a little more than is missing"
            );
            room[..len].copy_from_slice(&rest[..len]);
            receiver.filled(len);
            rest = &rest[len..];
            reads += 1;
        }
        assert!(reads <= 2, "one more for the buffer to grow");
        let frame = receiver.finished().expect("whole");
        assert!(frame.body.len() == 100_000 && frame.body.iter().all(|&byte| byte == 5));
        assert_eq!(receiver.waiting(), &bytes[header.body_padded()..]);
    }
}

/// §5.7.3
#[test]
fn an_announced_length_is_believed_as_far_as_recent_bodies_reach() {
    let mut receiver = open();
    let mut kept = Vec::new();
    // The length of a body, and the room that it gets before any of it has arrived.
    for (body_len, room) in [(320_000, LARGE_FIRST_LEN), (320_000, 320_064), (8_000_000, 640_128)] {
        let header =
            FrameHeader { body_len, extension_len: 16, ..FrameHeader::new(Kind::Request, 1) };
        put(&mut receiver, &header.encode());
        put(&mut receiver, &[0; 16]);
        assert!(receiver.take(header, Instant::ZERO).expect("an extension").is_none());
        assert_eq!(receiver.buffer().len(), room);
        put(&mut receiver, &vec![1; header.body_padded()]);
        kept.push(receiver.finished().expect("whole"));
    }
}

#[test]
fn one_read_brings_several_medium_bodies_and_each_holds_only_its_own_buffer() {
    for body_len in [8_193, 8_300, 16_384, 32_768] {
        let header =
            FrameHeader { body_len, extension_len: 16, ..FrameHeader::new(Kind::Request, 1) };
        let frame =
            |fill| [&header.encode()[..], &[0; 16], &vec![fill; header.body_padded()]].concat();
        let bytes: Vec<u8> = (0..64).flat_map(frame).collect();
        let mut receiver = open();
        busy(&mut receiver, 10);
        let mut bodies = Vec::new();
        let mut rest = &bytes[..];
        let mut reads = 0;
        while !rest.is_empty() {
            let len = receiver.buffer().len().min(rest.len());
            put(&mut receiver, &rest[..len]);
            rest = &rest[len..];
            reads += 1;
            while let Some(frame) = match receiver.header() {
                Some(header) => receiver.take(header, Instant::ZERO).expect("an extension"),
                None => receiver.finished(),
            } {
                bodies.push(frame.body);
            }
        }
        assert!(reads <= bytes.len() / Config::default().recv_len + 1, "{reads} of {body_len}");
        assert_eq!(bodies.len(), 64);
        receiver.rest();
        for (fill, body) in (0..).zip(bodies) {
            assert!(body == vec![fill; body_len as usize]);
            let held = body.try_into_mut().expect("it shares no buffer").capacity();
            assert!(held < body_len as usize + 2 * OVER_LEN, "{held} for {body_len}");
        }
    }
}
