//! A leave finishes the node's own transfers, and does not wait for its loops and subscriptions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use chinwag::monitoring::Health;
use chinwag::{Code, Context, Incoming, Node, Outgoing, Raw, Status, message, service};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::life::desk::PeerClient;
use futures_util::future::{join, join_all};

use super::cluster::{bare, time_of_leave};

struct Source;

#[message(name = "chore")]
struct Chore;

#[service(name = "source")]
impl Source {
    #[method(name = "download")]
    async fn download(
        &self,
        cx: &Context,
        count: u64,
        len: u32,
        pause_ms: u64,
        mut chunks: Outgoing<Raw>,
    ) -> Result<(), Status> {
        for _ in 0..count {
            chunks.send(&vec![7; len as usize].into()).await?;
            cx.runtime().sleep(millis(pause_ms)).await;
        }
        Ok(())
    }

    #[method(name = "echo")]
    async fn echo(
        &self,
        mut asked: Incoming<Raw>,
        mut echoed: Outgoing<Raw>,
    ) -> Result<(), Status> {
        while let Some(chunk) = asked.next().await {
            echoed.send(&chunk?.into()).await?;
        }
        Ok(())
    }

    #[method(name = "wait")]
    async fn wait(&self, cx: &Context, ms: u64) {
        cx.runtime().sleep(millis(ms)).await;
    }

    async fn chore(&self, cx: &Context, _: chinwag::View<Chore>) {
        cx.runtime().sleep(millis(10)).await;
    }
}

/// Returns a node that is going to leave, and its client for the source on the other node.
async fn leaver(world: &World) -> (Node, SourceClient) {
    let mut nodes = bare(world, 2).await;
    nodes.iter().for_each(|node| node.add_service(Source).expect("added"));
    let source = SourceClient(nodes[1].client(1).without_timeout());
    (nodes.remove(1), source)
}

#[test]
fn the_subscriptions_and_loops_of_a_node_do_not_hold_its_leave() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 2).await;
        let peer = PeerClient(nodes[1].client(1).without_timeout());
        let mut news = peer.subscribe().await.expect("it opens");
        world.run_for(secs(2)).await;
        for _ in 0..5 {
            let peer = PeerClient(nodes[1].client(1));
            nodes[1].spawn(async move { while peer.call_back(30).await.is_ok() {} });
            world.run_for(millis(7)).await;
        }
        let took = time_of_leave(&world, &nodes[1]).await;
        assert!(took < millis(200), "{took:?}");
        let end = news.next().await.expect("it says why it ends").map(drop);
        assert_eq!(end.map_err(|status| status.code), Err(Code::Cancelled));
        assert!(!peer.ping().await.expect_err("it has left").may_have_run());
    });
}

#[test]
fn a_subscription_that_nobody_reads_is_cancelled_although_chunks_arrive() {
    check(0..1, |world| async move {
        let (node, source) = leaver(&world).await;
        let _ticks = source.download(1_000, 8, 100).await.expect("it opens");
        assert_eq!(time_of_leave(&world, &node).await.as_secs(), 2);
    });
}

#[test]
fn a_subscription_to_a_silent_peer_ends_with_its_connection() {
    check(0..1, |world| async move {
        let (node, source) = leaver(&world).await;
        let _ticks = source.download(1_000, 8, 100).await.expect("it opens");
        world.run_for(secs(1)).await;
        world.now_goes_wrong().pause(0);
        world.run_for(millis(1)).await;
        let took = time_of_leave(&world, &node).await;
        assert!(took < secs(16), "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_download_without_a_deadline_arrives_whole() {
    let slow_source = (8, 1_500, Duration::ZERO, None);
    let slow_reader = (60_000, 0, secs(3), None);
    let slow_link = (60_000, 0, Duration::ZERO, Some(20_000));
    for (len, pause_ms, reader_pause, bandwidth) in [slow_source, slow_reader, slow_link] {
        check(0..2, |world| async move {
            let (node, source) = leaver(&world).await;
            world.now_goes_wrong().links(Quality { bandwidth, ..Quality::default() });
            let mut chunks = source.download(8, len, pause_ms).await.expect("it opens");
            let read = async {
                for _ in 0..8 {
                    chunks.next().await.expect("there are more").expect("it is not cancelled");
                    world.run_for(reader_pause).await;
                }
            };
            let leave = async {
                assert!(time_of_leave(&world, &node).await < secs(29));
                world.shut_down(1).await;
            };
            join(read, leave).await;
        });
    }
}

#[test]
fn a_silent_stream_in_both_directions_is_waited_for() {
    check(0..1, |world| async move {
        let (node, source) = leaver(&world).await;
        let mut echo = source.echo().await.expect("it opens");
        let talk = async {
            world.run_for(secs(4)).await;
            echo.send(&vec![7].into()).await.expect("it is still open");
            echo.next().await.expect("there is an echo").expect("it is whole");
            echo.reply().await.expect("it ends well");
        };
        assert_eq!(join(time_of_leave(&world, &node), talk).await.0.as_secs(), 4);
    });
}

#[test]
fn a_task_that_retries_its_calls_waits_for_the_end_of_the_leave() {
    check(0..1, |world| async move {
        let ((node, source), failures) = (leaver(&world).await, Arc::<AtomicUsize>::default());
        let (looping, count) = (source.clone(), failures.clone());
        node.spawn(async move {
            loop {
                if let Err(status) = looping.wait(1).await {
                    assert!(status.never_sent(), "{status}");
                    count.fetch_add(1, SeqCst);
                }
            }
        });
        let leave = async {
            world.run_for(millis(10)).await;
            assert!(time_of_leave(&world, &node).await < millis(3_100));
            world.shut_down(1).await;
        };
        let last_call = async {
            source.wait(3_000).await.expect("an open call is finished");
            assert_eq!(failures.load(SeqCst), 0);
        };
        join(last_call, leave).await;
    });
}

#[test]
fn a_call_that_waits_for_the_end_of_the_leave_ends_with_the_node() {
    check(0..1, |world| async move {
        let (node, source) = leaver(&world).await;
        let (open, own) = (source.clone(), node.clone());
        node.spawn(async move { _ = open.wait(20_000).await });
        world.run_for(millis(10)).await;
        node.spawn(async move { _ = own.leave().await });
        world.run_for(secs(1)).await;
        let start = world.now();
        let end = async {
            world.run_for(secs(1)).await;
            world.shut_down(1).await;
        };
        let (result, ()) = join(source.wait(1), end).await;
        assert!(result.expect_err("the node is drained").never_sent());
        assert_eq!((world.now() - start).as_secs(), 1);
    });
}

#[test]
fn an_endless_series_of_messages_to_the_node_itself_does_not_hold_its_leave() {
    check(0..1, |world| async move {
        let (node, _) = leaver(&world).await;
        let (own, runtime) = (node.client::<Source>(2), node.runtime());
        node.spawn(async move {
            while own.send(&Chore).await.is_ok() {
                runtime.sleep(millis(4)).await;
            }
        });
        world.run_for(millis(100)).await;
        let took = time_of_leave(&world, &node).await;
        assert!(took < millis(500), "{took:?}");
    });
}

/// §5.9.5.
#[test]
fn the_open_calls_of_a_node_to_itself_finish_before_its_run_ends() {
    for count in [1, 2] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, count).await;
            let node = &nodes[0];
            node.add_service(Source).expect("added");
            let own = SourceClient(node.client(node.id()));
            let calls = join_all([2_000, 3_000].map(|ms| own.wait(ms)));
            let download = async { own.download(8, 8, 500).await?.reply().await };

            let began = world.now();
            let run = node.run(async { Ok(()) }, world.run_for(secs(1)));
            let (ended, (answers, downloaded)) = join(run, join(calls, download)).await;
            ended.expect("it was stopped");
            assert!(answers.iter().all(Result::is_ok), "{answers:?}");
            downloaded.expect("the stream has a deadline too");
            assert_eq!((world.now() - began).as_secs(), 4);
        });
    }
}

/// §5.9.5.
#[test]
fn a_guard_is_drained_only_after_the_open_calls_to_the_node_itself() {
    check(0..1, |world| async move {
        let (node, _) = leaver(&world).await;
        let own = SourceClient(node.client(node.id()));
        let guard = node.work_guard("buffer").expect("in time");

        let began = world.now();
        let flush = async {
            guard.drained().await;
            drop(guard);
            (world.now() - began).as_secs()
        };
        let ((answer, drained_after), _) =
            join(join(own.wait(3_000), flush), time_of_leave(&world, &node)).await;
        assert_eq!((answer.is_ok(), drained_after), (true, 3));
    });
}

/// Runs `node` for a second, with a worker whose last save takes 3 s. Returns the whole seconds
/// after the start of the leave at which the save began, and at which the run ended.
async fn run_with_last_save(world: &World, node: &Node) -> (u64, u64) {
    let guard = node.work_guard("buffer").expect("in time");
    let stop_at = world.now() + secs(1);
    let save = async {
        guard.drained().await;
        let began_at = world.now();
        world.run_for(secs(3)).await;
        assert!(node.health() != Health::Ended, "the save is cut off");
        drop(guard);
        began_at
    };

    let (ended, began_at) = join(node.run(async { Ok(()) }, world.run_for(secs(1))), save).await;
    ended.expect("it was stopped");
    ((began_at - stop_at).as_secs(), (world.now() - stop_at).as_secs())
}

/// §5.9.5.
#[test]
fn a_long_call_to_the_node_itself_delays_the_drain_for_a_third_of_its_time() {
    // The seconds of the call within the leave, of the wait for the drain, and of the leave.
    for (call, drain, leave) in [(4, 4, 7), (20, 10, 20), (600, 10, 30)] {
        for timeout in [Some(secs(3_600)), None] {
            check(0..1, move |world| async move {
                let (node, _) = leaver(&world).await;
                let own = SourceClient(match timeout {
                    Some(timeout) => node.client(node.id()).timeout(timeout),
                    None => node.client(node.id()).without_timeout(),
                });

                let answer = own.wait(1_000 * (1 + call));
                let (answer, times) = join(answer, run_with_last_save(&world, &node)).await;
                assert_eq!((answer.is_ok(), times), (call < 30, (drain, leave)));
            });
        }
    }
}

/// §5.9.5.
#[test]
fn a_long_poll_of_the_node_itself_does_not_let_its_messages_delay_the_drain_further() {
    check(0..1, |world| async move {
        let (node, _) = leaver(&world).await;
        let own = SourceClient(node.client(node.id()).without_timeout());
        let chores = node.client::<Source>(node.id());
        let runtime = node.runtime();
        node.spawn(async move { _ = own.wait(600_000).await });
        node.spawn(async move {
            while chores.send(&Chore).await.is_ok() {
                runtime.sleep(millis(8)).await;
            }
        });

        let guard = node.work_guard("buffer").expect("in time");
        world.run_for(secs(1)).await;
        let began = world.now();
        let drained = async {
            guard.drained().await;
            drop(guard);
            (world.now() - began).as_secs()
        };
        assert_eq!(join(drained, time_of_leave(&world, &node)).await.0, 10);
    });
}

/// §5.9.5.
#[test]
fn a_stream_to_the_node_itself_with_a_deadline_delays_the_drain_to_its_end() {
    check(0..1, |world| async move {
        let (node, _) = leaver(&world).await;
        let own = SourceClient(node.client(node.id()).timeout(secs(60)));
        let download = async { own.download(16, 8, 1_000).await?.reply().await };

        let (downloaded, times) = join(download, run_with_last_save(&world, &node)).await;
        assert_eq!((downloaded.is_ok(), times), (true, (15, 18)));
    });
}

/// §5.9.5.
#[test]
fn endless_streams_and_loops_of_calls_to_the_node_itself_do_not_hold_its_leave() {
    check(0..1, |world| async move {
        let (node, _) = leaver(&world).await;
        let unlimited = SourceClient(node.client(node.id()).without_timeout());
        let _ticks = unlimited.download(1_000, 8, 100).await.expect("it opens");
        for _ in 0..5 {
            let own = SourceClient(node.client(node.id()));
            node.spawn(async move { while own.wait(100).await.is_ok() {} });
            world.run_for(millis(20)).await;
        }

        let took = time_of_leave(&world, &node).await;
        assert!(took < millis(200), "{took:?}");
    });
}
