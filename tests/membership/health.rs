//! A broken node looks broken, to itself and to the others.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use chinwag::cluster::Cause;
use chinwag::monitoring::Health;
use chinwag::protocol::time::Now;
use chinwag::runtime::{BoxFuture, Listener, Stream, Timer, UdpSocket};
use chinwag::{Config, Event, Node, Runtime};
use chinwag_sim::check::{World, check, millis, secs};
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use chinwag_tests::echo::Echo;
use chinwag_tests::keys::secret;
use chinwag_tests::seeds;

async fn cluster(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_: &Node| Ok::<_, std::fmt::Error>(())).await
}

/// §4.17.
#[test]
#[ignore = "slow"]
fn a_node_that_is_cut_off_says_so_and_is_not_ready() {
    for count in [3, 30] {
        check(0..1, |world| async move {
            let nodes = cluster(&world, count as usize).await;
            let mut watch = nodes[0].watch();
            let mut own_events = move || {
                let events = std::iter::from_fn(|| watch.try_next());
                events.filter(|event| event.member().is_none()).collect::<Vec<_>>()
            };
            world.now_goes_wrong().lasting(secs(12)).partition([0], 1..count);
            world.run_for(secs(8)).await;
            assert_eq!(nodes[0].health(), Health::Ready, "so long a pause is forgiven");
            world.run_for(secs(2)).await;
            assert_eq!(own_events().first(), Some(&Event::CutOff));
            world.run_for(secs(1)).await;
            assert!(own_events().iter().all(|event| *event == Event::Isolated));
            let health = nodes[0].health();
            assert_eq!(
                (health, health.is_live(), health.is_ready()),
                (Health::CutOff, true, false)
            );
            let live = if count <= 17 { 1 } else { count as usize };
            assert_eq!(nodes[0].members().live(), live, "§4.18.5");
            assert!(nodes[1..].iter().all(|node| node.health().is_ready()));
            world.run_for(secs(5)).await;
            assert_eq!(
                (own_events(), nodes[0].health()),
                (vec![Event::Reconnected], Health::Ready)
            );
        });
    }
}

/// §4.9.8.
#[test]
fn an_evicted_node_is_not_live_and_one_that_leaves_is() {
    check(0..2, |world| async move {
        let hosts = cluster(&world, 3).await;
        let (_processes, nodes) = Process::cluster(&world, &hosts, 3).await;
        nodes[0].evict(3).expect("it is a member");
        nodes[1].leave().await.expect("it runs");
        world.run_for(secs(1)).await;
        let seen = |node: &Node| (node.health(), node.health().is_live(), node.is_evicted());
        assert_eq!(seen(&nodes[2]), (Health::Evicted, false, true));
        assert_eq!(seen(&nodes[1]), (Health::Leaving, true, false));
        let mut metrics = String::new();
        nodes[2].stats().to_openmetrics(&mut metrics);
        assert!(
            metrics.contains("\nchinwag_evicted 1\n") && metrics.contains("\nchinwag_ready 0\n")
        );
        world.run_for(secs(20)).await;
        assert_eq!(nodes[0].health(), Health::Ready, "it is its own only seed");
        nodes[0].add_seed(nodes[1].advertised_addr().to_string()).expect("an address");
        assert_eq!(seen(&nodes[0]), (Health::Joining, true, false));
        nodes[0].shutdown().await;
        assert_eq!(seen(&nodes[0]), (Health::Ended, false, false));
    });
}

#[test]
fn a_node_is_not_ready_while_its_certificate_is_expired_or_revoked() {
    check(0..1, |world| async move {
        let authority = Authority::new("demo", 1..=2);
        authority.issue(1, 1, secs(20));
        let nodes = authority.cluster(&world, 2, |node| node.add_service(Echo)).await;
        let healths = || [nodes[0].health(), nodes[1].health()];
        assert_eq!(healths(), [Health::Ready; 2]);
        world.run_for(secs(22)).await;
        assert_eq!(healths(), [Health::CertificateExpired, Health::Ready]);
        authority.issue(1, 10, FOR_EVER);
        authority.revoke(&[2]);
        reload(&nodes[..1]);
        // Whether or not the reload is refused, the node has read that it is revoked.
        _ = nodes[1].security().expect("encrypted").reload_certificates();
        assert_eq!(healths(), [Health::Ready, Health::CertificateRevoked]);
        assert!(nodes[1].health().is_live());
    });
}

/// §4.15.2.
#[test]
#[ignore = "slow"]
fn a_killed_process_is_known_soon_after_its_listener_closes() {
    for (count, late) in [(2, 25), (3, 25), (3, 1_200), (5, 300)] {
        check(0..2, |world| async move {
            let hosts = cluster(&world, count).await;
            let (processes, nodes) = Process::cluster(&world, &hosts, count).await;
            let listener = processes[count - 1].kill();
            world.run_for(millis(late + u64::from(world.choose(30)))).await;
            assert_eq!(nodes[0].members().live(), count, "its host has not refused yet");
            drop(listener);
            world.run_for(millis(100)).await;
            for node in &nodes[..count - 1] {
                let view = node.members();
                let death = view.gone().first().and_then(|gone| gone.member.death.as_ref());
                assert_eq!(death.map(|death| death.cause), Some(Cause::Refused), "{late} ms");
            }
        });
    }
}

/// §4.9.1.
#[test]
#[ignore = "slow"]
fn pods_that_restart_with_each_others_address_are_seen_there_soon() {
    check(0..4, |world| async move {
        let hosts = cluster(&world, 5).await;
        let (processes, mut nodes) = Process::cluster(&world, &hosts, 5).await;
        // The pods lose their network before their processes end, so no dial is refused.
        world.now_goes_wrong().lasting(secs(1)).partition([3, 4], [0, 1, 2]);
        world.run_for(millis(1)).await;
        drop((processes[3].kill(), processes[4].kill()));
        world.run_for(secs(1)).await;
        let seeds = [0, 1].map(|at| nodes[at].advertised_addr());
        let addrs = [3, 4].map(|at| nodes[at].advertised_addr());
        nodes[3] = Process::on(&world, 4).start(4, addrs[1], seeds[0]).await;
        nodes[4] = Process::on(&world, 3).start(5, addrs[0], seeds[1]).await;
        world.run_for(secs(2)).await;
        for (node, moved) in nodes.iter().flat_map(|node| [(node, &nodes[3]), (node, &nodes[4])]) {
            let seen = node.members().get(moved.id()).map(|it| (it.addr, it.epoch));
            assert_eq!(seen, Some((moved.advertised_addr(), moved.epoch())), "by {node:?}");
        }
    });
}

type Shared<T> = Arc<Mutex<Option<T>>>;

/// A second process on a host of the world, whose listener can outlive its connections.
struct Process {
    host: Arc<dyn Runtime>,
    tasks: Mutex<Vec<Shared<BoxFuture<()>>>>,
    listener: Shared<Box<dyn Listener>>,
}

impl Process {
    fn on(world: &World, host: u32) -> Arc<Self> {
        Arc::new(Self {
            host: world.runtime(host),
            tasks: Mutex::default(),
            listener: Arc::default(),
        })
    }

    /// A cluster with a secret beside that of `hosts`.
    async fn cluster(world: &World, hosts: &[Node], count: usize) -> (Vec<Arc<Self>>, Vec<Node>) {
        let addr = |host: u32| SocketAddr::new(hosts[host as usize].advertised_addr().ip(), 9_000);
        let (mut processes, mut nodes) = (Vec::new(), Vec::new());
        for host in (0..).take(count) {
            let process = Self::on(world, host);
            nodes.push(process.start(u64::from(host) + 1, addr(host), addr(0)).await);
            processes.push(process);
        }
        world.run_for(secs(3)).await;
        assert!(nodes.iter().all(|node| node.members().live() == count));
        (processes, nodes)
    }

    async fn start(self: &Arc<Self>, id: u64, addr: SocketAddr, seed: SocketAddr) -> Node {
        let builder = Node::builder(id, addr).config(Config::lan()).cluster("beside");
        let builder = builder.secret(secret(0)).seeds([seed.to_string()]);
        builder.start_on(self.clone()).await.expect("the port is free")
    }

    /// Ends its tasks without a goodbye, and returns its listener.
    fn kill(&self) -> Option<Box<dyn Listener>> {
        let tasks = std::mem::take(&mut *self.tasks.lock().expect("no panic"));
        for task in tasks {
            let task = task.lock().expect("no panic").take();
            drop(task);
        }
        self.listener.lock().expect("no panic").take()
    }
}

struct SharedListener(Shared<Box<dyn Listener>>);

impl Listener for SharedListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        self.0.lock().expect("no panic").as_mut().map_or(Poll::Pending, |it| it.poll_accept(cx))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.lock().expect("no panic").as_ref().ok_or(io::ErrorKind::NotConnected)?.local_addr()
    }
}

impl Runtime for Process {
    fn now(&self) -> Now {
        self.host.now()
    }

    fn seed(&self) -> u64 {
        self.host.seed()
    }

    fn random(&self, buf: &mut [u8]) -> io::Result<()> {
        self.host.random(buf)
    }

    fn crypto_provider(&self) -> Arc<chinwag::rustls::crypto::CryptoProvider> {
        self.host.crypto_provider()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        let task = Arc::new(Mutex::new(Some(task)));
        self.tasks.lock().expect("no panic").push(task.clone());
        self.host.spawn(Box::pin(poll_fn(move |cx| {
            let mut task = task.lock().expect("no panic");
            let polled = task.as_mut().map_or(Poll::Ready(()), |task| task.as_mut().poll(cx));
            polled.map(|()| *task = None)
        })));
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.host.timer()
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        self.host.bind_udp(addr)
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        let (listening, shared) = (self.host.listen(addr), self.listener.clone());
        Box::pin(async move {
            let listener = listening.await?;
            *shared.lock().expect("no panic") = Some(listener);
            Ok(Box::new(SharedListener(shared)) as _)
        })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        self.host.connect(addr)
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.host.lookup(name)
    }
}

/// §4.17, §4.4.1: an ack that the node reads after its pause is from before the pause.
#[test]
#[ignore = "slow"]
fn a_node_that_was_cut_off_during_its_pause_knows_in_the_usual_time() {
    check(seeds!(quick: 12, whole: 40), |world| async move {
        let nodes = cluster(&world, 3).await;
        let delay = [millis(0), millis(150)][world.choose(2) as usize];
        world.now_goes_wrong().delay(delay, millis(0));
        world.run_for(secs(5) + millis(world.choose(1_000).into())).await;

        world.now_goes_wrong().lasting(secs(120)).pause(0);
        world.run_for(secs(1)).await;
        world.now_goes_wrong().partition([0], [1, 2]);
        world.run_for(secs(119 + 10)).await;
        assert_eq!(nodes[0].health(), Health::CutOff);
    });
}
