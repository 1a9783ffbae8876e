//! Full links between emulated hosts, with the kernel's TCP.
//!
//! A host that stands still for two seconds causes an election too. So these tests need idle
//! processors, and only `.ci/run --all` runs them.
#![allow(clippy::print_stdout, reason = "it prints what it has measured, or skipped")]

use std::sync::Arc;
use std::time::Duration;

use chinwag_hosts::{Bottleneck, Hosts, Line, addr};
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::{millis, secs};
use chinwag_tokio::Node;
use futures_lite::future::or;
use futures_util::future::join_all;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::watch::{SAMPLE_EVERY, Seen};
use super::{MBIT, Sink, flood};
use crate::group::VOTERS;
use crate::machine::{Command, Map, put};

const HOSTS: [u8; 3] = [1, 2, 3];
const SAMPLE_COUNT: u32 = 60;

/// A replica on its own thread, in a host's network namespace. The thread ends with this value.
struct Replica {
    host: u8,
    node: Node,
    handle: Replicated<Map>,
    _stop: oneshot::Sender<()>,
}

impl Replica {
    #[expect(clippy::disallowed_methods, reason = "a thread enters the namespace")]
    async fn start(hosts: &Hosts, host: u8) -> Self {
        let enter_host = hosts.thread_entry(usize::from(host - 1));
        let (report, started) = oneshot::channel();
        let serve = async move {
            let builder = Node::builder(u64::from(host), (addr(host), 7_000).into());
            let builder = builder.cluster("links").seeds([format!("{}:7000", addr(1))]);
            let node = builder.insecure().start().await.expect("it starts");
            node.add_service(Sink).expect("it is new");
            let settings = Settings::default().may_found(true);
            let log = RedbLog::in_memory();
            let handle = Replicated::start_with(&node, VOTERS, log, Map::default(), settings);
            let handle = handle.await.expect("it starts").timeout(secs(60));

            let (stop, stopped) = oneshot::channel();
            _ = report.send(Self { host, node, handle, _stop: stop });
            _ = stopped.await;
        };
        std::thread::spawn(move || {
            enter_host();
            Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(serve);
        });
        started.await.expect("it starts")
    }
}

/// Three ready replicas, the leader first.
struct Group {
    replicas: Vec<Replica>,
    _hosts: Hosts,
    term: u64,
}

impl Group {
    /// Starts the group on links that `shape` has set up. They come first, because TCP's estimate
    /// of a round trip can take 10 s to rise. Prints the reason and returns `None` if this system
    /// allows no emulated hosts.
    async fn start(shape: impl FnOnce(&Hosts)) -> Option<Self> {
        let skip = |reason: &_| println!("skipped: hosts in network namespaces: {reason}");
        let hosts = Hosts::new(3).inspect_err(skip).ok()?;
        shape(&hosts);

        let mut replicas = join_all(HOSTS.map(|host| Replica::start(&hosts, host))).await;
        for replica in &replicas {
            replica.node.ready(secs(60)).await.expect("the group forms");
        }

        let report = replicas[0].handle.report().await.expect("a leader");
        replicas.sort_by_key(|replica| u64::from(replica.host) != report.leader);
        Some(Self { replicas, _hosts: hosts, term: report.term })
    }

    /// Writes `command` through the leader after each `pause`. Keeps the longest time of a write in
    /// `slowest`, and never returns.
    async fn keep_writing(&self, command: Command, pause: Duration, slowest: &mut Duration) {
        loop {
            sleep(pause).await;
            let began = Instant::now();
            self.replicas[0].handle.write(command.clone()).await.expect("written");
            *slowest = began.elapsed().max(*slowest);
        }
    }

    /// Checks the readiness and reads through each replica in turn, while `load` runs. Asserts that
    /// the leader stays, and that no read fails.
    async fn watch(&self, load: impl Future<Output = ()>) -> Seen {
        let sample = async |(number, replica): (u32, &Replica)| {
            sleep(SAMPLE_EVERY * number).await;
            let are_ready = self.replicas.iter().all(|replica| replica.node.readiness().is_ready());
            let began = Instant::now();
            replica.handle.read("small".into()).await.expect("read");
            (are_ready, began.elapsed())
        };

        let mut seen = Seen::default();
        let watch = async {
            let samples = (0..SAMPLE_COUNT).zip(self.replicas.iter().cycle()).map(sample);
            for (are_ready, took) in join_all(samples).await {
                seen.unready += SAMPLE_EVERY * u32::from(!are_ready);
                seen.slowest_read = seen.slowest_read.max(took);
            }
        };
        or(watch, load).await;

        let report = self.replicas[0].handle.report().await.expect("a leader");
        assert_eq!(report.term, self.term, "an election: {seen:?}");
        seen
    }
}

/// Gives all links this rate in Mbit/s, and this round trip. A queue holds a round trip of data.
fn set_links(hosts: &Hosts, mbits: u32, round_trip: Duration) {
    let bottleneck = Some(Bottleneck { bits_per_second: mbits * MBIT * 8, queue: round_trip });
    let line = Line { bottleneck, delay: round_trip / 2, ..Line::default() };
    hosts.wire.set_between(&HOSTS, &HOSTS, line);
}

/// The streams on each link of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Streams {
    Outwards,
    EachWay,
}

/// Fills the leader's links with `streams`, while the group writes every 6 s. Returns the time for
/// which nodes were unready.
async fn fill_links(group: &Group, streams: Streams) -> Duration {
    let leader = &group.replicas[0];
    let is_on = Arc::new(true.into());
    for follower in &group.replicas[1..] {
        flood(&leader.node, follower.host.into(), &is_on);
        if streams == Streams::EachWay {
            flood(&follower.node, leader.host.into(), &is_on);
        }
    }

    let mut slowest_write = Duration::ZERO;
    let seen = group.watch(group.keep_writing(put("a", "1"), secs(6), &mut slowest_write)).await;
    println!("{streams:?}: {seen:?}, slowest write {slowest_write:?}");
    seen.unready
}

#[tokio::test]
#[ignore = "slow"]
async fn streams_that_fill_real_links_of_20_mbit_cost_no_election() {
    let Some(group) = Group::start(|hosts| set_links(hosts, 20, millis(150))).await else { return };
    assert_eq!(fill_links(&group, Streams::Outwards).await, Duration::ZERO);
}

#[tokio::test]
#[ignore = "slow"]
async fn streams_that_fill_real_links_of_100_mbit_cost_no_election() {
    let shape = |hosts: &Hosts| set_links(hosts, 100, millis(160));
    let Some(group) = Group::start(shape).await else { return };
    assert_eq!(fill_links(&group, Streams::Outwards).await, Duration::ZERO);
}

/// The system may use BBR, which overfills links that are busy in both directions. The losses then
/// stall a connection for seconds, so a follower can be unready.
#[tokio::test]
#[ignore = "slow"]
async fn streams_that_fill_real_links_in_both_directions_cost_no_election() {
    let Some(group) = Group::start(|hosts| set_links(hosts, 20, millis(150))).await else { return };
    fill_links(&group, Streams::EachWay).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn with_cubic_streams_that_fill_real_links_in_both_directions_leave_all_ready() {
    let shape = |hosts: &Hosts| {
        set_links(hosts, 20, millis(150));
        (0..hosts.count()).for_each(|place| hosts.use_cubic(place).expect("Linux has CUBIC"));
    };
    let Some(group) = Group::start(shape).await else { return };
    assert_eq!(fill_links(&group, Streams::EachWay).await, Duration::ZERO);
}

/// Lets 16 workers write 100 kB each, beside one that makes small writes. Returns the time for
/// which nodes were unready.
async fn write_large_commands(group: &Group) -> Duration {
    let large_writer = async |_| {
        let command = put("large", &"x".repeat(100_000));
        group.keep_writing(command, Duration::ZERO, &mut Duration::default()).await;
    };
    let mut small_write = Duration::ZERO;
    let large_writers = async { _ = join_all((0..16).map(large_writer)).await };
    let small_writer = group.keep_writing(put("a", "1"), millis(100), &mut small_write);

    let seen = group.watch(or(large_writers, small_writer)).await;
    println!("{seen:?}, slowest small write {small_write:?}");
    assert!(seen.slowest_read.max(small_write) < secs(15), "{seen:?}, {small_write:?}");
    seen.unready
}

#[tokio::test]
#[ignore = "slow"]
async fn large_writes_that_fill_thin_real_links_leave_all_ready() {
    let Some(group) = Group::start(|hosts| set_links(hosts, 4, millis(40))).await else { return };
    assert_eq!(write_large_commands(&group).await, Duration::ZERO);
}

/// TCP shares the uplink unevenly, so one follower falls behind, and is rightly unready.
#[tokio::test]
#[ignore = "slow"]
async fn large_writes_that_fill_a_shared_uplink_cost_no_election_and_fail_no_read() {
    let shape = |hosts: &Hosts| {
        set_links(hosts, 4, millis(40));
        HOSTS.into_iter().for_each(|host| hosts.wire.share_uplink(host));
    };
    let Some(group) = Group::start(shape).await else { return };
    write_large_commands(&group).await;
}
