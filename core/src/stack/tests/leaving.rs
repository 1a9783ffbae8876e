//! The leave of a stack, and of its peers (`docs/protocol.md` §5.9).

use alloc::vec::Vec;

use super::net::{Net, Setup, id, request};
use super::{millis, secs};
use crate::drain::LEAVING;
use crate::membership;
use crate::rpc::{self, Code, Request, Shape, StreamError};
use crate::stack::{Call, Event};

const ANSWER: &[u8] = &[7; 64 * 1024];

/// Returns two nodes, of which the first has eight calls open at the second.
fn with_open_calls(seed: u64) -> (Net, Vec<Call>) {
    let mut net = Net::joined(seed, 2, Setup::default());
    net.hosts[1].echoes = false;
    let calls = (0..8).map(|_| net.call(0, 1, request(ANSWER))).collect();
    assert!(net.run_until(secs(1), |net| net.hosts[1].requests.len() == 8));
    (net, calls)
}

fn leave(net: &mut Net, host: usize) {
    net.hosts[host].stack.leave(net.now);
}

fn exits_within(net: &mut Net, host: usize, time: core::time::Duration) -> bool {
    net.run_until(time, |net| net.hosts[host].has_exited)
}

/// §5.9.4.
#[test]
fn no_answer_is_lost_if_either_node_leaves_while_the_caller_is_busy() {
    for (seed, leaver) in (0..6).zip([0, 1].into_iter().cycle()) {
        let (mut net, calls) = with_open_calls(seed);
        leave(&mut net, leaver);
        assert!(!exits_within(&mut net, leaver, secs(1)), "it waits for the answers");

        net.hosts[0].busy_until = net.now.mono + millis(300);
        net.answer(1);
        for call in calls {
            assert!(net.response(0, call).expect("it is answered") == ANSWER);
        }
        assert!(exits_within(&mut net, leaver, millis(100)));
        net.run_for(millis(100));
        assert!(net.hosts[1 - leaver].sockets.is_empty());
    }
}

/// §5.9.5.
#[test]
fn a_lone_node_exits_at_once() {
    let mut net = Net::new(0, 1, Setup::default());
    net.run_for(secs(1));
    leave(&mut net, 0);
    assert!(exits_within(&mut net, 0, millis(1)));
    assert_eq!(net.hosts[0].stack.poll_timeout(), None);
}

/// §5.9.5.
#[test]
fn a_leaver_calls_only_for_its_requests_and_takes_only_call_backs() {
    let mut net = Net::joined(0, 2, Setup::default());
    net.hosts.iter_mut().for_each(|host| host.echoes = false);
    let outer = net.call(0, 1, request(b"outer"));
    net.run_for(millis(10));
    leave(&mut net, 1);
    net.run_for(secs(1));

    // The other node handles a call of the leaver, and so can dial it.
    let nested = net.call(1, 0, Request { depth: 1, ..request(b"nested") });
    net.run_for(millis(10));
    let new = net.call(0, 1, request(b"new"));
    let status = net.response(0, new).expect_err("it is refused");
    assert_eq!((status.code, &*status.message), (Code::Unavailable, LEAVING));
    let back = net.call(0, 1, Request { depth: 2, ..request(b"back") });
    net.run_for(millis(10));

    net.answer(1);
    let status = net.hosts[1].stack.call(net.now, id(0), request(b"late")).unwrap_err();
    assert!(status.never_sent() && status.message.contains("leaving"), "{status}");
    assert_eq!(net.response(0, outer).unwrap(), "outer");
    assert_eq!(net.response(0, back).unwrap(), "back");

    net.answer(0);
    assert_eq!(net.response(1, nested).unwrap(), "nested");
    assert!(exits_within(&mut net, 1, millis(100)));
}

/// §5.9.5.
#[test]
fn calls_that_outlast_drain_timeout_end_before_the_exit() {
    for leaver in [0, 1] {
        let (mut net, calls) = with_open_calls(0);
        leave(&mut net, leaver);
        assert!(!exits_within(&mut net, leaver, secs(29)));
        assert!(exits_within(&mut net, leaver, secs(2)));
        net.run_for(secs(1));

        assert!(calls.iter().all(|call| net.hosts[0].responses[call].is_err()));
        let is_cancel = |event: &&Event| matches!(event, Event::Cancelled(_));
        assert_eq!(net.hosts[1].others.iter().filter(is_cancel).count(), 8);
    }
}

/// §5.9.5.
#[test]
fn a_peer_that_never_reads_delays_the_exit_only_until_drain_timeout() {
    let (mut net, _) = with_open_calls(0);
    net.hosts[0].busy_until = net.now.mono + secs(3_600);
    net.answer(1);
    leave(&mut net, 1);
    assert!(!exits_within(&mut net, 1, secs(10)), "the answers are not written");
    assert!(exits_within(&mut net, 1, secs(21)));
}

/// §5.9.5.
#[test]
fn an_idle_subscription_is_cancelled() {
    let mut net = Net::joined(0, 2, Setup::default());
    net.hosts[1].echoes = false;
    let call = net.call(0, 1, Request { shape: Shape::SERVER_STREAMING, ..request(b"") });
    leave(&mut net, 0);
    assert!(!exits_within(&mut net, 0, millis(1_900)));
    assert!(exits_within(&mut net, 0, millis(200)));
    assert_eq!(net.response(0, call).unwrap_err().code, Code::Cancelled);
}

/// §4.9.8.
#[test]
fn an_evicted_node_exits() {
    let mut net = Net::joined(0, 3, Setup::default());
    net.hosts[0].stack.membership_mut().evict(net.now, id(2)).unwrap();
    assert!(exits_within(&mut net, 2, secs(6)));
    assert!(net.hosts[2].news.contains(&membership::Event::Evicted));
}

#[test]
fn the_leave_of_membership_is_a_whole_leave_too() {
    let (mut net, calls) = with_open_calls(0);
    net.hosts[1].stack.membership_mut().leave(net.now);
    net.answer(1);
    assert!(exits_within(&mut net, 1, secs(1)));
    assert!(calls.into_iter().all(|call| net.response(0, call).is_ok()));
}

/// §5.9.8.
#[test]
fn an_upload_that_is_about_to_move_has_not_ended() {
    let rpc = rpc::Config { in_flight_max: 1, ..rpc::Config::default() };
    let mut net = Net::joined(0, 3, Setup { rpc, ..Setup::default() });
    net.hosts[1].echoes = false;
    net.call(0, 1, request(b"first"));
    let upload = net.call(0, 1, Request { shape: Shape::CLIENT_STREAMING, ..request(b"") });
    net.run_for(millis(10));

    // The user sends between any two outputs of the leave.
    leave(&mut net, 0);
    let stack = &mut net.hosts[0].stack;
    while stack.poll_output(net.now).is_some() {
        assert_eq!(stack.send(net.now, upload, b"chunk".into()), Err(StreamError::Blocked));
    }
}

#[test]
fn a_frozen_peer_ends_the_calls_to_it_and_delays_no_exit_for_long() {
    let (mut net, calls) = with_open_calls(0);
    net.hosts[1].busy_until = net.now.mono + secs(3_600);
    for call in calls {
        assert!(net.response(0, call).unwrap_err().may_have_run());
    }

    let mut net = Net::joined(0, 3, Setup::default());
    net.hosts[1].busy_until = net.now.mono + secs(3_600);
    leave(&mut net, 0);
    assert!(exits_within(&mut net, 0, secs(10)));
}
