//! An acknowledgement wakes only the calls that it concerns, however many calls wait.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use chinwag::Raw;
use chinwag_share::SyncError;
use chinwag_sim::{World, check, millis, secs};
use futures_util::future::join_all;

use crate::cluster::Cluster;

const HOSTS: u32 = 5;
const CALLS: usize = 200;

/// The first poll, one for each other member, and a few for changes of the membership.
const POLLS_MAX: usize = 12;

/// Starts [`CALLS`] calls on host 0, `apart` from each other and each in its own task. Returns
/// their results, and the most polls that one of them has taken.
async fn count_polls<F>(
    cluster: &Cluster,
    apart: Duration,
    call: impl Fn(usize) -> F,
) -> (Vec<F::Output>, usize)
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut tasks = Vec::new();
    for number in 0..CALLS {
        let call = call(number);
        tasks.push(cluster.node(0).runtime().spawn(async move {
            let mut call = pin!(call);
            let mut polls = 0;
            let result = poll_fn(|cx| {
                polls += 1;
                call.as_mut().poll(cx)
            });
            (result.await, polls)
        }));
        cluster.world.run_for(apart).await;
    }

    let ended = join_all(tasks).await.into_iter().map(|task| task.expect("it ends"));
    let (results, polls): (Vec<_>, Vec<usize>) = ended.unzip();
    (results, polls.into_iter().max().expect("there are calls"))
}

/// Sets an entry on host 0, and flushes it.
fn flush(cluster: &Cluster, number: usize) -> impl Future<Output = Result<(), SyncError>> + use<> {
    let registry = cluster.at(0).registry;
    async move {
        registry.set(number.to_string(), "value").expect("set");
        registry.flush().await
    }
}

/// Returns a cluster whose members no longer ask each other whether they run the extensions.
async fn settled(world: &World) -> Cluster {
    let cluster = Cluster::start(world, HOSTS).await;
    world.run_for(secs(5)).await;
    cluster
}

#[test]
#[ignore = "slow"]
fn flushes_sleep_while_a_member_stalls() {
    check(0..2, |world| async move {
        let cluster = settled(&world).await;
        world.now_goes_wrong().lasting(millis(800)).pause(1 + world.choose(HOSTS - 1));

        let (results, polls) = count_polls(&cluster, millis(3), |at| flush(&cluster, at)).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert!(polls <= POLLS_MAX, "{polls} polls");
    });
}

#[test]
#[ignore = "slow"]
fn the_death_of_a_stalled_member_ends_the_flushes() {
    check(0..2, |world| async move {
        let cluster = settled(&world).await;
        world.now_goes_wrong().lasting(secs(60)).pause(1 + world.choose(HOSTS - 1));
        let began = world.now();

        let (results, polls) = count_polls(&cluster, millis(3), |at| flush(&cluster, at)).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert!(world.now() - began < chinwag_share::limits::TIMEOUT_DEFAULT, "no timer ends them");
        assert!(polls <= POLLS_MAX, "{polls} polls");
    });
}

#[test]
#[ignore = "slow"]
fn subscribers_sleep_until_their_own_topic_is_confirmed() {
    for is_stalled in [false, true] {
        check(0..2, move |world| async move {
            let cluster = settled(&world).await;
            world.now_goes_wrong().delay(millis(50), millis(0));
            if is_stalled {
                world.now_goes_wrong().lasting(millis(500)).pause(1 + world.choose(HOSTS - 1));
            }
            let began = world.now();

            let subscribe = |number: usize| {
                let topics = cluster.at(0).topics;
                async move { topics.subscribe::<Raw>(number.to_string()).await }
            };
            let (results, polls) = count_polls(&cluster, millis(1), subscribe).await;
            assert!(results.iter().all(Result::is_ok));
            assert!(world.now() - began < millis(900), "no timer ends them");
            assert!(polls <= POLLS_MAX, "{polls} polls");
        });
    }
}

#[test]
#[ignore = "slow"]
fn ready_returns_when_the_only_unconfirmed_topic_is_dropped() {
    check(0..2, |world| async move {
        let cluster = settled(&world).await;
        world.now_goes_wrong().lasting(millis(900)).pause(1);
        let began = world.now();

        let topics = cluster.at(0).topics;
        let runtime = cluster.node(0).runtime();
        let subscriber = topics.clone();
        let timer = runtime.clone();
        drop(runtime.spawn(async move {
            drop(timer.timeout(millis(100), subscriber.subscribe::<Raw>("dropped")).await);
        }));
        world.run_for(millis(50)).await;

        let ready = runtime.spawn(async move { topics.ready().await });
        ready.await.expect("it ends").expect("ready");
        assert!((millis(100)..millis(200)).contains(&(world.now() - began)));
    });
}

#[test]
#[ignore = "slow"]
fn a_member_that_misses_one_deadline_holds_up_no_other_subscriber() {
    check(0..2, |world| async move {
        let cluster = settled(&world).await;
        world.now_goes_wrong().lasting(millis(1_900)).pause(1);
        let began = world.now();

        let subscribe = |number: usize| {
            let topics = cluster.at(0).topics;
            async move { topics.subscribe::<Raw>(number.to_string()).await }
        };
        let (results, _) = count_polls(&cluster, millis(4), subscribe).await;
        assert!(results.iter().all(Result::is_ok));

        let took = world.now() - began;
        assert!(took < chinwag_share::limits::MEMBER_WAIT_MAX + millis(100), "{took:?}");
    });
}
