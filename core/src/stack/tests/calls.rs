//! Calls between stacks, and the duties that keep their connections healthy.

use alloc::vec::Vec;
use core::assert_matches;

use super::net::{Net, Setup, id, request};
use super::{millis, secs};
use crate::membership::{self, Cause};
use crate::rpc::{self, Body, Code, Request, Shape, StreamError};
use crate::stack::{Event, Stack};

#[test]
fn a_stack_can_move_to_another_thread() {
    const fn is_send<T: Send>() {}
    is_send::<Stack>();
}

#[test]
fn a_request_names_its_caller_and_its_method() {
    let mut net = Net::joined(0, 2, Setup { is_sealed: true, ..Setup::default() });
    net.hosts[1].echoes = false;
    let call = net.call(0, 1, request(b"hello"));
    net.run_for(millis(10));

    let [(_, incoming)] = &net.hosts[1].requests[..] else { panic!("one request") };
    let name = incoming.method();
    assert_eq!((incoming.from, incoming.is_guest), (id(0), false));
    assert_eq!((name.service, name.method, name.fingerprint.get()), ("test", "echo", 1));
    net.answer(1);
    assert_eq!(net.response(0, call).unwrap(), "hello");

    net.run_for(secs(3));
    let member = net.hosts[0].stack.membership().get(id(1)).unwrap();
    assert!(member.rtt.is_some(), "sealed datagrams are answered");
}

#[test]
fn a_call_that_cannot_begin_names_the_reason() {
    let mut net = Net::joined(0, 2, Setup::default());
    let nameless = Request { method: "", ..request(b"") };
    for (to, request, code, text) in [
        (0, request(b""), Code::Unavailable, "is this node"),
        (9, request(b""), Code::Unavailable, "not among the live members"),
        (1, nameless, Code::UnknownMethod, "1 to 255 bytes"),
    ] {
        let status = net.hosts[0].stack.call(net.now, id(to), request).unwrap_err();
        assert!(status.code == code && status.never_sent(), "{status}");
        assert!(status.message.contains(text), "{status}");
    }
}

/// §5.4.3.
#[test]
fn a_cancel_reaches_the_handler_and_ends_the_call() {
    let mut net = Net::joined(0, 2, Setup::default());
    net.hosts[1].echoes = false;
    let call = net.call(0, 1, request(b""));
    net.run_for(millis(10));
    assert!(net.hosts[0].stack.cancel(net.now, call));
    assert!(!net.hosts[0].stack.cancel(net.now, call));
    net.run_for(millis(10));

    let (inbound, _) = net.hosts[1].requests[0];
    assert_matches!(net.hosts[1].others[..], [Event::Cancelled(call)] if call == inbound);
    assert!(net.hosts[1].stack.respond(net.now, inbound, Ok(Body::EMPTY)).is_err());
    assert!(net.hosts[0].responses.is_empty());
}

/// §5.12.8.
#[test]
fn a_stream_gets_its_credit_back() {
    const CHUNKS: usize = 40;
    let mut net = Net::joined(0, 2, Setup::default());
    net.hosts[1].echoes = false;
    let call = net.call(0, 1, Request { shape: Shape::CLIENT_STREAMING, ..request(b"up") });

    let mut blocked = 0;
    for _ in 0..CHUNKS {
        while let Err(error) = net.hosts[0].stack.send(net.now, call, (&[1; 32_768]).into()) {
            assert_eq!(error, StreamError::Blocked);
            blocked += 1;
            net.hosts[0].others.clear();
            assert!(net.run_until(secs(1), |net| !net.hosts[0].others.is_empty()));
            assert_matches!(net.hosts[0].others[0], Event::Sendable(sendable) if sendable == call);
        }
    }
    net.hosts[0].stack.finish(net.now, call).unwrap();
    net.run_for(secs(1));

    assert!(blocked > 1 && net.hosts[1].others.len() == CHUNKS + 1);
    assert_matches!(net.hosts[1].others[CHUNKS], Event::Finished(_));
    net.answer(1);
    assert_eq!(net.response(0, call).unwrap(), "up");
}

/// §5.9.8.
#[test]
fn calls_that_wait_survive_simultaneous_dials() {
    let rpc = rpc::Config { in_flight_max: 1, ..rpc::Config::default() };
    for seed in 0..6 {
        let mut net = Net::joined(seed, 2, Setup { rpc: rpc.clone(), ..Setup::default() });
        net.break_connections(0);
        net.break_connections(1);

        let hosts = [0, 1].repeat(4).into_iter();
        let calls: Vec<_> =
            hosts.map(|from| (from, net.call(from, 1 - from, request(b"x")))).collect();
        for (from, call) in calls {
            assert_eq!(net.response(from, call).unwrap(), "x", "seed {seed}");
        }

        net.run_for(secs(1));
        for host in &net.hosts {
            assert!(host.sockets.len() == 1 && host.stack.router.calls.is_empty(), "seed {seed}");
        }
    }
}

/// §5.9.8.
#[test]
fn a_call_that_has_moved_keeps_its_handle() {
    let rpc = rpc::Config { in_flight_max: 1, ..rpc::Config::default() };
    let mut net = Net::joined(0, 2, Setup { rpc, ..Setup::default() });
    net.hosts[1].echoes = false;
    let [sent, cancelled, waiting] = [b"1", b"2", b"3"].map(|body| net.call(0, 1, request(body)));
    net.run_for(millis(10));

    net.hosts[1].echoes = true;
    net.break_connections(0);
    assert!(net.hosts[0].stack.cancel(net.now, cancelled));
    assert_eq!(net.response(0, sent).unwrap_err().code, Code::ConnectionLost);
    assert_eq!(net.response(0, waiting).unwrap(), "3");
    assert!(net.hosts[0].responses.len() == 2 && net.hosts[0].stack.router.calls.is_empty());
}

#[test]
fn a_failed_dial_names_the_member_and_the_cause() {
    let mut net = Net::joined(0, 2, Setup::default());
    net.kill(1);
    net.break_connections(0);
    let call = net.call(0, 1, request(b""));
    let status = net.response(0, call).unwrap_err();
    assert!(status.never_sent());
    assert_eq!(
        status.message,
        "cannot connect to node 1 at 10.0.0.2:7000: its host refused the connection"
    );
}

/// §4.15.
#[test]
fn a_killed_member_is_known_by_its_refusal() {
    let mut net = Net::joined(0, 4, Setup::default());
    net.run_for(secs(10));
    net.kill(3);
    assert!(net.run_until(millis(500), Net::has_converged));
    let death = net.hosts[0].stack.membership().get(id(3)).unwrap().death.unwrap();
    assert_ne!(death.cause, Cause::Silence);
}

/// §5.8.3.
#[test]
fn a_silent_connection_is_replaced() {
    let mut net = Net::joined(0, 2, Setup::default());
    net.run_for(secs(3));
    net.hosts[1].sockets.values_mut().for_each(|end| end.is_stalled = true);
    net.call(0, 1, request(b"stuck"));
    net.run_for(secs(2));

    let call = net.call(0, 1, request(b"new"));
    net.run_for(millis(10));
    assert_eq!(net.hosts[0].responses[&call].as_ref().unwrap(), "new");
}

/// §5.9.3.
#[test]
#[ignore = "slow"]
fn idle_nodes_keep_few_connections() {
    let mut net = Net::joined(0, 24, Setup::default());
    net.run_for(secs(20 * 60));
    let sockets: usize = net.hosts.iter().map(|host| host.sockets.len()).sum();
    assert!(sockets <= 24 * 11, "{sockets} sockets on 24 nodes");
    assert!(net.has_converged());
}

/// §5.9.3.
#[test]
fn a_lifeline_stays_open_while_it_is_idle() {
    let mut net = Net::joined(0, 2, Setup::default());
    let sockets = |net: &Net| net.hosts[0].sockets.keys().copied().collect::<Vec<_>>();
    let before = sockets(&net);
    net.run_for(secs(200));
    assert_eq!((sockets(&net), before.len()), (before, 1));
}

/// §5.14.3.
#[test]
fn a_node_with_the_certificate_of_another_cannot_join() {
    let mut net = Net::new(0, 3, Setup { is_certified: true, ..Setup::default() });
    net.hosts[2].certificate = id(7);
    net.run_for(secs(10));

    let has_joined = |event: &&membership::Event| matches!(event, membership::Event::Joined(_));
    let joins = net.hosts.iter().map(|host| host.news.iter().filter(has_joined).count());
    assert_eq!(joins.collect::<Vec<_>>(), [1, 1, 0]);
}

/// §5.14.3.
#[test]
fn no_call_reaches_or_leaves_a_peer_with_a_wrong_id() {
    let mut net = Net::joined(0, 2, Setup { is_certified: true, ..Setup::default() });
    net.hosts[1].certificate = id(7);
    net.hosts.iter_mut().for_each(|host| host.echoes = false);
    net.break_connections(0);
    net.break_connections(1);

    let call = net.call(0, 1, request(b"secret"));
    let status = net.response(0, call).unwrap_err();
    assert!(status.never_sent() && status.message.contains("certificate"), "{status}");
    let call = net.call(1, 0, request(b"forged"));
    assert!(net.response(1, call).is_err());
    assert!(net.hosts.iter().all(|host| host.requests.is_empty()));
}
