//! All nodes stay reachable while a cluster changes its secret or has wrong clocks, and an evicted
//! node does not report itself healthy (`docs/protocol.md` §2.7, §2.9, §4.9.12).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::monitoring::Health;
use chinwag::security::{KeyId, Security};
use chinwag::{Builder, Config, Event, Guest, Node, Watch};
use chinwag_sim::fault::Fault;
use chinwag_sim::{World, check, millis, secs, step, step_back};
use chinwag_tests::authority::{Authority, reload};
use chinwag_tests::echo::{Add, Echo};
use chinwag_tests::keys::secret;

use crate::encrypted::{all_call_all, cluster, total};

const NODES: u32 = 4;
const OLD: u8 = 0;
const NEW: u8 = 1;

/// The steps of a rotation.
#[derive(Clone, Copy, Debug)]
enum Step {
    Install,
    Use,
    Remove,
}

/// A cluster whose nodes restart with one secret, and no memory of the other one.
struct Rotation {
    world: World,
    on_disk: Arc<Mutex<u8>>,
    guests: Vec<Guest>,
}

fn keys(node: &Node) -> Security<'_> {
    node.security().expect("encrypted")
}

/// Takes the events of `watch`, and counts those that carry the application's bytes.
fn heard(watch: &mut Watch) -> usize {
    let events = std::iter::from_fn(|| watch.try_next());
    events.filter(|it| matches!(it, Event::Broadcast { .. } | Event::Message { .. })).count()
}

impl Rotation {
    async fn begin(world: World) -> Self {
        let on_disk = Arc::new(Mutex::new(OLD));
        let read = on_disk.clone();
        let configure = move |builder: Builder<OnRuntime>, _| {
            builder.secret(secret(*read.lock().expect("not poisoned")))
        };
        let boot = |node: &Node| node.add_service(Echo);
        world.cluster_with(NODES as usize, Config::lan(), configure, boot).await;
        Self { world, on_disk, guests: Vec::new() }
    }

    fn nodes(&self) -> Vec<Node> {
        (0..NODES).map(|host| self.world.node(host).expect("it runs")).collect()
    }

    /// Restarts `host` with only the secret numbered `seed`, and gives it time to join again.
    async fn restart(&self, host: u32, seed: u8) {
        *self.on_disk.lock().expect("not poisoned") = seed;
        let fault = self.world.now_goes_wrong().lasting(millis(500));
        if self.world.choose(2) == 0 {
            fault.crash(host);
        } else {
            fault.leave(host);
        }
        self.world.run_for(secs(8)).await;
    }

    /// Restarts a random node, pauses a random node, and connects a guest. `secrets` are those that
    /// every node accepts. Returns the host that has restarted.
    async fn disturb(&mut self, secrets: &[u8]) -> u32 {
        let world = self.world.clone();
        let draw = || secrets[world.choose(2) as usize % secrets.len()];
        // The last host keeps running, with the guests.
        let host = world.choose(NODES - 1);
        let seed = draw();
        self.restart(host, seed).await;
        let pause = millis(u64::from(1 + world.choose(3_000)));
        world.now_goes_wrong().lasting(pause).pause(world.choose(NODES - 1));
        world.run_for(pause + secs(2)).await;
        let seeds = self.nodes().into_iter().map(|node| node.advertised_addr().to_string());
        let guest = Guest::builder(seeds).secret(secret(seed));
        self.guests.push(guest.connect_on(world.runtime(NODES - 1)).await.expect("let in"));
        host
    }

    /// Asserts that broadcasts, messages and calls work between all nodes, and that the latest
    /// guest can call each node.
    async fn assert_nobody_is_left_out(&self, when: Step) {
        let nodes = self.nodes();
        let mut watches: Vec<_> = nodes.iter().map(Node::watch).collect();
        for (host, from) in (0..).zip(&nodes) {
            self.world.now_goes_wrong().fault(Fault::Broadcast(host));
            for to in nodes.iter().filter(|to| to.id() != from.id()) {
                from.send(to.id(), b"to one").expect("a member");
            }
        }
        self.world.run_for(secs(3)).await;
        let heard: Vec<_> = watches.iter_mut().map(heard).collect();
        assert_eq!(heard, [2 * (nodes.len() - 1); NODES as usize], "{when:?}");
        all_call_all(&nodes).await;
        for node in &nodes {
            let guest = self.guests.last().expect("one has come");
            guest.client::<Echo>(node.id()).call(&Add(1)).await.expect("answered");
        }
    }
}

/// Applies `step` to a node or a guest. Installs the new secret first, in case a restart lost it.
fn take(step: Step, keys: Security<'_>, old: KeyId) {
    let new = keys.install(&secret(NEW)).expect("room");
    match step {
        Step::Install => {}
        Step::Use => keys.use_key(new).expect("installed"),
        Step::Remove if keys.keys().contains(&old) => keys.remove(old).expect("nobody uses it"),
        Step::Remove => {}
    }
}

/// §2.7.
#[test]
#[ignore = "slow"]
fn restarts_pauses_and_guests_at_every_step_of_a_rotation() {
    check(0..3, |world| async move {
        let mut rotation = Rotation::begin(world.clone()).await;
        let old = keys(&rotation.nodes()[0]).key_in_use();
        for step in [Step::Install, Step::Use, Step::Remove] {
            let is_last = matches!(step, Step::Remove);
            // Apply the step to some or all nodes before the faults.
            let (nodes, ahead) = (rotation.nodes(), 1 + world.choose(NODES) as usize);
            nodes[..ahead].iter().for_each(|node| take(step, keys(node), old));
            let secrets: &[u8] = match step {
                Step::Install if ahead < nodes.len() => &[OLD],
                Step::Install | Step::Use => &[OLD, NEW],
                Step::Remove => &[NEW],
            };
            let restarted = rotation.disturb(secrets).await;
            rotation.assert_nobody_is_left_out(step).await;
            if matches!(step, Step::Install) {
                // The restarted node may have only the new secret, while the next node to restart
                // may have only the old one.
                keys(&rotation.nodes()[restarted as usize]).install(&secret(OLD)).expect("room");
            }
            rotation.nodes().iter().for_each(|node| take(step, keys(node), old));
            for guest in rotation.guests.iter().filter(|_| !is_last) {
                take(step, guest.security().expect("encrypted"), old);
            }
            world.run_for(secs(5)).await;
        }
        for node in rotation.nodes() {
            assert!(!keys(&node).keys().contains(&old));
            for guest in &rotation.guests {
                guest.client::<Echo>(node.id()).call(&Add(1)).await.expect("answered");
            }
        }
    });
}

/// §2.9. Session salts last ten minutes. The test steps the clocks to make them expire at once.
#[test]
#[ignore = "slow"]
fn with_a_clock_two_minutes_off_all_messages_arrive_after_one_round_trip() {
    for is_behind in [true, false] {
        check(0..2, |world| async move {
            let by = secs(120);
            world.at(Duration::ZERO).clock(2, if is_behind { step_back(by) } else { step(by) });
            let nodes = cluster(&world, 6).await;
            let exchange = async || {
                for node in nodes.iter().filter(|node| node.id() != nodes[2].id()) {
                    node.send(nodes[2].id(), b"there").expect("a member");
                    nodes[2].send(node.id(), b"back").expect("a member");
                }
                world.run_for(millis(100)).await;
            };
            exchange().await;
            assert!(total(&nodes, |stats| stats.seal.unproven) > 0, "the clock is off");
            let mut watches: Vec<_> = nodes.iter().map(Node::watch).collect();
            for round in 0..10 {
                if round == 5 {
                    (0..6).for_each(|host| world.now_goes_wrong().clock(host, step(secs(2))));
                }
                exchange().await;
            }
            assert_eq!(watches.iter_mut().map(heard).sum::<usize>(), 100);
        });
    }
}

/// §4.9.12.
#[test]
#[ignore = "slow"]
fn a_node_that_is_revoked_elsewhere_is_not_ready_and_says_why() {
    check(0..1, |world| async move {
        let authority = Authority::new("demo", 1..=3);
        // Start a separate cluster, because the simulator's oracles do not model evictions.
        let mut nodes: Vec<Node> = Vec::new();
        for (host, of_world) in (0..).zip(cluster(&world, 3).await) {
            let id = u64::from(host) + 1;
            let node =
                Node::builder(id, (of_world.local_addr().ip(), 8_000).into()).cluster("demo");
            let node = node.seeds(nodes.first().map(|first| first.local_addr().to_string()));
            let node = node.secret(secret(NEW)).certificates(authority.certificates(id));
            nodes.push(node.start_on(world.runtime(host)).await.expect("it starts"));
        }
        world.run_for(secs(5)).await;
        let mut watch = nodes[2].watch();
        authority.revoke(&[3]);
        reload(&nodes[..2]);
        world.run_for(secs(5)).await;
        assert_eq!(nodes[0].members().live(), 3, "revocation alone ends no membership");
        assert_eq!(nodes[2].health(), Health::CertificateRevoked, "its peers say so");
        nodes[0].evict(nodes[2].id()).expect("a member");
        for time in [16, 60] {
            world.run_for(secs(time)).await;
            let health = [0, 1, 2].map(|at| nodes[at].health());
            assert_eq!(health, [Health::Ready, Health::Ready, Health::CertificateRevoked]);
        }
        let events: Vec<_> = std::iter::from_fn(|| watch.try_next()).collect();
        assert!(events.contains(&Event::CutOff) && !events.contains(&Event::Reconnected));
        assert_eq!(nodes[0].members().live(), 2);
        // A restarted member learns of the eviction, and does not answer the evicted run.
        nodes[1].shutdown().await;
        let again = Node::builder(2, nodes[1].local_addr()).cluster("demo").secret(secret(NEW));
        let again = again.seeds([nodes[0].local_addr().to_string()]);
        let again = again.certificates(authority.certificates(2)).start_on(world.runtime(1));
        nodes[1] = again.await.expect("it starts");
        world.run_for(secs(30)).await;
        assert_eq!(nodes[2].health(), Health::CertificateRevoked);
        assert!(std::iter::from_fn(|| watch.try_next()).all(|event| event != Event::Reconnected));
        for node in nodes {
            node.shutdown().await;
        }
    });
}
