//! What a call is promised when its caller gives it up, and when its peer is another run, in
//! virtual time: bounds are exact.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

use chinwag::protocol::rpc;
use chinwag::{
    Builder, Code, Config, Consistency, Context, Node, NodeSelector, OnRuntime, Picks, SelectError,
    Status, Topology, View, message, service,
};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};

use crate::echo::{Add, Echo};

/// Its handler never answers; it writes down when it began and when it was dropped.
#[derive(Clone)]
struct Waits {
    world: World,
    log: Arc<Mutex<HandlerLog>>,
}

#[derive(Default)]
struct HandlerLog {
    began: Vec<Duration>,
    dropped: Vec<Duration>,
    /// Of the test that waits for handlers to begin.
    waker: Option<Waker>,
}

#[message(name = "wait")]
struct Wait;

#[service(name = "waits")]
impl Waits {
    async fn through(&self, cx: &Context, through: View<Through>) -> Result<(), Status> {
        let (next, to) = (cx.node().map_or(0, |node| node.id().get()) + 1, through.to.to_native());
        let client = cx.client::<Self>(next).without_timeout();
        let last = through.into_owned()?.last;
        if next < to {
            return client.call(&Through { to, last }).await.map(drop);
        }
        match last {
            Last::Client => client.call(&Wait).await.map(drop),
            Last::Balanced => {
                let balanced = cx.balanced::<Self>().selector(Only(next)).timeout(secs(3_600));
                balanced.call(&Wait).await.map(drop)
            }
            Last::FanOut => {
                let all = cx.fan_out::<Self>([next]).timeout(secs(3_600));
                all.first(1, &Wait).await.map(drop).map_err(|error| error.failures[0].1.clone())
            }
        }
    }

    async fn wait(&self, _: View<Wait>) {
        struct Dropped<'a>(&'a Waits);
        impl Drop for Dropped<'_> {
            fn drop(&mut self) {
                let now = self.0.world.now();
                self.0.log.lock().expect("whole").dropped.push(now);
            }
        }
        let _dropped = Dropped(self);
        let now = self.world.now();
        {
            let mut log = self.log.lock().expect("whole");
            log.began.push(now);
            log.waker.take().into_iter().for_each(Waker::wake);
        }
        std::future::pending::<()>().await;
    }
}

/// Waits at the member with this id, behind all that are between, for as long as its caller does.
#[message(name = "through")]
#[derive(Clone, Copy)]
struct Through {
    to: u64,
    last: Last,
}

/// How the last one is called.
#[message]
#[derive(Clone, Copy)]
enum Last {
    Client,
    Balanced,
    FanOut,
}

/// Chooses nobody but this member.
struct Only(u64);

impl NodeSelector for Only {
    fn select(&self, _: &Topology, _: Consistency, picks: &mut Picks) -> Result<(), SelectError> {
        picks.clear();
        picks.push(self.0.into());
        Ok(())
    }
}

async fn cluster(world: &World, count: usize) -> (Vec<Node>, Arc<Mutex<HandlerLog>>) {
    let log = Arc::new(Mutex::new(HandlerLog::default()));
    let waits = Waits { world: world.clone(), log: log.clone() };
    (world.cluster(count, move |node: &Node| node.add_service(waits.clone())).await, log)
}

type Call<'a> = Pin<Box<dyn Future<Output = Option<Status>> + 'a>>;

/// The calls are made, and go on until there have been so many handlers.
async fn begin(calls: &mut [Call<'_>], log: &Mutex<HandlerLog>, count: usize) {
    poll_fn(|cx| {
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(cx).is_pending()), "nobody answers");
        let mut log = log.lock().expect("whole");
        if log.began.len() == count {
            return Poll::Ready(());
        }
        log.waker = Some(cx.waker().clone());
        Poll::Pending
    })
    .await;
}

/// The way there takes 40 ms and more, so a round trip takes over 80 ms.
#[test]
fn dropping_a_call_is_felt_by_its_handler_within_a_round_trip() {
    check(0..20, |world| async move {
        let (nodes, log) = cluster(&world, 2).await;
        world.now_goes_wrong().delay(millis(40), Duration::ZERO);
        world.run_for(secs(1)).await;
        let client = nodes[0].client::<Waits>(2).without_timeout();
        for round in 1..=5 {
            let mut calls: [Call<'_>; 1] = [Box::pin(async { client.call(&Wait).await.err() })];
            begin(&mut calls, &log, round).await;
            let given_up = world.now();
            drop(calls);
            world.run_for(secs(1)).await;
            let log = log.lock().expect("whole");
            assert_eq!(log.dropped.len(), round, "once");
            let felt = log.dropped[round - 1] - given_up;
            assert!(felt >= millis(40) && felt <= millis(80), "felt after {felt:?}");
        }
    });
}

/// The caller is cut off from the host of its peer, so that its connection says nothing. A third
/// node reports the next run, and the caller takes that in once it can ask it (`docs/protocol.md`
/// §4.9): the calls end then, or by a reset, and long before their connection is found silent.
#[test]
#[ignore = "slow"]
fn calls_to_a_peer_end_at_the_moment_its_next_run_is_known() {
    check(0..20, |world| async move {
        let (nodes, log) = cluster(&world, 3).await;
        let first = nodes[2].epoch();
        let client = nodes[0].client::<Waits>(3).without_timeout();
        let mut calls: Vec<Call<'_>> = Vec::new();
        for _ in 0..10 {
            calls.push(Box::pin(async { client.call(&Wait).await.err() }));
        }
        begin(&mut calls, &log, 10).await;

        let begun = world.now();
        world.at(begun + millis(100)).lasting(secs(4)).partition([0], [2]);
        let crash = Fault::Crash { node: 2, moves: true, keeps_clock: false };
        world.at(begun + millis(200)).lasting(millis(300)).fault(crash);
        let is_known = || nodes[0].members().get(3.into()).is_some_and(|peer| peer.epoch > first);
        let mut known = None;
        for call in &mut calls {
            let status = poll_fn(|cx| {
                if known.is_none() && is_known() {
                    known = Some(world.now());
                }
                call.as_mut().poll(cx)
            });
            let status = status.await.expect("nobody answers");
            let ended = world.now();
            assert!(status.may_have_run(), "{status}");
            if status.code == Code::PeerGone {
                let known = known.expect("its next run is known by then");
                assert!(ended - known <= millis(1), "known at {known:?}, ended at {ended:?}");
            } else {
                // The host where it ran has reset the connection before membership could ask.
                assert!(status.code == Code::ConnectionLost && known.is_none(), "{status}");
            }
        }
        let ended = world.now() - begun;
        assert!(ended > secs(4) && ended < secs(6), "the partition ends after 4 s: {ended:?}");
        world.calm().converges_within(secs(60)).await;
    });
}

/// A host that has lost its power: nobody says a word for it. In the moment in which membership
/// calls it dead, all calls to it end.
#[test]
#[ignore = "slow"]
fn calls_to_a_peer_end_at_the_moment_it_is_declared_dead_each_once() {
    const CALLS: usize = 300;
    check(0..10, |world| async move {
        let (nodes, log) = cluster(&world, 3).await;
        let client = nodes[0].client::<Waits>(3).without_timeout();
        let ended = std::cell::Cell::new(0);
        let mut calls: Vec<Call<'_>> = Vec::new();
        for _ in 0..CALLS {
            calls.push(Box::pin(async {
                let status = client.call(&Wait).await.err();
                ended.set(ended.get() + 1);
                status
            }));
        }
        begin(&mut calls, &log, CALLS).await;
        world.now_goes_wrong().lasting(secs(30)).pause(2);
        let is_known = || nodes[0].members().get(3.into()).is_none();
        let mut known = None;
        for call in &mut calls {
            let status = poll_fn(|cx| {
                if known.is_none() && is_known() {
                    known = Some(world.now());
                }
                call.as_mut().poll(cx)
            });
            let status = status.await.expect("nobody answers");
            assert!(status.code == Code::PeerGone && status.may_have_run(), "{status}");
        }
        let known = known.expect("its death is known by then");
        assert!(world.now() - known <= millis(1), "known at {known:?}, ended at {:?}", world.now());
        assert_eq!(
            (ended.get(), log.lock().expect("whole").began.len()),
            (CALLS, CALLS),
            "each once"
        );
        world.calm().converges_within(secs(60)).await;
    });
}

/// Four members one behind the other, 40 ms and more apart. Nobody but the first caller has a
/// timeout: its time is everybody's. The last two are cut off meanwhile, so that no cancel reaches
/// them: only the deadline that came with the call can end the last handler.
#[test]
#[ignore = "slow"]
fn a_deadline_goes_through_nested_calls_and_ends_the_last_handler() {
    for last in [Last::Client, Last::Balanced, Last::FanOut] {
        check(0..10, move |world| a_deadline_goes_through(world, last));
    }
}

async fn a_deadline_goes_through(world: World, last: Last) {
    let (nodes, log) = cluster(&world, 4).await;
    world.now_goes_wrong().delay(millis(40), Duration::ZERO);
    world.run_for(secs(1)).await;
    let client = nodes[0].client::<Waits>(2).timeout(secs(2));
    let begun = world.now();
    let mut calls: [Call<'_>; 1] =
        [Box::pin(async { client.call(&Through { to: 4, last }).await.err() })];
    begin(&mut calls, &log, 1).await;
    let arrived = world.now() - begun;
    assert!(arrived >= 3 * millis(40) && arrived < secs(1), "{arrived:?}");
    world.at(begun + secs(1)).lasting(secs(3)).partition([0, 1], [2, 3]);
    let [call] = calls;
    let status = call.await.expect("nobody answers");
    assert_eq!(status.code, Code::DeadlineExceeded, "{status}");
    let took = world.now() - begun;
    assert!((secs(2)..secs(2) + millis(2)).contains(&took), "ended after {took:?}");
    world.run_for(millis(900)).await;
    let log = log.lock().expect("whole");
    assert_eq!((log.began.len(), log.dropped.len()), (1, 1), "one handler, dropped once");
    // What is left is measured from where a request arrives: the way there comes on top, and
    // nothing else.
    let late = log.dropped[0] - begun - secs(2);
    assert!(late <= arrived, "it went on for {late:?}, the way there took {arrived:?}");
}

/// Every connection is reset at its first bytes, while datagrams pass, so that the peer is alive
/// and calls to it try again and again.
#[test]
#[ignore = "slow"]
fn a_peer_that_cannot_be_reached_is_dialed_less_and_less_often() {
    check(0..10, |world| async move {
        let (nodes, log) = cluster(&world, 2).await;
        world
            .now_goes_wrong()
            .lasting(secs(30))
            .links(Quality { reset: 1_000_000, ..Quality::default() });
        let (before, begun) = (nodes[0].stats(), world.now());
        let client = nodes[0].client::<Waits>(2).timeout(millis(50));
        while world.now() < begun + secs(30) {
            let status = client.call(&Wait).await.map(drop).expect_err("nobody answers");
            assert_ne!(status.code, Code::PeerGone, "{status}");
            world.run_for(millis(1)).await;
        }
        // Waits of at least 25, 50, .. 800 ms, and then of at least a second.
        let failed = nodes[0].stats().dials_failed - before.dials_failed;
        assert!(failed <= 6 + 30, "{failed} dials");
        assert!(failed >= 10, "{failed} dials");
        log.lock().expect("whole").began.clear();
        // And of two seconds at the most.
        let healed = world.now();
        client.timeout(secs(4)).call(&Wait).await.map(drop).expect_err("nobody answers");
        let reached = log.lock().expect("whole").began.first().map(|&began| began - healed);
        assert!(reached.is_some_and(|after| after < secs(3)), "reached after {reached:?}");
    });
}

/// Calls that begin before the connection is made do not know how few of them the peer takes at
/// once. Those that were too many are sent again, however often, because none of them was sent
/// (`docs/protocol.md` §5.4).
#[test]
#[ignore = "slow"]
fn a_burst_on_a_new_connection_is_answered_whole() {
    const BURST: usize = 20;
    check(0..1, |world: World| async move {
        let narrow = |builder: Builder<OnRuntime>, node| match node {
            1 => builder.rpc(rpc::Config { in_flight_max: 4, ..rpc::Config::default() }),
            _ => builder,
        };
        let mut config = Config::lan();
        config.sync_interval = secs(3_000);
        // Nodes that observe each other stay connected (§4.15.1).
        config.refusals = false;
        let add = |node: &Node| node.add_service(Echo);
        let nodes = world.cluster_with(2, config, narrow, add).await;
        // Until the connection of the join has closed, because it is idle.
        world.run_for(secs(400)).await;
        assert_eq!(nodes[0].stats().connections, 0, "the burst opens a new connection");
        let answers = Arc::new(Mutex::new(Vec::new()));
        for _ in 0..BURST {
            let (client, answers) = (nodes[0].client::<Echo>(2), answers.clone());
            nodes[0].spawn(async move {
                let answer = client.call(&Add(6)).await.map(|seven| seven.to_native());
                answers.lock().expect("nobody panics with it").push(answer);
            });
        }
        world.run_for(secs(10)).await;
        let answers = answers.lock().expect("nobody panics with it").clone();
        assert_eq!(answers, vec![Ok(7); BURST]);
    });
}

/// Its leave takes longer than keepalive waits: whoever waits for its end must not keep waking
/// itself, or the world would stand still.
#[test]
fn a_leave_waits_quietly_for_a_peer_that_is_frozen() {
    check(0..4, |world| async move {
        let boot = |_: &Node| Ok::<(), std::convert::Infallible>(());
        let nodes = world.cluster_with(3, Config::wan(), |builder, _| builder, boot).await;
        for peer in [2, 3] {
            let missing = nodes[0].client::<Waits>(peer).timeout(secs(5)).call(&Wait).await;
            assert!(missing.is_err(), "nobody serves it; they are connected");
        }
        world.now_goes_wrong().lasting(secs(40)).pause(1);
        let begun = world.now();
        let _left = nodes[0].leave().await;
        assert!(world.now() - begun <= secs(35), "{:?}", world.now() - begun);
    });
}

/// Is overloaded until a moment, and counts who is turned away.
struct Busy {
    until: Duration,
    refused: Arc<Mutex<Vec<Duration>>>,
    world: World,
}

#[message(name = "enter", idempotent)]
struct Enter;

#[service(name = "busy")]
impl Busy {
    async fn enter(&self, _: View<Enter>) -> Result<(), Status> {
        if self.world.now() >= self.until {
            return Ok(());
        }
        self.refused.lock().expect("nobody panics with it").push(self.world.now());
        Err(Status::new(Code::Overloaded, "too much to do"))
    }
}

/// Members that are all overloaded for a moment are asked again after a while, and not all at once.
#[test]
#[ignore = "slow"]
fn a_balanced_call_outlasts_a_moment_of_overload() {
    check(0..10, |world| async move {
        let refused = Arc::<Mutex<Vec<Duration>>>::default();
        let (of, log) = (world.clone(), refused.clone());
        let boot = move |node: &Node| {
            let (until, refused) = (secs(20) + millis(30), log.clone());
            node.add_service(Busy { until, refused, world: of.clone() })
        };
        let nodes = world.cluster(3, boot).await;
        world.run_for(secs(20) - world.now()).await;
        let client = nodes[0].balanced::<Busy>().attempts(20);
        client.call(&Enter).await.expect("there is room again");
        let refused = refused.lock().expect("nobody panics with it").clone();
        assert!((2..20).contains(&refused.len()), "{refused:?}");
    });
}

/// Takes a moment for each message, and counts them.
#[derive(Clone, Default)]
struct Counts(Arc<AtomicUsize>);

#[message(name = "tick")]
struct Tick;

#[service(name = "counts")]
impl Counts {
    async fn tick(&self, cx: &Context, _: View<Tick>) {
        if let Some(moment) = cx.node().map(|node| node.sleep(millis(1))) {
            moment.await;
        }
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Handlers of one-way messages that have ended take no room from those that come later.
#[test]
fn one_way_messages_are_handled_however_many_there_were() {
    check(0..1, |world| async move {
        let counts = Counts::default();
        let service = counts.clone();
        let boot = move |node: &Node| node.add_service(service.clone());
        // At most 1,024 handlers wait at once.
        let least = |builder: Builder<OnRuntime>, _| builder.held_max(0);
        let nodes = world.cluster_with(2, Config::lan(), least, boot).await;
        let client = nodes[0].client::<Counts>(2);
        for _ in 0..6 {
            (0..300).for_each(|_| client.one_way(&Tick).expect("it is queued"));
            world.run_for(secs(1)).await;
        }
        assert_eq!(counts.0.load(Ordering::Relaxed), 6 * 300);
    });
}
