//! A running cluster gets a secret, rotates it, and gets certificates, under continuous calls
//! (`docs/protocol.md` §2.7, §2.10, §5.14). No member may be suspected, and no call may fail.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::security::{Certificates, SecurityMode};
use chinwag::{Builder, Config, Event, Node, Watch};
use chinwag_sim::{World, check, secs};
use chinwag_tests::authority::Authority;
use chinwag_tests::echo::{Add, Echo};
use chinwag_tests::keys::secret;
use chinwag_tests::seeds;

pub(super) const NODES: u32 = 5;

/// The security settings with which a node starts.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Start {
    Plain,
    Secret(SecurityMode),
    /// A secret and a certificate. With `is_transitional`, peers without a certificate can connect.
    Certificate {
        mode: SecurityMode,
        is_transitional: bool,
    },
}

/// The authority of all nodes, and of one guest.
static AUTHORITY: LazyLock<Authority> =
    LazyLock::new(|| Authority::new("demo", 1..=u64::from(NODES) + 1));

/// The configuration of the cluster that the certificates are for.
pub(crate) fn config() -> Config {
    Config { cluster: "demo".into(), ..Config::lan() }
}

pub(crate) fn certificates(host: u32) -> Certificates {
    AUTHORITY.certificates(u64::from(host) + 1)
}

/// The state that the operator and the calling tasks share.
pub(super) struct Plan {
    starts: Mutex<Vec<Start>>,
    /// The host that is restarting. Its own calls are allowed to fail.
    restarting: Mutex<Option<u32>>,
    calls: AtomicU64,
    failed: Mutex<Vec<String>>,
}

impl Plan {
    fn configure(&self, builder: Builder<OnRuntime>, host: u32) -> Builder<OnRuntime> {
        match self.starts.lock().expect("not poisoned")[host as usize] {
            Start::Plain => builder,
            Start::Secret(mode) => builder.secret(secret(0)).security(mode),
            Start::Certificate { mode, is_transitional } => {
                let own = certificates(host);
                let own = if is_transitional { own.transitional() } else { own };
                builder.secret(secret(0)).security(mode).certificates(own)
            }
        }
    }

    /// Makes a balanced call from `node` every 40 ms, and records the failures.
    async fn call_on(&self, world: World, node: Node, host: u32) {
        let client = node.balanced::<Echo>();
        loop {
            world.run_for(Duration::from_millis(40)).await;
            if node.members().members().is_empty() {
                continue;
            }
            let called = client.call(&Add(1)).await;
            self.calls.fetch_add(1, Ordering::SeqCst);
            let is_restarting = *self.restarting.lock().expect("not poisoned") == Some(host);
            if let (Err(status), false) = (called, is_restarting) {
                let at = world.now();
                let line = format!("{at:?}: a call of node {host} fails: {status}");
                self.failed.lock().expect("not poisoned").push(line);
            }
        }
    }
}

pub(super) async fn begin(world: &World, start: Start) -> (Arc<Plan>, Vec<Node>) {
    let plan = Arc::new(Plan {
        starts: Mutex::new(vec![start; NODES as usize]),
        restarting: Mutex::new(None),
        calls: AtomicU64::new(0),
        failed: Mutex::default(),
    });
    let (configured, booted, inside) = (plan.clone(), plan.clone(), world.clone());
    let configure = move |builder: Builder<OnRuntime>, host| configured.configure(builder, host);
    let boot = move |node: &Node| {
        let (plan, world, own) = (booted.clone(), inside.clone(), node.clone());
        let host = u32::try_from(node.id().get() - 1).expect("small");
        node.spawn(async move { plan.call_on(world, own, host).await });
        node.add_service(Echo)
    };
    let nodes = world.cluster_with(NODES as usize, config(), configure, boot).await;
    (plan, nodes)
}

/// Makes the node on `host` leave, and restarts it with the settings `start`.
pub(super) async fn restart(world: &World, plan: &Plan, host: u32, start: Start) {
    *plan.restarting.lock().expect("not poisoned") = Some(host);
    plan.starts.lock().expect("not poisoned")[host as usize] = start;
    let before = world.node(host).expect("it runs").epoch();
    let down = Duration::from_millis(u64::from(100 + world.choose(900)));
    world.now_goes_wrong().lasting(down).leave(host);
    while world.node(host).is_none_or(|node| node.epoch() == before) {
        world.run_for(Duration::from_millis(10)).await;
    }
    *plan.restarting.lock().expect("not poisoned") = None;
    world.run_for(Duration::from_millis(u64::from(200 + world.choose(3_000)))).await;
}

pub(super) fn nodes(world: &World) -> Vec<Node> {
    (0..NODES).map(|host| world.node(host).expect("it runs")).collect()
}

fn assert_no_trouble(watches: &mut [Watch], plan: &Plan) {
    for watch in watches {
        while let Some(event) = watch.try_next() {
            let is_trouble = matches!(event, Event::Died(_) | Event::Suspected(_));
            assert!(!is_trouble, "{event:?}");
        }
    }
    let failed = plan.failed.lock().expect("not poisoned");
    assert!(failed.is_empty(), "{failed:?}");
    assert!(plan.calls.load(Ordering::SeqCst) > 500, "they were called");
}

/// §2.10.5.
#[test]
#[ignore = "slow"]
fn a_running_cluster_is_given_a_secret_and_changes_it() {
    check(seeds!(quick: 3, whole: 8), |world| async move {
        let (plan, _) = begin(&world, Start::Plain).await;
        let mut watches: Vec<Watch> = nodes(&world).iter().map(Node::watch).collect();
        let first = world.choose(NODES);
        for step in 0..NODES {
            let host = (first + step) % NODES;
            let start = Start::Secret(SecurityMode::Transitional);
            restart(&world, &plan, host, start).await;
            watches.push(world.node(host).expect("it runs").watch());
            if step + 1 < NODES {
                let node = world.node(host).expect("it runs");
                let security = node.security().expect("it has a secret");
                assert!(security.require().is_err(), "others have none");
            }
        }
        world.run_for(secs(5)).await;
        for node in nodes(&world) {
            assert!(node.security().expect("it has a secret").in_clear().is_empty());
            node.security().expect("it has a secret").require().expect("all encrypt");
            world.run_for(Duration::from_millis(u64::from(world.choose(2_000)))).await;
        }
        let in_clear = |node: &Node| (node.stats().seal.plain_out, node.stats().connections_plain);
        let before: Vec<_> = nodes(&world).iter().map(in_clear).collect();
        for round in 1..=10 {
            let running = nodes(&world);
            let old = running[0].security().expect("it has a secret").key_in_use();
            for node in &running {
                let security = node.security().expect("it has a secret");
                security.install(&secret(round)).expect("room");
            }
            for node in &running {
                let security = node.security().expect("it has a secret");
                let new = *security.keys().last().expect("two");
                security.use_key(new).expect("installed");
                world.run_for(Duration::from_millis(u64::from(world.choose(500)))).await;
            }
            world.run_for(secs(2)).await;
            for node in &running {
                let security = node.security().expect("it has a secret");
                // Gossip can miss a member, which then learns the new metadata from the periodic
                // exchange of member tables, within 30 s.
                for tried in 0.. {
                    match security.remove(old) {
                        Ok(()) => break,
                        Err(error) => assert!(tried < 40, "{error}"),
                    }
                    world.run_for(secs(1)).await;
                }
                world.run_for(Duration::from_millis(u64::from(world.choose(500)))).await;
            }
        }
        let after: Vec<_> = nodes(&world).iter().map(in_clear).collect();
        assert_eq!(before, after, "nothing is sent in clear any more");
        let refused: u64 = nodes(&world).iter().map(|node| node.stats().seal.plain).sum();
        assert_eq!(refused, 0, "and nobody tried");
        assert_no_trouble(&mut watches, &plan);
    });
}

/// Returns all hosts in random order.
pub(super) fn shuffled(world: &World) -> Vec<u32> {
    let mut hosts: Vec<u32> = (0..NODES).collect();
    for last in (1..NODES).rev() {
        hosts.swap(last as usize, world.choose(last + 1) as usize);
    }
    hosts
}

/// §5.14.7.
#[test]
#[ignore = "slow"]
fn a_running_cluster_is_given_certificates() {
    let before = Start::Secret(SecurityMode::Required);
    check(0..2, |world| are_given_certificates(world, before, SecurityMode::Required));
}

/// §5.14.7.
#[test]
#[ignore = "slow"]
fn a_running_cluster_is_given_a_secret_and_certificates_at_once() {
    let mode = SecurityMode::Transitional;
    check(0..2, |world| are_given_certificates(world, Start::Plain, mode));
}

/// Rolls out certificates in two steps. First each node restarts with a certificate. Then each node
/// begins to require certificates, at run time or by another restart. During the first step, random
/// nodes also restart with unchanged settings.
async fn are_given_certificates(world: World, before: Start, mode: SecurityMode) {
    let (plan, _) = begin(&world, before).await;
    let mut watches: Vec<Watch> = nodes(&world).iter().map(Node::watch).collect();
    for (step, host) in shuffled(&world).into_iter().enumerate() {
        restart(&world, &plan, host, Start::Certificate { mode, is_transitional: true }).await;
        let node = world.node(host).expect("it runs");
        watches.push(node.watch());
        if step + 1 < NODES as usize {
            let security = node.security().expect("it has a secret");
            let missing = security.require_certificates().expect_err("others have none");
            assert!(missing.to_string().contains("no certificate yet"), "{missing}");
        }
        if world.choose(3) == 0 {
            let host = world.choose(NODES);
            let same = plan.starts.lock().expect("not poisoned")[host as usize];
            restart(&world, &plan, host, same).await;
            watches.push(world.node(host).expect("it runs").watch());
        }
    }
    world.run_for(secs(5)).await;
    for host in shuffled(&world) {
        if world.choose(2) == 0 {
            let start = Start::Certificate { mode, is_transitional: false };
            restart(&world, &plan, host, start).await;
            watches.push(world.node(host).expect("it runs").watch());
            continue;
        }
        let node = world.node(host).expect("it runs");
        let security = node.security().expect("it has a secret");
        security.require_certificates().expect("all have one");
        world.run_for(Duration::from_millis(u64::from(world.choose(2_000)))).await;
    }
    // After the rollout, a restarted node must join, and no further handshake may be refused.
    for node in nodes(&world) {
        node.security().expect("it has a secret").require().expect("all encrypt");
    }
    let start = Start::Certificate { mode: SecurityMode::Required, is_transitional: false };
    let host = world.choose(NODES);
    restart(&world, &plan, host, start).await;
    watches.push(world.node(host).expect("it runs").watch());
    let refused: Vec<u64> =
        nodes(&world).iter().map(|node| node.stats().handshakes_refused).collect();
    world.run_for(secs(20)).await;
    for (node, refused) in nodes(&world).iter().zip(refused) {
        assert_eq!(node.members().members().len(), NODES as usize - 1, "{node:?}");
        assert_eq!(node.stats().handshakes_refused, refused, "nobody tries the secret");
    }
    assert_no_trouble(&mut watches, &plan);
}

/// §2.10.4. While the others are `Transitional`, a member can restart directly as `Required`, or go
/// back to running without a secret.
#[test]
#[ignore = "slow"]
fn nodes_of_every_kind_meet_while_some_are_transitional() {
    check(seeds!(quick: 3, whole: 8), |world| async move {
        let (plan, _) = begin(&world, Start::Secret(SecurityMode::Transitional)).await;
        let mut watches: Vec<Watch> = nodes(&world).iter().map(Node::watch).collect();
        for start in [
            Start::Secret(SecurityMode::Required),
            Start::Secret(SecurityMode::Transitional),
            Start::Plain,
            Start::Secret(SecurityMode::Transitional),
        ] {
            let host = world.choose(NODES);
            restart(&world, &plan, host, start).await;
            watches.push(world.node(host).expect("it runs").watch());
            world.run_for(secs(20)).await;
            for node in nodes(&world) {
                assert_eq!(node.members().members().len(), NODES as usize - 1, "{node:?}");
            }
        }
        assert_no_trouble(&mut watches, &plan);
    });
}
