//! Members that gossip but cannot be connected to, and strangers that use up a node's connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::select::Rendezvous;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Balanced, Builder, Code, Config, Guest, Node, Status};
use chinwag_sim::check::{World, check, millis, secs};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_tests::echo::{Echo, Hang, Who};

/// Calls every 10 ms for `seconds`, and returns the number of answers of each member.
async fn answers(world: &World, client: &Balanced<Echo>, seconds: u64) -> BTreeMap<u64, u32> {
    let (mut counts, until) = (BTreeMap::new(), world.now() + secs(seconds));
    while world.now() < until {
        let who = client.call(&Who).await.expect("some member is well");
        *counts.entry(who.to_native()).or_default() += 1;
        world.run_for(millis(10)).await;
    }
    counts
}

fn closed_ways() -> [Quality; 2] {
    let open = Quality::default();
    [Quality { opens_lost: true, ..open }, Quality { opens_refused: true, ..open }]
}

#[test]
#[ignore = "slow"]
fn balanced_calls_skip_a_member_until_a_dial_succeeds() {
    for quality in closed_ways() {
        check(0..1, |world| async move {
            let configure = |builder: Builder<_>, _| builder.data_center("eu");
            let boot = |node: &Node| node.add_service(Echo);
            let nodes = world.cluster_with(4, Config::lan(), configure, boot).await;
            // The resets end the connections that are open.
            let quality = Quality { reset: 1_000_000, ..quality };
            for (from, to) in [(vec![0], vec![3]), (vec![3], vec![0])] {
                world.now_goes_wrong().lasting(secs(14)).fault(Fault::Link { from, to, quality });
            }
            world.run_for(millis(1)).await;
            nodes[0].client::<Echo>(4).timeout(secs(1)).call(&Who).await.expect_err("reset");
            let client = nodes[0].balanced::<Echo>().attempts(1);
            let counts = answers(&world, &client, 12).await;
            assert!(counts[&2] > 400 && counts[&2].abs_diff(counts[&3]) < 5, "{counts:?}");
            assert!(!counts.contains_key(&4), "{counts:?}");
            answers(&world, &client, 9).await;
            let counts = answers(&world, &client, 1).await;
            assert!(counts.get(&4).is_some_and(|count| *count > 20), "it is back: {counts:?}");
        });
    }
}

/// As behind a load balancer: the guest can connect to its seed, and to the member on its own
/// host.
#[test]
#[ignore = "slow"]
fn a_guest_calls_the_members_that_it_can_reach() {
    for quality in closed_ways() {
        check(0..2, |world| async move {
            let nodes = world.cluster(6, |node| node.add_service(Echo)).await;
            let to = vec![0, 1, 3, 4, 5];
            world.now_goes_wrong().fault(Fault::Link { from: vec![5], to, quality });
            world.run_for(millis(1)).await;
            let guest = Guest::builder([nodes[2].advertised_addr().to_string()]);
            let guest = guest.connect_on(world.runtime(5)).await.expect("its seed answers");
            let counts = answers(&world, &guest.balanced().attempts(1), 8).await;
            assert!(counts.keys().eq(&[3, 6]) && counts[&3] + counts[&6] > 400, "{counts:?}");
            for key in 0..20_u8 {
                let by_key = guest.balanced::<Echo>().selector(Rendezvous::new(&[key]));
                by_key.timeout(millis(100)).call(&Who).await.expect("the next owner answers");
            }
        });
    }
}

#[test]
fn a_balanced_call_with_nobody_to_reach_says_why() {
    check(0..2, |world| async move {
        let nodes = world.cluster(2, |node| node.add_service(Echo)).await;
        world.now_goes_wrong().links(Quality { reset: 1_000_000, ..closed_ways()[1] });
        world.run_for(millis(1)).await;
        nodes[0].client::<Echo>(2).call(&Who).await.expect_err("reset");
        let status = nodes[0].balanced::<Echo>().call(&Who).await.expect_err("refused");
        assert!(status.never_sent() && status.message.contains("cannot connect"), "{status}");
    });
}

struct Refuse;

impl Interceptor for Refuse {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        Err(Status::never_ran(Code::Unavailable, "refused"))
    }
}

#[test]
fn a_balanced_call_may_have_run_if_any_attempt_may_have() {
    check(0..2, |world| async move {
        let nodes = world.cluster(3, |node| node.add_service(Echo)).await;
        let owner = |key: &u8| {
            let mut picks = chinwag::select::Picks::new();
            let (on, one) = (nodes[0].topology(), chinwag::Consistency::One);
            chinwag::select::NodeSelector::select(&Rendezvous::new(&[*key]), &on, one, &mut picks)
                .ok();
            picks[0] == nodes[1].id()
        };
        let key = (0..).find(owner).expect("node 2 owns some key");
        nodes[2].add_interceptor(Role::Inbound, Refuse);
        world.at(world.now() + secs(1)).crash(1);
        let client = nodes[0].balanced::<Echo>().selector(Rendezvous::new(&[key]));
        let status = client.timeout(secs(60)).call(&Hang).await.expect_err("nobody answers");
        assert_eq!((status.message.as_str(), status.may_have_run()), ("refused", true));
    });
}

/// Opens a connection from `host` to `node` that says hello, and nothing else.
async fn say_hello(world: &World, host: u32, node: &Node, id: u64) -> impl Send + use<> {
    use chinwag::protocol::clock::SharedHlc;
    use chinwag::protocol::rpc::{self, Connection, Hello, Side, Transmit};

    let (runtime, addr) = (world.runtime(host), node.advertised_addr());
    let (cluster, epoch) = (Config::lan().cluster, node.epoch());
    let hello = Hello { cluster, id: id.into(), epoch, addr, is_guest: id.is_multiple_of(2) };
    let (config, clock) = (Arc::new(rpc::Config::default()), Arc::new(SharedHlc::new(secs(1))));
    let (mut machine, _) = Connection::new(Side::Dialer, config, hello, clock, runtime.now());
    let mut out = Transmit::new();
    machine.poll_transmit(runtime.now(), &mut out);
    let mut stream = runtime.connect(addr).await.expect("it listens");
    let slices: Vec<_> = out.slices().map(std::io::IoSlice::new).collect();
    std::future::poll_fn(|cx| stream.poll_write_vectored(cx, &slices)).await.expect("written");
    stream
}

/// §5.7.8.
#[test]
fn the_longest_idle_stranger_gives_way_to_a_newcomer() {
    // The connections come from the newcomer's own host, or from enough hosts to reach the limit
    // for non-members.
    for hosts in [&[5_u32][..], &[1, 2, 3, 4]] {
        check(0..1, |world| async move {
            let configure = |builder: Builder<_>, _| builder.connections_max(64);
            let boot = |node: &Node| node.add_service(Echo);
            let nodes = world.cluster_with(6, Config::lan(), configure, boot).await;
            let mut held = Vec::new();
            for (id, &host) in (100..).zip(hosts.iter().flat_map(|host| [host; 8])) {
                held.push(say_hello(&world, host, &nodes[0], id).await);
                world.run_for(millis(10)).await;
            }
            world.run_for(secs(2)).await;
            let strangers = || {
                let ids = nodes[0].connections().into_iter().map(|other| other.peer.get());
                ids.filter(|id| (100..200).contains(id)).collect::<Vec<_>>()
            };
            let before = strangers();
            assert_eq!(before.len(), held.len());
            let guest = Guest::builder([nodes[0].advertised_addr().to_string()]);
            let _guest = guest.connect_on(world.runtime(5)).await.expect("there is room");
            assert_eq!(strangers(), before[1..]);
        });
    }
}
