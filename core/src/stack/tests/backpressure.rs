//! A stack holds few bytes for a peer that reads nothing (`docs/protocol.md` §5.12.2, §5.12.7).

use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;

use bytes::Bytes;

use super::net::{Net, Setup, id, request};
use super::{millis, secs};
use crate::rpc::{self, Body, Code, Request, Shape};
use crate::stack::{Call, Event, Output};

const MB: usize = 1_000_000;
const ANSWER_LEN: usize = 100_000;

/// Stops or resumes the delivery of stream bytes to `host`.
fn set_stalled(net: &mut Net, host: usize, is_stalled: bool) {
    for socket in Vec::from_iter(net.hosts[host].sockets.keys().copied()) {
        net.change_end((host, socket), |end| end.is_stalled = is_stalled);
    }
}

/// Makes 1,500 calls of 1 MB to a peer that reads nothing, and returns how many were accepted.
fn accepted_calls(rpc: rpc::Config) -> usize {
    let mut net = Net::joined(0, 2, Setup { rpc, ..Setup::default() });
    let first = net.call(0, 1, request(b""));
    net.response(0, first).expect("it connects");
    set_stalled(&mut net, 1, true);

    let body = Bytes::from(vec![0; MB]);
    let mut accepted = 0;
    for _ in 0..1_500 {
        let large = Request { body: body.clone().into(), ..request(b"") };
        match net.hosts[0].stack.call(net.now, id(1), large) {
            Ok(_) => accepted += 1,
            Err(status) => assert!(status.code == Code::Overloaded && status.never_sent()),
        }
    }
    accepted
}

#[test]
fn calls_are_refused_at_a_limit_that_the_embedder_can_set() {
    // Beside the waiting bytes, `outbound_len_max` lets about nine calls begin.
    let by_default = accepted_calls(rpc::Config::default());
    assert!((67..80).contains(&by_default), "{by_default}");

    let lowered = accepted_calls(rpc::Config { waiting_len_max: 8 * MB, ..Default::default() });
    assert!((4..16).contains(&lowered), "{lowered}");

    let raised = accepted_calls(rpc::Config { waiting_len_max: usize::MAX, ..Default::default() });
    assert_eq!(raised, 1_500);
}

/// Returns three nodes, of which the second has more answers for the first than its limit allows.
fn with_unread_answers() -> Net {
    let rpc = rpc::Config { answers_out_max: ANSWER_LEN, ..rpc::Config::default() };
    let mut net = Net::joined(0, 3, Setup { rpc, ..Setup::default() });
    net.hosts[1].echoes = false;
    for _ in 0..8 {
        net.call(0, 1, request(b""));
    }
    net.run_for(millis(10));

    set_stalled(&mut net, 0, true);
    let answer = Bytes::from(vec![0; ANSWER_LEN]);
    for (call, _) in core::mem::take(&mut net.hosts[1].requests) {
        net.hosts[1].stack.respond(net.now, call, Ok(answer.clone().into())).expect("it is open");
    }
    net
}

#[test]
fn by_default_a_peer_that_reads_nothing_gets_64_mib_of_answers() {
    let mut net = Net::joined(0, 2, Setup::default());
    let first = net.call(0, 1, request(b""));
    net.response(0, first).expect("it connects");

    // The requests arrive in one read.
    let stack = &mut net.hosts[0].stack;
    for _ in 0..1_500 {
        stack.call(net.now, id(1), request(b"")).expect("accepted");
    }
    let mut bytes = Vec::new();
    while let Some(output) = stack.poll_output(net.now) {
        let Output::Write(socket) = output else { continue };
        let start = bytes.len();
        for slice in stack.unsent(socket).expect("it has bytes").slices() {
            bytes.extend_from_slice(slice);
        }
        stack.handle_written(net.now, socket, bytes.len() - start);
    }
    let socket = *net.hosts[1].sockets.keys().next().expect("it is connected");
    net.hosts[1].stack.handle_received(net.now, socket, &bytes);

    let stack = &mut net.hosts[1].stack;
    let answer = Bytes::from(vec![0; MB]);
    let mut count = 0;
    while let Some(Output::Event(Event::Request(call, _))) = stack.poll_output(net.now) {
        stack.respond(net.now, call, Ok(answer.clone().into())).expect("it is open");
        count += 1;
    }
    assert_eq!(count, (64 << 20) / MB + 1);
}

#[test]
fn held_requests_arrive_in_order_once_the_peer_reads_and_other_peers_do_not_wait() {
    let mut net = with_unread_answers();
    net.call(0, 1, request(b"1"));
    let upload = net.call(0, 1, Request { shape: Shape::CLIENT_STREAMING, ..request(b"2") });
    net.hosts[0].stack.send(net.now, upload, b"chunk".into()).expect("it has room");
    net.hosts[0].stack.finish(net.now, upload).expect("it is open");
    net.call(0, 1, request(b"3"));
    net.call(2, 1, request(b"other"));
    net.run_for(millis(100));

    let bodies = |net: &Net| {
        Vec::from_iter(net.hosts[1].requests.iter().map(|(_, request)| request.body.to_vec()))
    };
    assert_eq!(bodies(&net), [b"other"]);
    assert!(net.hosts[1].others.is_empty());

    set_stalled(&mut net, 0, false);
    assert!(net.run_until(secs(5), |net| net.hosts[1].requests.len() == 4));
    assert_eq!(bodies(&net)[1..], [b"1", b"2", b"3"]);
    assert_matches!(net.hosts[1].others[..], [Event::Chunk { .. }, Event::Finished(_)]);
    assert!(net.hosts[1].stack.router.inbox.holds_no_request());
}

#[test]
fn a_held_request_that_ends_is_never_seen() {
    let cancel: fn(&mut Net, Call) = |net, call| assert!(net.hosts[0].stack.cancel(net.now, call));
    let expire: fn(&mut Net, Call) = |net, _| net.run_for(secs(1));
    let disconnect: fn(&mut Net, Call) = |net, _| net.break_connections(1);

    for end in [cancel, expire, disconnect] {
        let mut net = with_unread_answers();
        let upload =
            Request { shape: Shape::CLIENT_STREAMING, deadline: Some(secs(1)), ..request(b"") };
        let call = net.call(0, 1, upload);
        net.hosts[0].stack.send(net.now, call, Body::EMPTY).expect("it has room");
        net.run_for(millis(100));
        assert!(!net.hosts[1].stack.router.inbox.holds_no_request());

        end(&mut net, call);
        net.run_for(millis(100));
        let host = &net.hosts[1];
        assert!(host.requests.is_empty() && host.others.is_empty());
        assert!(host.stack.router.inbox.holds_no_request());
        assert!(host.stack.router.inbox.readers.is_empty());
    }
}
