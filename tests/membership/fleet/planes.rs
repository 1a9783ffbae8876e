//! Networks that block UDP, or silently drop established connections.

use chinwag::cluster::Planes;
use chinwag::{Config, Event};
use chinwag_sim::fault::Quality;
use chinwag_sim::{check, millis, secs};

use super::pods::{Fleet, hold};

/// Every node broadcasts, and sends to every other one. Checks that all of it arrives, and returns
/// the names of each node's earlier notices.
async fn all_hear_all(fleet: &mut Fleet) -> Vec<Vec<&'static str>> {
    let hosts = fleet.awake();
    let names = |&host: &u32| fleet.take_notices(host).iter().map(Event::name).collect();
    let earlier = hosts.iter().map(names).collect();
    for &host in &hosts {
        fleet.node(host).broadcast(b"to all").expect("there is room");
        for &other in hosts.iter().filter(|&&other| other != host) {
            fleet.node(host).send(fleet.node(other).id(), b"to one").expect("a member");
        }
    }
    hold(fleet.run_for(secs(3)).await);
    for &host in &hosts {
        let notices = fleet.take_notices(host);
        let count = |name| notices.iter().filter(|event| event.name() == name).count();
        let others = hosts.len() - 1;
        assert_eq!((count("broadcast"), count("message")), (others, others), "at host {host}");
    }
    earlier
}

/// §4.19.
#[test]
#[ignore = "slow"]
fn where_udp_is_blocked_nodes_say_so_and_use_connections() {
    check(0..2, |world| async move {
        let mut fleet = Fleet::start(&world, Config::lan(), 6, 0).await;
        fleet.block_udp(&[]);
        hold(fleet.run_for(secs(5)).await);
        assert_eq!(all_hear_all(&mut fleet).await, [["datagrams_blocked"]; 6]);
        fleet.vanish(&[5]);
        hold(fleet.run_for(secs(11)).await);
        hold(fleet.check_views());
        fleet.mend().await;
        hold(fleet.settle().await);
        assert_eq!(all_hear_all(&mut fleet).await, [["datagrams_restored"]; 5]);
        let streams = || fleet.node(0).stats().membership.streams_in;
        let before = streams();
        world.run_for(secs(20)).await;
        assert!(streams() - before < 10, "probes are datagrams again");
    });
}

/// §4.19.2.
#[test]
#[ignore = "slow"]
fn one_node_without_udp_is_reached_by_members_that_have_not_probed_it() {
    check(0..1, |world| async move {
        let mut fleet = Fleet::start(&world, Config::lan(), 20, 0).await;
        fleet.block_udp(&[9]);
        hold(fleet.run_for(secs(6)).await);
        let notices = all_hear_all(&mut fleet).await;
        assert_eq!((notices.concat(), notices[9].len()), (vec!["datagrams_blocked"], 1));
    });
}

/// §4.3.7.
#[test]
#[ignore = "slow"]
fn a_firewall_that_forgets_connections_kills_nobody() {
    check(0..3, |world| async move {
        let config = Config { planes: Planes::StreamOnly, ..Config::lan() };
        let mut fleet = Fleet::start(&world, config, 5, 0).await;
        hold(fleet.run_for(secs(10)).await);
        // Each connection becomes half-open at its next segment. The sends below use all of them.
        let forgets = Quality { half_open: 1_000_000, ..Quality::default() };
        world.now_goes_wrong().lasting(millis(2)).links(forgets);
        world.run_for(millis(1)).await;
        for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))) {
            _ = fleet.node(from).send(fleet.node(to).id(), b"lost");
        }
        for _ in 0..120 {
            hold(fleet.run_for(millis(250)).await);
            hold(fleet.check_views());
        }
        assert_eq!(all_hear_all(&mut fleet).await.concat(), [""; 0]);
    });
}
