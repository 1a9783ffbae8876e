//! Attacks on simulated clusters, with all oracles enabled (`docs/security.md`).

use chinwag::protocol::id::Fence;
use chinwag::protocol::rng::mix;
use chinwag::{Event, Node, Timestamp};
use chinwag_sim::check::Captured;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::echo::Echo;
use chinwag_tests::keys::secret;

use crate::encrypted::{all_call_all, assert_no_trouble, cluster, total};
use crate::rollout::{certificates, config};

fn index(world: &World, len: usize) -> usize {
    world.choose(u32::try_from(len).expect("few")) as usize
}

/// §2.9: an attacker records all datagrams, including a leave and a message. It replays them,
/// intact or damaged, to any node, including one that has restarted since.
#[test]
#[ignore = "slow"]
fn recorded_datagrams_change_nothing() {
    check(0..6, |world| async move {
        let mut nodes = cluster(&world, 4).await;
        world.capture();
        nodes[0].send(4, b"only once").expect("it is a member");
        world.run_for(secs(3)).await;
        world.now_goes_wrong().lasting(secs(1)).leave(3);
        world.run_for(millis(1_100)).await;
        nodes[3] = world.node(3).expect("it is back");
        let mut watches: Vec<_> = nodes.iter().map(Node::watch).collect();
        let (mut recorded, mut of_restarted) = (world.capture(), nodes[3].watch());
        recorded.iter().cloned().for_each(|datagram| world.inject(datagram));
        for _ in 0..1_000 {
            recorded.extend(world.capture());
            let mut datagram = recorded[index(&world, recorded.len())].clone();
            let at = index(&world, datagram.bytes.len());
            match world.choose(5) {
                0 => {}
                1 => datagram.to = nodes[index(&world, 4)].advertised_addr(),
                2 => datagram.from = nodes[index(&world, 4)].advertised_addr(),
                3 => datagram.bytes[at] ^= 1 << world.choose(8),
                _ => datagram.bytes.truncate(at),
            }
            world.inject(datagram);
            world.run_for(millis(20)).await;
        }
        assert!(total(&nodes, |stats| stats.seal.replayed) > 100);
        assert!(total(&nodes, |stats| stats.seal.forged) > 10);
        assert_eq!(total(&nodes, |stats| stats.membership.malformed), 0);
        while let Some(event) = of_restarted.try_next() {
            assert!(!matches!(event, Event::Message { .. }), "{event:?}");
        }
        assert_no_trouble(&mut watches);
        all_call_all(&nodes).await;
    });
}

/// A forged claim that a run has ended: the state, an epoch offset, and the incarnation as a
/// varint.
type Forgery = (u8, u64, &'static [u8]);

/// A departure, an eviction, and the death of a later run.
const FORGERIES: [Forgery; 3] =
    [(3, 0, &[9]), (2, 0, &[255, 255, 255, 255, 15]), (2, 60_000, &[0])];

/// Writes a payload in the name of `sender` with a claim about `victim` (§2.3, §2.5).
fn forged(sender: &Node, victim: &Node, (state, later, incarnation): Forgery) -> Vec<u8> {
    let run = |node: &Node, later| {
        let epoch: u64 = node.epoch().get() + later;
        [&node.id().get().to_le_bytes(), &epoch.to_le_bytes()[..6]].concat()
    };
    let mut claim = [&[state], &run(victim, later)[..], incarnation].concat();
    let padded = [&claim[..], &[0; 8]].concat();
    let sum = padded.as_chunks().0.iter().fold(0, |sum, word| mix(sum ^ u64::from_le_bytes(*word)));
    claim.extend(&sum.to_le_bytes()[..4]);
    let mut payload = vec![1];
    payload.extend(Fence::of("demo").get().to_le_bytes());
    payload.extend(run(sender, 0));
    payload.extend(sender.clock().now().get().to_le_bytes());
    payload.extend([5, u8::try_from(claim.len()).expect("short")]);
    payload.extend(claim);
    payload
}

/// §4.9.12.
#[test]
#[ignore = "slow"]
fn the_secret_without_a_certificate_ends_no_member() {
    check(0..4, |world| async move {
        let configure = |builder: chinwag::Builder<_>, host| {
            builder.secret(secret(0)).certificates(certificates(host))
        };
        let nodes = world.cluster_with(4, config(), configure, |node| node.add_service(Echo)).await;
        world.run_for(secs(5)).await;
        let mut watches: Vec<_> = nodes.iter().map(Node::watch).collect();
        let refused = || total(&nodes, |stats| stats.membership.updates_refused);
        let before = refused();
        for salt in 0..100 {
            let from = index(&world, 4);
            let (sender, receiver) = (&nodes[from], &nodes[(from + 1 + index(&world, 3)) % 4]);
            let mut bytes = forged(sender, &nodes[index(&world, 4)], FORGERIES[index(&world, 3)]);
            let mut seal = chinwag::fuzzing::seal(sender.id(), &secret(0), Timestamp::default());
            seal.handle_random(sender.now(), sender.epoch(), &[salt; 32]);
            assert!(seal.seal(receiver.id(), &mut bytes));
            let (from, to) = (sender.advertised_addr(), receiver.advertised_addr());
            world.inject(Captured { from, to, bytes });
            world.run_for(millis(200)).await;
        }
        assert_eq!(refused() - before, 100, "each was opened, read, and not believed");
        assert_no_trouble(&mut watches);
        all_call_all(&nodes).await;
    });
}

/// §5.7.8: a host that opens many connections and sends nothing cannot block a member's join.
#[test]
fn a_flood_of_connections_keeps_no_newcomer_out() {
    check(0..4, |world| async move {
        let configure =
            |builder: chinwag::Builder<_>, _| builder.secret(secret(0)).connections_max(32);
        let mut nodes =
            world.cluster_with(3, config(), configure, |node| node.add_service(Echo)).await;
        world.run_for(secs(3)).await;
        world.now_goes_wrong().lasting(secs(2)).leave(2);
        world.run_for(secs(1)).await;
        let mut held = Vec::new();
        for _ in 0..100 {
            held.push(world.runtime(1).connect(nodes[0].advertised_addr()).await);
        }
        world.run_for(secs(2)).await;
        let stats = nodes[0].stats();
        assert!(stats.connections_refused >= 92 && stats.connections > 8, "{stats:?}");
        nodes[2] = world.node(2).expect("it is back");
        all_call_all(&nodes).await;
    });
}
