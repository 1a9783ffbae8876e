//! Streams on high-latency, slow and lossy links, and between regions.

use std::future::poll_fn;
use std::io::IoSlice;
use std::task::{Poll, Waker};
use std::time::Duration;

use chinwag::runtime::Stream;
use chinwag::{Node, Raw, View, message, service};
use chinwag_conformance::tools::{poll_with, read_up_to, write};
use chinwag_leases::Leases;
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use futures_lite::future::zip;

use chinwag_tests::echo::{Echo, Who};
use chinwag_tests::reports::{assert_says, nothing, replay, report, token_of};

#[message(name = "download", reply = Raw)]
struct Download;

struct Files;

#[service(name = "files")]
impl Files {
    async fn download(&self, _: View<Download>) -> Raw {
        Raw::from(vec![7; 10_000_000])
    }
}

/// Both ends of a connection between two hosts without nodes.
struct Connection {
    world: World,
    writer: Box<dyn Stream>,
    reader: Box<dyn Stream>,
}

impl Connection {
    async fn open(world: &World) -> Self {
        world.spare_hosts(2);
        world.cluster(1, nothing).await;
        let addr = world.runtime(1).lookup("node2:80").await.expect("a known name")[0];
        let mut listener = world.runtime(2).listen(addr).await.expect("a free port");
        let writer = world.runtime(1).connect(addr).await.expect("it listens");
        let reader = poll_fn(|cx| listener.poll_accept(cx)).await.expect("accepted");
        Self { world: world.clone(), writer, reader }
    }

    /// Lets the requested faults begin, and returns the time that `len` bytes then take.
    async fn transfer(&mut self, len: usize) -> Duration {
        self.world.run_for(millis(1)).await;
        let (began, bytes) = (self.world.now(), vec![7; len]);
        let (written, read) =
            zip(write(&mut *self.writer, &bytes), read_up_to(&mut *self.reader, len)).await;
        assert!(written.is_ok() && read.is_ok_and(|read| read == bytes));
        self.world.now() - began
    }

    /// Returns the bytes that the writer can send in a second, while nothing is read.
    async fn fill(&mut self) -> usize {
        let (bytes, mut sent) = ([IoSlice::new(&[7; 1 << 15])], 0);
        for _ in 0..10 {
            while let Poll::Ready(len) =
                poll_with(Waker::noop(), |cx| self.writer.poll_write_vectored(cx, &bytes))
            {
                sent += len.expect("it is open");
            }
            self.world.run_for(millis(100)).await;
        }
        sent
    }
}

fn narrow(bandwidth: u32) -> Quality {
    Quality { bandwidth: Some(bandwidth), ..Quality::default() }
}

#[test]
fn queued_data_moves_at_the_bandwidth_that_the_link_has_now() {
    // A link carries 2,000 B/s for 2 s, and 100,000 bytes are sent at once.
    for (afterwards, takes) in [(None, secs(2)), (Some(48_000), secs(4))] {
        check(0..2, |world| async move {
            let mut connection = Connection::open(&world).await;
            world.now_goes_wrong().lasting(secs(2)).links(narrow(2_000));
            world.now_goes_wrong().links(afterwards.map(narrow).unwrap_or_default());
            let took = connection.transfer(100_000).await;
            assert!(took.abs_diff(takes) < millis(10), "{took:?}");

            world.now_goes_wrong().links(narrow(40_000));
            world.at(world.now() + secs(2)).links(narrow(10_000));
            let took = connection.transfer(100_000).await;
            assert!(took.abs_diff(secs(4)) < millis(10), "the link has slowed down: {took:?}");
        });
    }
}

#[test]
fn ten_megabytes_take_under_two_seconds_at_a_round_trip_of_80_ms() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Files)).await;
        world.now_goes_wrong().delay(millis(40), Duration::ZERO);
        let began = world.now();
        let file = nodes[0].client::<Files>(2).call(&Download).await.expect("in time");
        let took = world.now() - began;
        assert!(file.len() == 10_000_000 && (millis(400)..secs(2)).contains(&took), "{took:?}");
    });
}

#[test]
fn a_reader_that_stops_makes_the_writer_wait() {
    for (read_before, window) in [(0, 128 << 10), (5_000_000, 4 << 20)] {
        check(0..1, |world| async move {
            let mut connection = Connection::open(&world).await;
            world.now_goes_wrong().delay(millis(40), Duration::ZERO);
            connection.transfer(read_before).await;
            let sent = connection.fill().await;
            assert!(window / 2 < sent && sent <= window, "{sent}");
            assert_eq!(connection.fill().await, 0);

            // Ending the delay shrinks the window below the number of bytes that are already
            // buffered.
            world.calm().lasts(secs(1)).await;
            read_up_to(&mut *connection.reader, sent).await.expect("it is open");
            assert!(connection.transfer(500_000).await < millis(20));
        });
    }
}

#[test]
fn a_retransmission_is_lost_with_the_odds_of_the_link() {
    check(0..1, |world| async move {
        let mut connection = Connection::open(&world).await;
        world.now_goes_wrong().loss(0.2);
        let mut times = Vec::new();
        for _ in 0..2_000 {
            times.push(connection.transfer(1).await);
        }
        for (wait, expected) in [(200, 330..470), (600, 50..115), (1_400, 4..33)] {
            let count = times.iter().filter(|&&took| took >= millis(wait)).count();
            assert!(expected.contains(&count), "{count} waited {wait} ms");
        }
    });
}

#[test]
fn a_link_that_loses_everything_stops_a_stream_until_it_recovers() {
    check(0..1, |world| async move {
        let mut connection = Connection::open(&world).await;
        world.now_goes_wrong().lasting(secs(20)).loss(1.0);
        let took = connection.transfer(100_000).await;
        assert!((millis(19_999)..secs(22)).contains(&took), "{took:?}");
    });
}

#[test]
fn a_shrunk_run_keeps_the_exact_losses_of_the_story() {
    let text = report(0..1, |world| async move {
        let mut connection = Connection::open(&world).await;
        world.now_goes_wrong().lasting(secs(5)).loss(1.0);
        assert!(connection.transfer(1).await < secs(4), "over four retransmissions");
    });
    if std::env::var_os("SIM_REPLAY").is_none() {
        assert_says(&replay(token_of(&text)), &["over four retransmissions"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_lease_lasts_ten_minutes_at_two_percent_loss() {
    check(0..4, |world| async move {
        let boot = |node: Node| async move {
            node.add_extension(Leases::voters([1, 2, 3])).await?.spread("leader", 1)
        };
        let (nodes, _slots) = world.cluster_of(5, boot).await;
        world.run_for(secs(10)).await;
        let won = || -> u64 {
            nodes.iter().filter_map(|node| node.stats().extension("chinwag_leases_won_total")).sum()
        };
        let before = won();
        world.now_goes_wrong().loss(0.02);
        world.run_for(secs(600)).await;
        assert!(before > 0);
        assert_eq!(won(), before);
    });
}

#[test]
fn regions_are_apart_from_the_start_and_after_the_calm() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        world.regions(
            &[("eu", &[0, 1]), ("us", &[2]), ("ap", &[3])],
            &[("eu", "us", millis(80)), ("us", "ap", millis(120)), ("ap", "eu", millis(200))],
        );
        let mut nodes = world.cluster(3, |node: &Node| node.add_service(Echo)).await;
        assert!(world.now() > millis(160), "a join takes two round trips");
        nodes.push(world.start(3).await);
        for (node, region) in nodes.iter().zip(["eu", "eu", "us", "ap"]) {
            assert_eq!(node.members().local().data_center(), region);
        }
        let round_trip = async |from: usize, to: usize| {
            let client = nodes[from].client::<Echo>(nodes[to].id());
            client.call(&Who).await.expect("it connects");
            let began = world.now();
            client.call(&Who).await.expect("answered");
            (world.now() - began).as_millis()
        };
        world.now_goes_wrong().delay(millis(5), Duration::ZERO);
        assert_eq!(round_trip(0, 2).await, 90);
        world.calm().converges_within(secs(10)).await;
        for (from, to, expected) in [(0, 1, 0), (1, 2, 80), (3, 2, 120), (0, 3, 200)] {
            assert_eq!(round_trip(from, to).await, expected, "{from} to {to}");
        }
    });
}

#[test]
fn mistakes_in_regions_are_named() {
    let fails = |regions: &[(&str, &[u32])], round_trips: &[(&str, &str, Duration)], says| {
        let text = report(0..1, |world| async move {
            world.regions(regions, round_trips);
            world.cluster(2, nothing).await;
        });
        assert_says(&text, &["`World::regions`", says]);
    };
    fails(&[("a", &[0])], &[], "host 1 is in no region");
    fails(&[("a", &[0, 1, 2])], &[], "there is no host 2 among 2");
    fails(&[("a", &[0, 1]), ("b", &[1])], &[], "host 1 is listed twice");
    fails(&[("a", &[0]), ("a", &[1])], &[], r#"region "a" is listed twice"#);
    let two: &[(&str, &[u32])] = &[("a", &[0]), ("b", &[1])];
    fails(two, &[], r#"between "a" and "b" is missing"#);
    fails(two, &[("a", "c", secs(1))], r#""c", which is no region"#);
    fails(two, &[("a", "b", secs(1)), ("b", "a", secs(2))], r#""b" and "a" is listed twice"#);
    fails(two, &[("a", "b", Duration::MAX)], "is longer than 60s");
}
