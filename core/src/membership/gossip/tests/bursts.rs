//! Many broadcasts at once (`docs/protocol.md` §4.6, §4.10).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::membership::tests::net::{Net, secs};
use crate::membership::{BROADCAST_LEN_MAX, BROADCASTS_MAX, Config, Event};

/// §4.10: on a network without loss, every burst that the origins' queues accept reaches everybody.
#[test]
#[ignore = "slow"]
fn bursts_of_several_origins_reach_everybody() {
    let mut net = Net::converged(1, Config::lan(), 10);
    for host in 0..10 {
        net.with(host, |machine, now| {
            for count in 0..200_u32 {
                machine.broadcast(now, &count.to_le_bytes()).unwrap();
            }
        });
    }
    net.run_for(secs(120));
    for (number, host) in net.hosts[..10].iter().enumerate() {
        let mut heard = BTreeMap::<_, Vec<_>>::new();
        for (_, event) in &host.events {
            if let Event::Broadcast { from, number, stamp, .. } = event {
                heard.entry(*from).or_default().push((*number, *stamp));
            }
        }
        assert_eq!(heard.len(), 9, "host {number}");
        for (from, mut emitted) in heard {
            emitted.sort_unstable();
            assert!(
                emitted.iter().map(|(number, _)| *number).eq(1..=200),
                "{from} at host {number}"
            );
            assert!(emitted.is_sorted_by_key(|(_, stamp)| *stamp), "stamps rise with the numbers");
        }
    }
}

/// §4.6: broadcasts that wait do not hold up the news of a death.
#[test]
#[ignore = "slow"]
fn a_burst_of_broadcasts_holds_up_no_news() {
    let time_of = |broadcasts: usize| {
        let mut net = Net::converged(3, Config::lan(), 16);
        for host in 0..8 {
            net.with(host, |machine, now| {
                (0..broadcasts).for_each(|_| machine.broadcast(now, &[7; 1_000]).unwrap());
            });
        }
        net.crash(9);
        let begun = net.now;
        let is_reported = |net: &Net| net.count_emitted("died") == 15;
        assert!(net.run_until(secs(120), is_reported));
        net.now.since(begun)
    };
    let quiet = time_of(0);
    let busy = time_of(256);
    assert!(busy <= quiet + secs(2), "{busy:?}, and without broadcasts {quiet:?}");
}

/// §4.11.4: what a node has accepted arrives also if the node leaves at once.
#[test]
#[ignore = "slow"]
fn a_burst_just_before_a_leave_reaches_everybody() {
    let count = |net: &Net, host: usize, is: fn(&Event) -> bool| {
        net.hosts[host].events.iter().filter(|(_, event)| is(event)).count()
    };
    for members in [2, 3, 10] {
        let mut net = Net::converged(5, Config::lan(), members);
        net.with(0, |machine, now| {
            for _ in 0..BROADCASTS_MAX {
                machine.broadcast(now, &[7; BROADCAST_LEN_MAX]).unwrap();
            }
            machine.leave(now);
        });
        let has_left =
            |net: &Net| count(net, 0, |it| matches!(it, Event::LeaveCompleted { .. })) > 0;
        assert!(net.run_until(secs(1), has_left));
        net.crash(0);
        net.run_for(secs(300));
        for host in 1..members {
            let heard = count(&net, host, |it| matches!(it, Event::Broadcast { .. }));
            assert_eq!(heard, BROADCASTS_MAX, "host {host} of {members}");
        }
    }
}

/// §4.11.4: a leaving node does not wait for an heir that has left meanwhile.
#[test]
fn an_heir_that_has_left_is_not_awaited() {
    let mut net = Net::converged(5, Config::lan(), 2);
    // The heir neither acknowledges nor refuses: only its own leave can end the wait.
    net.cut.insert((0, 1));
    net.with(0, |machine, now| {
        machine.broadcast(now, b"last words").unwrap();
        machine.leave(now);
    });
    net.with(1, |machine, now| machine.leave(now));
    let has_left = |net: &Net| {
        net.hosts[0].events.iter().any(|(_, it)| matches!(it, Event::LeaveCompleted { .. }))
    };
    assert!(net.run_until(Config::lan().leave_timeout / 4, has_left));
}

/// §4.10: delivery does not depend on random gossip. Here each node gossips a broadcast only once
/// or twice.
#[test]
#[ignore = "slow"]
fn no_member_is_left_out_by_chance() {
    for members in [3, 9, 30] {
        let mut net = Net::converged(7, Config { retransmit_mult: 1, ..Config::lan() }, members);
        net.with(0, |machine, now| {
            (0..100).for_each(|_| machine.broadcast(now, &[7; 600]).unwrap());
        });
        net.run_for(secs(120));
        for host in &net.hosts[1..] {
            let heard = host.events.iter().filter(|(_, event)| event.name() == "broadcast");
            assert_eq!(heard.count(), 100, "{} of {members}", host.addr);
        }
    }
}
