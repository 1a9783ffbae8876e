//! A reader that pauses one stream (`docs/protocol.md` §5.12.8).

use alloc::vec::Vec;

use super::net::{Net, Setup, request};
use super::{millis, secs};
use crate::rpc::{self, Body, Code, Request, Shape};
use crate::stack::{Call, Event, Output};

const CHUNK_LEN: usize = 32_768;

/// Returns two nodes with a stream from the first to the second, and its handle at each.
fn with_stream(shape: Shape) -> (Net, [Call; 2]) {
    let mut net = Net::joined(0, 2, Setup::default());
    net.hosts[1].echoes = false;
    let call = net.call(0, 1, Request { shape, ..request(b"") });
    net.run_for(millis(10));
    let (inbound, _) = net.hosts[1].requests.pop().expect("it has arrived");
    (net, [call, inbound])
}

/// Sends chunks that are numbered from `first`, until the sender stays blocked or has reached
/// `end`. Returns the next number.
fn send(net: &mut Net, host: usize, call: Call, first: u8, end: u8) -> u8 {
    for number in first..end {
        let try_send = |net: &mut Net| {
            let sent = net.hosts[host].stack.send(net.now, call, (&[number; CHUNK_LEN]).into());
            net.run_for(millis(50));
            sent.is_ok()
        };
        if !try_send(net) && !try_send(net) {
            return number;
        }
    }
    end
}

fn chunks(net: &Net, host: usize) -> Vec<u8> {
    let number = |event: &Event| match event {
        Event::Chunk { body, .. } => Some(body[0]),
        _ => None,
    };
    net.hosts[host].others.iter().filter_map(number).collect()
}

fn has_no_readers(net: &Net) -> bool {
    net.hosts.iter().all(|host| host.stack.router.inbox.readers.is_empty())
}

#[test]
fn a_pause_stops_the_sender_of_one_stream_and_loses_nothing() {
    for (reader, sender) in [(0, 1), (1, 0)] {
        let (mut net, calls) = with_stream(Shape::BIDIRECTIONAL);
        net.hosts[reader].stack.pause(calls[reader]);
        let count = send(&mut net, sender, calls[sender], 0, 160);
        let window_max = rpc::Config::default().stream_window_max as usize;
        assert!((1..=window_max / CHUNK_LEN).contains(&count.into()), "{count} chunks are sent");
        assert!(chunks(&net, reader).is_empty());

        let other = net.call(1, 0, request(b"other"));
        assert_eq!(net.response(1, other).unwrap(), "other");
        assert_eq!(send(&mut net, reader, calls[reader], 0, 1), 1, "the reader can still send");

        net.hosts[reader].stack.resume(calls[reader]);
        assert_eq!(send(&mut net, sender, calls[sender], count, count + 20), count + 20);
        assert_eq!(chunks(&net, reader), Vec::from_iter(0..count + 20));
    }
}

#[test]
fn a_pause_holds_a_bounded_number_of_empty_chunks() {
    let (mut net, [call, inbound]) = with_stream(Shape::SERVER_STREAMING);
    net.hosts[0].stack.pause(call);

    let count_max = rpc::Config::default().stream_window_max as usize / 128;
    let counts = [(); 3].map(|()| {
        let stack = &mut net.hosts[1].stack;
        let sends = core::iter::from_fn(|| stack.send(net.now, inbound, Body::EMPTY).ok());
        let count = sends.take(count_max).count();
        net.run_for(secs(1));
        count
    });
    assert_eq!(counts[2], 0, "the sender goes on: {counts:?}");

    net.hosts[0].stack.resume(call);
    net.run_for(millis(10));
    assert_eq!(net.hosts[0].others.len(), counts.iter().sum::<usize>());
}

#[test]
fn the_end_of_a_call_waits_behind_its_chunks_which_can_be_taken_one_by_one() {
    for is_broken in [false, true] {
        let (mut net, [call, inbound]) = with_stream(Shape::SERVER_STREAMING);
        net.hosts[0].stack.pause(call);
        send(&mut net, 1, inbound, 0, 3);
        if is_broken {
            net.break_connections(0);
        } else {
            net.hosts[1].stack.respond(net.now, inbound, Ok(Body::EMPTY)).unwrap();
        }
        net.run_for(secs(1));

        for number in 0..3 {
            assert!(net.hosts[0].responses.is_empty());
            let stack = &mut net.hosts[0].stack;
            stack.resume(call);
            let output = stack.poll_output(net.now);
            stack.pause(call);
            let Some(Output::Event(Event::Chunk { body, .. })) = output else {
                panic!("{output:?} is no chunk");
            };
            assert_eq!(body[0], number);
            net.run_for(millis(10));
        }

        net.hosts[0].stack.resume(call);
        assert_eq!(net.response(0, call).is_err(), is_broken);
        net.hosts[0].stack.pause(call);
        assert!(chunks(&net, 0).is_empty());
        assert!(net.hosts[0].stack.router.inbox.readers.is_empty());
    }
}

#[test]
fn a_cancel_or_an_answer_drops_the_chunks_of_a_pause() {
    for is_cancelled in [true, false] {
        let (mut net, calls) = with_stream(Shape::BIDIRECTIONAL);
        net.hosts[1].stack.pause(calls[1]);
        send(&mut net, 0, calls[0], 0, 2);
        if is_cancelled {
            net.hosts[0].stack.pause(calls[0]);
            send(&mut net, 1, calls[1], 0, 2);
            assert!(net.hosts[0].stack.cancel(net.now, calls[0]));
        } else {
            net.hosts[1].stack.respond(net.now, calls[1], Ok(Body::EMPTY)).unwrap();
        }
        net.run_for(millis(10));

        assert!(has_no_readers(&net));
        assert!(chunks(&net, 0).is_empty() && chunks(&net, 1).is_empty());
        assert_eq!(matches!(net.hosts[1].others.last(), Some(Event::Cancelled(_))), is_cancelled);
    }
}

/// §5.9.5.
#[test]
fn a_leave_waits_for_a_paused_download_and_its_exit_ends_the_pause() {
    let (mut net, [call, inbound]) = with_stream(Shape::SERVER_STREAMING);
    net.hosts[0].stack.pause(call);
    send(&mut net, 1, inbound, 0, 3);
    net.hosts[0].stack.leave(net.now);
    assert!(!net.run_until(secs(29), |net| net.hosts[0].has_exited), "it is not idle");
    assert!(chunks(&net, 0).is_empty());

    assert!(net.run_until(secs(2), |net| net.hosts[0].has_exited));
    assert_eq!(chunks(&net, 0), [0, 1, 2]);
    assert_ne!(net.response(0, call).unwrap_err().code, Code::Cancelled);
}
