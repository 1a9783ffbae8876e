//! Checks that `fast_path` behaves like the general path.

use super::*;
use crate::rng::Rng;

/// Lengths around the padding, the end of a run, the peer's limit and that of small bodies.
const LENS: [usize; 10] = [0, 1, 15, 16, 33, 700, 2_016, 5_000, 8_192, 8_193];

/// Runs random operations drawn from `seed`, and returns everything observable.
fn story(seed: u64, is_short: bool) -> Vec<String> {
    let mut rng = Rng::new(seed);
    let limits = Config {
        in_flight_max: [2, 1_024][rng.index(2)],
        message_len_max: [4_096, 1 << 20][rng.index(2)],
        outbound_len_max: 64 * 1024,
        ..Config::default()
    };
    let mut pair = Pair::with(limits.clone(), limits);
    let mut seen = Vec::new();
    let mut calls = Vec::new();
    let mut inbound = Vec::new();
    for step in 0..400_u32 {
        let body = vec![step.to_le_bytes()[0]; LENS[rng.index(LENS.len())]];
        let Pair { a, b, now, .. } = &mut pair;
        match rng.below(12) {
            0..5 => {
                let request = Request {
                    method: ["say", "shout", ""][rng.index(5) / 2],
                    deadline: [None, Some(0), Some(3), Some(900)][rng.index(4)].map(|ms| MS * ms),
                    shape: if rng.below(8) == 0 { Shape::SERVER_STREAMING } else { Shape::UNARY },
                    chunk_len_max: 1_024,
                    depth: [0, 1, 200][rng.index(3)],
                    ..request(&body)
                };
                let call = if is_short {
                    a.request(*now, request)
                } else {
                    a.request_general(*now, request)
                };
                seen.push(format!("{call:?}"));
                calls.extend(call);
            }
            5..8 if !inbound.is_empty() => {
                let id = inbound.swap_remove(rng.index(inbound.len()));
                // An answer must not overtake the chunks of its call.
                for _ in 0..rng.below(3) {
                    let _ = b.send(*now, StreamRef::Inbound(id), [7; 1_000][..].into(), &[]);
                }
                let headers = Headers::new();
                let body = Ok(body[..].into());
                let answered = match is_short {
                    true => b.respond_with(*now, id, &headers, &[], body),
                    false => b.respond_any(*now, id, &headers, &[], body),
                };
                seen.push(format!("{answered:?}"));
            }
            8 if !calls.is_empty() => _ = a.cancel(*now, calls[rng.index(calls.len())]),
            9 if step > 350 => a.go_away(*now),
            9 => pair.pass(MS),
            _ => {
                pair.pump();
                let arrived = events(&mut pair.b);
                inbound.extend(inbound_ids(&arrived));
                seen.push(format!("{:?}", (arrived.len(), events(&mut pair.a).len())));
            }
        }
        seen.extend([&pair.a, &pair.b].map(|end| {
            format!("{:?}", (end.stats(), end.poll_timeout(), end.flush(), end.is_closed()))
        }));
    }
    seen.extend(
        [pair.sent_by_a, pair.sent_by_b].map(|sent| format!("{}", crate::id::fnv1a(&sent))),
    );
    seen
}

#[test]
#[ignore = "slow"]
fn requests_and_answers_are_written_alike_both_ways() {
    for seed in 0..40 {
        for (short, long) in story(seed, true).iter().zip(story(seed, false)) {
            assert_eq!(*short, long, "seed {seed}");
        }
    }
}

/// Reads the same frames on the fast path, with a 16-byte header extension, and on the general
/// path, with an 18-byte one. Some requests repeat a call number, so that they are refused in the
/// middle of a batch.
#[test]
#[ignore = "slow"]
fn frames_that_come_together_are_read_alike_both_ways() {
    for seed in 0..40 {
        let read = |extension_len| {
            let mut rng = Rng::new(seed);
            let mut bytes = Vec::new();
            let mut extension = extension(0, 1_000);
            extension.resize(extension_len, 0);
            let mut end = beside_a_hand_written_peer(Config::default());
            for nth in 0..100_u8 {
                let call = FIRST + u32::from(nth - u8::from(nth > 0 && rng.below(10) == 0));
                let body = vec![nth; LENS[rng.index(LENS.len()).min(rng.index(LENS.len()))]];
                bytes.extend(frame(FrameHeader::new(Kind::Request, call), &extension, &body));
                if rng.below(10) == 0 {
                    bytes.extend(bare(Kind::Cancel, call));
                }
                if rng.below(2) == 0 {
                    let own = end.request(start(), request(b"")).expect("taken");
                    let header =
                        FrameHeader::new(Kind::Response, end.number_of(own).expect("sent"));
                    bytes.extend(frame(header, &extension, &body));
                }
            }
            drain(&mut end, start());
            deliver(&mut end, start(), &bytes, [usize::MAX, 1_000][rng.index(2)]);
            assert!(end.stats().calls_in > 50, "seed {seed}");
            let events = events(&mut end);
            let mut answers = 0;
            for event in &events {
                if let Event::Request { body, .. } | Event::Response { result: Ok(body), .. } =
                    event
                {
                    assert!(body.is_empty() || body.as_ptr().addr() % 16 == 0, "seed {seed}");
                    answers += usize::from(matches!(event, Event::Response { .. }));
                }
            }
            assert!(answers > 25, "seed {seed}");
            (format!("{events:?}"), drain(&mut end, start()))
        };
        assert!(read(16) == read(18), "seed {seed}");
    }
}

#[test]
fn a_header_is_plain_only_without_flags_errors_and_more_of_an_extension() {
    for raw in 0..=u8::MAX {
        for (flags, extension_len, code) in [(0, 16, 0), (0, 16, 3), (1, 16, 0), (0, 272, 0)] {
            let any = FrameHeader::new(Kind::Unknown(raw), u32::MAX);
            let encoded = FrameHeader { flags, extension_len, code, method: 9, ..any }.encode();
            let kind = FrameHeader::decode(&encoded).kind;
            let is_plain = (flags, extension_len) == (0, 16)
                && (kind == Kind::Request || kind == Kind::Response && code == 0);
            assert_eq!(FrameHeader::plain_kind(&encoded), is_plain.then_some(kind));
        }
    }
}
