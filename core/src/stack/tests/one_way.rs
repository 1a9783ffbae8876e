//! One-way messages between stacks (`docs/protocol.md` §5.6).

use alloc::vec::Vec;
use core::assert_matches;
use core::ops::Range;

use super::net::{Net, Setup, id, request};
use super::{millis, secs};
use crate::rpc::channel::MailboxId;
use crate::rpc::{self, Code, Loss, Request, Status};
use crate::stack::{Event, FlushId};

const SHARED: MailboxId = MailboxId::SHARED;

/// Has node 0 send node 1 a message of `len` bytes for each of `numbers`.
fn send(net: &mut Net, numbers: Range<u32>, len: usize) {
    for number in numbers {
        let mut body = number.to_le_bytes().to_vec();
        body.resize(len, 0);
        net.hosts[0].stack.one_way(net.now, id(1), SHARED, request(&body)).expect("it is queued");
    }
}

fn received(net: &Net) -> Vec<u32> {
    let number = |event: &Event| match event {
        Event::OneWay(message) => Some(u32::from_le_bytes(*message.body.first_chunk()?)),
        _ => None,
    };
    net.hosts[1].others.iter().filter_map(number).collect()
}

fn losses(net: &Net) -> Vec<(u64, Loss)> {
    let loss = |event: &Event| match event {
        Event::MessagesLost { lost, .. } => Some((lost.count, lost.why)),
        _ => None,
    };
    net.hosts[0].others.iter().filter_map(loss).collect()
}

fn begin_flush(net: &mut Net) -> FlushId {
    net.hosts[0].stack.flush(net.now, id(1), SHARED).expect("the flush begins")
}

fn result_of(net: &Net, flush: FlushId) -> Option<Result<(), Status>> {
    net.hosts[0].others.iter().find_map(|event| match event {
        Event::Flushed(id, result) if *id == flush => Some(result.clone()),
        _ => None,
    })
}

fn flush(net: &mut Net) -> Result<(), Status> {
    let flush = begin_flush(net);
    net.run_until(secs(60), |net| result_of(net, flush).is_some());
    result_of(net, flush).expect("the flush ends")
}

/// §5.6.2.
#[test]
fn messages_begin_once_and_in_order_although_connections_break() {
    for seed in 0..4 {
        let mut net = Net::joined(seed, 3, Setup { is_certified: seed == 3, ..Setup::default() });
        for round in 0..8 {
            send(&mut net, 50 * round..50 * (round + 1), [4, 9_000][round as usize % 2]);
            let count = received(&net).len();
            assert!(net.run_until(secs(10), |net| received(net).len() > count));
            let host = net.rng.index(2);
            net.break_connections(host);
        }

        assert_eq!(flush(&mut net), Ok(()));
        assert_eq!(received(&net), Vec::from_iter(0..400), "seed {seed}");
        assert_eq!(losses(&net), []);
    }
}

/// §5.6.3.
#[test]
fn messages_that_a_connection_drops_are_repeated() {
    let rpc = rpc::Config { events_max: 16, ..rpc::Config::default() };
    let mut net = Net::joined(0, 2, Setup { rpc, ..Setup::default() });
    send(&mut net, 0..200, 4);
    assert_eq!(flush(&mut net), Ok(()));
    assert_eq!(received(&net), Vec::from_iter(0..200));

    let mut links = net.hosts[1].stack.router.links.iter();
    assert!(links.any(|(_, link)| link.connection.stats().one_way_dropped > 0));
}

/// §5.6.6.
#[test]
fn a_flush_waits_until_the_receiver_has_taken_the_messages() {
    let mut net = Net::joined(0, 2, Setup::default());
    assert_eq!(flush(&mut net), Ok(()), "there is nothing to wait for");

    net.hosts[1].busy_until = net.now.mono + millis(400);
    send(&mut net, 0..3, 4);
    let flush = begin_flush(&mut net);
    assert!(!net.run_until(millis(399), |net| result_of(net, flush).is_some()));
    net.run_for(millis(10));
    assert_eq!(result_of(&net, flush), Some(Ok(())));
}

/// §5.6.6.
#[test]
fn messages_to_a_run_that_has_ended_are_reported_once_and_reach_no_other_run() {
    let mut net = Net::joined(0, 3, Setup::default());
    send(&mut net, 0..5, 4);
    net.kill(1);
    net.run_for(millis(1));
    net.hosts[1] = net.boot(1);
    assert!(net.run_until(secs(60), Net::has_converged));

    assert_eq!(losses(&net), [(5, Loss::Gone)]);
    let status = flush(&mut net).expect_err("messages are lost");
    assert!(status.code == Code::ConnectionLost && status.message.starts_with("5 of"), "{status}");

    send(&mut net, 5..7, 4);
    assert_eq!(flush(&mut net), Ok(()));
    assert_eq!(received(&net), [5, 6]);

    net.break_connections(0);
    net.run_for(millis(1));
    assert!(net.hosts[0].stack.router.outboxes.is_empty(), "an idle channel ends with its link");
    send(&mut net, 7..9, 4);
    assert_eq!(flush(&mut net), Ok(()));
    assert_eq!(received(&net), [5, 6, 7, 8], "the new channel's numbers are no copies");
}

/// §5.6.2.
#[test]
fn messages_to_a_frozen_peer_are_bounded_and_given_up_at_its_death() {
    let rpc =
        rpc::Config { message_len_max: 65_536, request_budget: 200_000, ..rpc::Config::default() };
    let mut net = Net::joined(0, 3, Setup { rpc, ..Setup::default() });
    net.hosts[1].busy_until = net.now.mono + secs(3_600);

    let mut accepted = 0;
    for _ in 0..2_000 {
        let sent = net.hosts[0].stack.one_way(net.now, id(1), SHARED, request(&[0; 4_000]));
        accepted += u64::from(sent.is_ok());
        net.run_for(millis(20));
    }
    assert!((1..400).contains(&accepted), "{accepted} exceed a window and a queue");

    assert!(flush(&mut net).is_err());
    assert_eq!(losses(&net), [(accepted, Loss::Gone)]);
    assert!(net.hosts[0].stack.router.outboxes.is_empty());
}

/// §5.9.3.
#[test]
fn connections_that_have_carried_messages_close_once_they_are_idle() {
    const COUNT: usize = 16;
    let sockets = |net: &Net| net.hosts.iter().map(|host| host.sockets.len()).sum::<usize>();
    let mut net = Net::joined(0, COUNT, Setup::default());
    for from in 0..COUNT {
        for to in (0..COUNT).filter(|&to| to != from) {
            net.hosts[from].stack.one_way(net.now, id(to), SHARED, request(b"")).unwrap();
        }
    }

    net.run_for(secs(55));
    assert_eq!(sockets(&net), COUNT * (COUNT - 1));
    assert!(net.hosts.iter().all(|host| host.others.len() == COUNT - 1));

    net.run_for(secs(15));
    assert!(sockets(&net) <= COUNT * 11, "{} sockets are open", sockets(&net));
}

#[test]
fn a_message_that_is_refused_names_the_reason_and_is_never_sent() {
    let rpc =
        rpc::Config { message_len_max: 65_536, request_budget: 200_000, ..rpc::Config::default() };
    let mut net = Net::joined(0, 2, Setup { rpc, ..Setup::default() });
    for is_connected in [true, false] {
        if !is_connected {
            net.break_connections(0);
        }
        for (to, request, code, text) in [
            (0, request(b""), Code::Unavailable, "is this node"),
            (9, request(b""), Code::Unavailable, "not among the live members"),
            (1, Request { method: "", ..request(b"") }, Code::UnknownMethod, "1 to 255 bytes"),
            (1, request(&[0; 70_000]), Code::TooLarge, "70000 bytes"),
        ] {
            let status = net.hosts[0].stack.one_way(net.now, id(to), SHARED, request).unwrap_err();
            assert!(status.code == code && status.never_sent(), "{status}");
            assert!(status.message.contains(text), "{status}");
        }
    }
    assert!(net.hosts[0].stack.flush(net.now, id(9), SHARED).is_err());

    send(&mut net, 0..3, 55_000);
    let stack = &mut net.hosts[0].stack;
    let status = stack.one_way(net.now, id(1), SHARED, request(&[9; 60_000])).unwrap_err();
    assert!(status.code == Code::Overloaded && status.never_sent(), "{status}");

    // A large message uses the receiver's budget until its user drops it.
    let flush = begin_flush(&mut net);
    let mut numbers = Vec::new();
    for _ in 0..100 {
        net.run_for(millis(20));
        numbers.extend(received(&net));
        net.hosts[1].others.clear();
    }
    assert_eq!((result_of(&net, flush), numbers), (Some(Ok(())), [0, 1, 2].into()));
}

/// §5.9.5.
#[test]
fn no_accepted_message_is_lost_if_either_node_leaves() {
    for (seed, leaver) in [(0, 0), (1, 1)] {
        let mut net = Net::joined(seed, 3, Setup::default());
        send(&mut net, 0..1, 4);
        assert_eq!(flush(&mut net), Ok(()));

        // These are more than a window holds.
        send(&mut net, 1..400, 8_000);
        net.hosts[leaver].stack.leave(net.now);
        assert!(net.run_until(secs(5), |net| net.hosts[leaver].has_exited));
        net.run_for(secs(1));
        assert_eq!(received(&net), Vec::from_iter(0..400));
        assert_eq!(losses(&net), []);
    }
}

/// §5.9.5.
#[test]
fn a_leaver_dials_for_its_messages_and_takes_no_new_ones() {
    let mut net = Net::joined(0, 3, Setup::default());
    net.break_connections(0);
    send(&mut net, 0..3, 4);
    net.hosts[0].stack.leave(net.now);
    let status = net.hosts[0].stack.one_way(net.now, id(1), SHARED, request(b"late")).unwrap_err();
    assert!(status.never_sent() && status.message.contains("leaving"), "{status}");

    assert!(net.run_until(secs(5), |net| net.hosts[0].has_exited));
    assert_eq!(received(&net), [0, 1, 2]);
    assert!(net.hosts[0].stack.flush(net.now, id(1), SHARED).is_err(), "no event could follow");
}

/// §5.9.5.
#[test]
fn a_leaver_passes_on_the_message_that_it_handles() {
    let mut net = Net::joined(0, 3, Setup::default());
    net.hosts[0].busy_until = net.now.mono + millis(100);
    net.hosts[2].stack.one_way(net.now, id(0), SHARED, request(&[7, 0, 0, 0])).unwrap();
    net.run_for(millis(50));
    net.hosts[0].stack.leave(net.now);
    net.hosts[0].forwards_to = Some(id(1));

    assert!(net.run_until(secs(5), |net| net.hosts[0].has_exited));
    assert_eq!(received(&net), [7]);
}

/// §5.9.5.
#[test]
fn a_leaver_reports_the_messages_that_it_cannot_deliver_before_its_exit() {
    for (is_killed, time_max) in [(true, secs(6)), (false, secs(31))] {
        let mut net = Net::joined(0, 3, Setup::default());
        send(&mut net, 0..3, 4);
        let flush = begin_flush(&mut net);
        net.hosts[0].stack.leave(net.now);
        if is_killed {
            net.kill(1);
        } else {
            net.hosts[1].busy_until = net.now.mono + secs(3_600);
        }

        assert!(net.run_until(time_max, |net| net.hosts[0].has_exited));
        assert_matches!(losses(&net)[..], [(3, _)]);
        assert_matches!(result_of(&net, flush), Some(Err(_)));
    }
}
