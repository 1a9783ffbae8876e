//! Many calls at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use chinwag::protocol::rpc;
use chinwag::{Config, Status};
use chinwag_sim::{check, millis, secs};
use futures_util::FutureExt as _;
use futures_util::future::join_all;

use super::{Pair, WorkerClient, work};

/// Offers `percent` of the capacity of `slots` for 28 s, to a handler of one second. Asserts that
/// the successes of the last ten seconds are at least 90 % of the capacity.
async fn overload(pair: &Pair, slots: u32, percent: u32) {
    let (worker, runtime) = (pair.worker(), pair.caller.runtime());
    let successes = Arc::new(AtomicU32::new(0));
    let (mut made, mut earlier) = (0, 0);
    for step in 1..=1_400 {
        while made < slots * percent * step / 5_000 {
            let (worker, successes) = (worker.clone(), successes.clone());
            drop(runtime.spawn(async move {
                let is_ok = worker.call(&work(made, 1_000)).await.is_ok();
                successes.fetch_add(is_ok.into(), Ordering::Relaxed);
            }));
            made += 1;
        }
        pair.world.run_for(millis(20)).await;
        if step == 900 {
            earlier = successes.load(Ordering::Relaxed);
        }
    }
    let successes = successes.load(Ordering::Relaxed) - earlier;
    assert!(successes >= 9 * slots, "{successes} of {} at {percent} %", 10 * slots);
}

#[test]
#[ignore = "slow"]
fn at_130_percent_of_capacity_successes_stay_near_capacity() {
    check(0..1, |world| async move { overload(&Pair::start(&world).await, 768, 130).await });
}

/// With few slots, so that it takes few calls.
#[test]
#[ignore = "slow"]
fn at_1000_percent_of_capacity_successes_stay_near_capacity() {
    check(0..1, |world| async move {
        let few = |builder: chinwag::Builder<_>| {
            builder.rpc(rpc::Config { in_flight_max: 32, ..rpc::Config::default() })
        };
        overload(&Pair::start_with(&world, Config::lan(), few).await, 24, 1_000).await;
    });
}

#[test]
fn dropped_calls_that_were_not_sent_start_no_handler() {
    check(0..2, |world| async move {
        let pair = Pair::start(&world).await;
        let worker = pair.worker();
        let works: Vec<_> = (0..2_000).map(|number| work(number, 3_000)).collect();
        let mut calls: Vec<_> = works.iter().map(|work| Box::pin(worker.call(work))).collect();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        world.run_for(secs(1)).await;
        let begun = pair.journal.begun().len();
        assert!(begun < 1_024, "{begun} have found a slot");
        drop(calls);
        world.run_for(secs(1)).await;
        assert_eq!(pair.journal.begun().len(), begun);
    });
}

/// Starts `count` waits, lets them idle for longer than any timer, and ends them with a call.
async fn wake<F>(pair: &Pair, count: usize, wait: fn(WorkerClient) -> F)
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let runtime = pair.caller.runtime();
    let waits: Vec<_> = (0..count).map(|_| runtime.spawn(wait(pair.patient()))).collect();
    pair.world.run_for(secs(100)).await;
    assert_eq!(pair.worker().open().await.map(drop), Ok(()));
    let failure = join_all(waits).await.into_iter().find_map(|it| it.expect("it has run").err());
    assert_eq!((failure, pair.journal.begun().len()), (None, count));
}

#[test]
#[ignore = "slow"]
fn ten_thousand_long_polls_do_not_block_the_call_that_wakes_them() {
    check(0..1, |world| async move {
        let poll = |worker: WorkerClient| async move { worker.poll().await.map(drop) };
        wake(&Pair::start(&world).await, 10_000, poll).await;
    });
}

#[test]
#[ignore = "slow"]
fn ten_thousand_idle_subscriptions_to_one_peer_work() {
    check(0..1, |world| async move {
        let subscribe = |worker: WorkerClient| async move {
            let mut news = worker.subscribe().await?;
            assert_eq!(*news.next().await.expect("a chunk or a failure")?, 1);
            news.reply().await.map(drop)
        };
        wake(&Pair::start(&world).await, 10_000, subscribe).await;
    });
}

#[test]
fn a_stream_sends_its_largest_chunk_after_small_ones() {
    check(0..1, |world| async move {
        let pair = Pair::start(&world).await;
        for lens in [[1, 65_536, 65_536], [10_000, 10_000, 50_000], [30_000, 40_000, 65_536]] {
            let mut call = pair.worker().trickle(&lens).await.expect("it opens");
            for len in lens {
                let chunk = call.next().await.expect("a chunk or a failure");
                assert_eq!(chunk.map(|bytes| bytes.len()), Ok(len as usize), "of {lens:?}");
            }
        }
    });
}
