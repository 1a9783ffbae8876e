//! Background calls yield to the others of their connection (`docs/protocol.md` §5.16).
//!
//! Node 1 calls, and node 2 serves [`Files`].
#![allow(clippy::print_stdout, reason = "it prints what it has measured, or skipped")]

mod files;
#[cfg(target_os = "linux")]
mod on_hosts;

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::client::CallOptions;
use chinwag::{Context, service};
use futures_lite::future::or;

use self::files::{Files, RATE, Transfer};
use super::*;

const STREAMS: [Transfer; 2] = [Transfer::Download, Transfer::Upload];
const TRANSFERS: [Transfer; 4] =
    [Transfer::Put, Transfer::Get, Transfer::Upload, Transfer::Download];
const SECURITY: [(&str, Configure); 2] = [("plain", identity), ("encrypted", encrypted)];

/// The promised bound on a user's time beside background calls, as a multiple of its time alone.
const SLOWDOWN_MAX: f64 = 1.5;

/// Two nodes on a link with a limited rate.
struct Pair {
    world: World,
    nodes: Vec<Node>,
    user: Client<Files>,
    background: Client<Files>,
}

impl Pair {
    async fn start(world: &World, configure: Configure, rate: u32, round_trip: Duration) -> Self {
        let (nodes, _) = cluster_with(world, 2, configure).await;
        nodes[1].add_service(Files).expect("added");

        let quality =
            Quality { bandwidth: Some(rate), delay: round_trip / 2, ..Quality::default() };
        world.now_goes_wrong().links(quality);
        world.run_for(millis(1)).await;

        let user = nodes[0].client(2).without_timeout();
        let background = nodes[0].client(2).without_timeout().background();
        Self { world: world.clone(), nodes, user, background }
    }

    /// Returns the time of `work`, which starts when `load` has run for a second.
    async fn beside(
        &self,
        load: impl Future<Output = ()>,
        work: impl Future<Output = Duration>,
    ) -> Duration {
        let load = async {
            load.await;
            panic!("the load has ended too early")
        };
        or(load, self.world.run_for(secs(1)).then(|()| work)).await
    }
}

#[test]
#[ignore = "slow"]
fn a_download_takes_little_longer_beside_eight_repairs() {
    assert_repairs_yield(Transfer::Download, SECURITY[0], millis(20));
}

#[test]
#[ignore = "slow"]
fn a_file_takes_little_longer_beside_eight_repairs_on_any_link() {
    for transfer in STREAMS {
        for security in SECURITY {
            for round_trip in [millis(1), millis(20), millis(100)] {
                assert_repairs_yield(transfer, security, round_trip);
            }
        }
    }
}

fn assert_repairs_yield(
    transfer: Transfer,
    (security, configure): (&'static str, Configure),
    round_trip: Duration,
) {
    check(0..1, move |world| async move {
        let pair = Pair::start(&world, configure, RATE, round_trip).await;
        let slowdown = transfer.slowdown(&pair.nodes[0], &pair.background).await;

        let figure = format!("{transfer:?}, {security}, {round_trip:?}: {slowdown:.2} times");
        println!("{figure}");
        assert!(slowdown <= SLOWDOWN_MAX, "{figure}");
    });
}

#[test]
#[ignore = "slow"]
fn repairs_without_the_option_take_their_full_share() {
    for transfer in STREAMS {
        check(0..1, move |world| async move {
            let pair = Pair::start(&world, identity, RATE, millis(20)).await;
            let slowdown = transfer.slowdown(&pair.nodes[0], &pair.user).await;

            println!("{transfer:?}: {slowdown:.2} times");
            assert!(slowdown > 6.0, "{transfer:?}: {slowdown}");
        });
    }
}

/// The calls exceed the request budget, `outbound_len_max` and `answers_out_max`.
#[test]
#[ignore = "slow"]
fn a_call_does_not_queue_behind_64_background_calls_of_its_method() {
    const LEN: usize = 4_000_000;
    const COUNT: u32 = 64;

    for transfer in TRANSFERS {
        check(0..1, move |world| async move {
            let pair = Pair::start(&world, identity, RATE, millis(20)).await;
            let time_user = || transfer.time(&pair.nodes[0], &pair.user, LEN);
            let alone = time_user().await;

            let began = world.now();
            let calls = join_all((0..COUNT).map(|_| transfer.run(&pair.background, LEN)));
            let user = world.run_for(secs(3)).then(|()| time_user());
            let (_, beside) = join(calls, user).await;

            let slowdown = beside.as_secs_f64() / alone.as_secs_f64();
            let ideal = f64::from(COUNT + 1) * LEN as f64 / f64::from(RATE);
            let link_share = ideal / (world.now() - began).as_secs_f64();
            let figure = format!("{transfer:?}: {slowdown:.2} times, {link_share:.2} of the link");
            println!("{figure}");
            assert!(slowdown <= SLOWDOWN_MAX && link_share >= 0.95, "{figure}");
        });
    }
}

/// The users' calls alone exceed the same limits.
#[test]
#[ignore = "slow"]
fn background_calls_keep_a_tenth_of_a_full_link() {
    const TIME: Duration = secs(20);

    for transfer in TRANSFERS {
        check(0..1, move |world| async move {
            let pair = Pair::start(&world, identity, RATE, millis(20)).await;
            let moved = Arc::new(AtomicUsize::new(0));
            let by_users = Arc::default();
            let users = transfer.repeat(&pair.user, 24, 4 * MIB, &by_users);

            let repairs = async {
                or(transfer.repeat(&pair.background, 2, 300_000, &moved), world.run_for(TIME))
                    .await;
                TIME
            };
            pair.beside(users, repairs).await;

            let share = moved.load(Relaxed) as f64 / TIME.as_secs_f64() / f64::from(RATE);
            println!("{transfer:?}: {share:.3} of the link");
            assert!((0.1..0.14).contains(&share), "{transfer:?}: {share}");
        });
    }
}

/// Sends a file to node 2 for its caller.
struct Relay;

#[service(name = "relay")]
impl Relay {
    #[method(name = "forward")]
    async fn forward(&self, cx: &Context, len: usize) {
        Transfer::Put.run(&cx.client(2), len).await;
    }
}

#[test]
#[ignore = "slow"]
fn nested_calls_and_one_way_messages_do_not_yield() {
    const LEN: usize = MIB;

    check(0..1, |world| async move {
        let pair = Pair::start(&world, identity, RATE, millis(20)).await;
        pair.nodes[0].add_service(Relay).expect("added");
        let options = CallOptions::new().without_timeout().background();
        let moved = Arc::default();
        let load = || Transfer::Upload.repeat(&pair.user, 1, 16 * MIB, &moved);

        // Half of the link takes 0.5 s, and an eighth 2.1 s.
        let relay = RelayClient(pair.nodes[1].client(1).with_options(options.clone()));
        let nested = pair.beside(load(), timed(&world, relay.forward(LEN))).await;
        assert!(nested < secs(1), "{nested:?}");

        let mut worker = pair.nodes[0].client::<Worker>(2).with_options(options).sender();
        let send = async {
            worker.send(&Note(waiting(0).padded(LEN))).await?;
            worker.flush().await
        };
        let one_way = pair.beside(load(), timed(&world, send)).await;
        assert!(one_way < secs(1), "{one_way:?}");

        let call = Transfer::Put.time(&pair.nodes[0], &pair.background, LEN);
        let yielding = pair.beside(load(), call).await;
        assert!(yielding > millis(1_700), "{yielding:?}");
    });
}

/// Runs one handler at a time.
struct Disk;

#[service(name = "disk", handlers_max = 1)]
impl Disk {
    #[method(name = "read")]
    async fn read(&self, cx: &Context) {
        cx.runtime().sleep(millis(100)).await;
    }
}

#[test]
fn a_call_does_not_queue_behind_background_calls_at_a_limited_service() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        nodes[1].add_service(Disk).expect("added");

        for caller in &nodes {
            let user = DiskClient(caller.client(2));
            let repairs = DiskClient(caller.client(2).without_timeout().background());
            let queued = join_all((0..50).map(|_| repairs.read()));
            let read = world.run_for(secs(1)).then(|()| timed(&world, user.read()));
            let (results, took) = join(queued, read).await;

            // The running handler, the turn of the repairs, and the user's own handler.
            assert!(took <= millis(310), "{took:?}");
            assert_all_ok(results);
        }
    });
}
