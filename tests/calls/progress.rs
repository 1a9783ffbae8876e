//! No call hangs without a fault (`docs/protocol.md` §5.12): not because of the requests that
//! handlers hold, not because of futures that are not polled, and not because streams wait for each
//! other. The last tests break the two rules for handlers in `docs/rpc.md`, and do hang.
//!
//! Related tests are `core/src/rpc/tests/freed.rs`, and `reentrant.rs` and `pace.rs` in
//! `adapters/tokio/tests/rpc`.

use std::sync::Arc;

use chinwag::{Context, service};
use chinwag_tests::cases::{case, check_cases};
use futures_util::future::select_all;

use super::*;

/// Starts two nodes whose connection has been used. Also returns a client for node 2 that has no
/// timeout.
async fn connected(world: &World) -> (Vec<Node>, Client<Worker>, Worker) {
    let (nodes, worker) = cluster(world, 2).await;
    for (node, peer) in nodes.iter().zip([2, 1]) {
        call(node.client(peer), waiting(1)).await.expect("answered");
    }
    world.run_for(secs(2)).await;
    let client = nodes[0].client(2).without_timeout();
    (nodes, client, worker)
}

/// Returns the output of `work`, or `None` if it takes longer than `time`.
async fn within<T>(world: &World, time: Duration, work: impl Future<Output = T>) -> Option<T> {
    futures_lite::future::or(work.map(Some), world.run_for(time).map(|()| None)).await
}

/// §5.12.3. Each handler on the way holds as many bytes as it sends on (§5.12.10).
#[test]
#[ignore = "slow"]
fn calls_nest_and_call_back_whatever_their_size() {
    for len in [8_000, 600_000, MIB, 8 * MIB] {
        check(0..2, move |world| async move {
            let (_nodes, client, _) = connected(&world).await;
            let answer = call(client, Plan { path: vec![1, 2], ..answering(3) }.padded(len));
            assert_eq!(within(&world, secs(20), answer).await, Some(Ok(())), "{len} bytes");
        });
    }
}

/// §5.12.10. No handler of the chain runs on the stack of the one before it.
#[test]
#[ignore = "slow"]
fn a_node_calls_itself_to_any_depth() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        let plan = Plan { path: vec![1; 2_000], ..answering(3) };
        assert_eq!(call(nodes[0].client(1).without_timeout(), plan).await, Ok(()));
    });
}

/// Sends `chunks` chunks of 50,000 bytes to an echo and reads them back, while it sends or after.
async fn echo(node: Node, peer: u64, chunks: usize, reads_later: bool) -> Result<(), Status> {
    let client = WorkerClient(node.client(peer).without_timeout());
    let (mut outgoing, mut reader) = client.echo().await?.split();
    let send = async move {
        for _ in 0..chunks {
            outgoing.send(&zeros(50_000)).await?;
        }
        outgoing.finish();
        Ok::<(), Status>(())
    };
    if reads_later {
        send.await?;
    } else {
        node.spawn(async move { send.await.expect("all is sent") });
    }
    let mut len = 0;
    while let Some(chunk) = reader.next().await {
        len += chunk?.len();
    }
    assert_eq!(len, chunks * 50_000);
    reader.reply().await.map(drop)
}

/// §5.12.5.
#[test]
#[ignore = "slow"]
fn streams_from_both_ends_do_not_wait_for_each_other() {
    check(0..2, |world| async move {
        let (nodes, ..) = connected(&world).await;
        let ends = [(&nodes[0], 2), (&nodes[1], 1)].map(|(node, peer)| {
            spawn_all(node, (0..17).map(move |_| echo(node.clone(), peer, 20, false)))
        });
        assert_all_ok(within(&world, secs(60), join_all(ends)).await.expect("in time").concat());
    });
}

/// §5.12.3.
#[test]
fn a_handler_that_takes_its_time_holds_up_no_other_call() {
    check(0..2, |world| async move {
        let (nodes, client, worker) = connected(&world).await;
        nodes[0].spawn(call(client.clone(), waiting(6_000).padded(MIB)).map(Result::unwrap));
        world.run_for(millis(500)).await;
        assert_eq!(worker.seen().waiting, 1);
        let calls = (0..50).map(|_| call(client.clone(), waiting(1).padded(20_000)));
        assert_all_ok(within(&world, secs(1), spawn_all(&nodes[0], calls)).await.expect("in time"));
    });
}

/// §5.12.3. As many handlers may wait as there are slots, also if their requests count against the
/// budget.
#[test]
#[ignore = "slow"]
fn five_hundred_handlers_of_nine_thousand_bytes_wait_at_once() {
    check(0..1, |world| async move {
        let (_nodes, client, worker) = connected(&world).await;
        let calls = at_once(&client, 500, waiting(ENDLESS).padded(9_000));
        assert!(within(&world, secs(3), calls).await.is_none());
        assert_eq!(worker.seen().waiting_max, 500);
    });
}

/// §5.12.9. Small requests count against no budget, so the number of handlers is bounded instead.
#[test]
fn as_many_handlers_wait_for_all_peers_as_the_node_may_hold() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 3, |it| it.held_max(0)).await;
        let refused = std::cell::Cell::new(0);
        let calls = [0, 2].repeat(600).into_iter().map(async |from| {
            let answer = call(nodes[from].client(2).without_timeout(), waiting(ENDLESS)).await;
            let status = answer.expect_err("no handler answers");
            assert!(status.code == Code::Overloaded && !status.may_have_run(), "{status}");
            refused.set(refused.get() + 1);
        });
        within(&world, secs(5), join_all(calls)).await;
        let counts = (worker.begun(0).len(), refused.get());
        assert_eq!(counts, (768, 432), "calls of handlers may have the last quarter of 1,024");
    });
}

/// §5.12.1. One task holds more calls than the peer takes at once. For each answer it makes another
/// call, without polling those that it holds.
#[test]
#[ignore = "slow"]
fn calls_that_nobody_polls_hold_up_no_other_call() {
    check(0..1, |world| async move {
        let (nodes, client, _) = connected(&world).await;
        let own = client.clone();
        let holder = nodes[0].runtime().spawn(async move {
            let mut held: Vec<_> =
                (0..1_100).map(|_| call(own.clone(), waiting(5)).boxed()).collect();
            while !held.is_empty() {
                let (answer, _, rest) = select_all(held).await;
                held = rest;
                answer.and(call(own.clone(), waiting(1)).await).expect("both are answered");
            }
        });
        let others = spawn_all(&nodes[0], (0..20).map(|_| call(client.clone(), waiting(1))));
        assert_all_ok(within(&world, secs(2), others).await.expect("other tasks get answers"));
        within(&world, secs(20), holder).await.expect("in time").expect("it has run");
    });
}

/// §5.12.1. A call that waits for a slot is polled once, and then held.
#[test]
#[ignore = "slow"]
fn a_place_in_the_queue_belongs_to_no_future() {
    check(0..1, |world| async move {
        let (nodes, client, worker) = connected(&world).await;
        let call = |wait_ms| call(client.clone().timeout(secs(10)), waiting(wait_ms));
        let ahead = spawn_all(&nodes[0], (0..1_100).map(|_| call(1_000)));
        world.run_for(millis(500)).await;
        assert!(worker.seen().waiting < 1_100, "some wait for a slot");
        let mut held = Box::pin(call(1));
        assert!(held.as_mut().now_or_never().is_none());
        let behind = spawn_all(&nodes[0], (0..10).map(|_| call(1)));
        let (ahead, behind) = within(&world, secs(3), join(ahead, behind)).await.expect("in time");
        assert_all_ok([ahead, behind, vec![held.await]].concat());
    });
}

#[test]
#[ignore = "slow"]
fn ten_thousand_long_polls_or_idle_subscriptions_do_not_block_the_call_that_wakes_them() {
    let cases = [case("long polls", [0], true), case("subscriptions", [1], false)];
    check_cases(0..2, &cases, |world, is_poll| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let wait = async |client: WorkerClient, is_poll| {
            if is_poll {
                return client.poll().await.map(drop);
            }
            let mut ids = client.subscribe().await?;
            assert_eq!(*ids.next().await.expect("a chunk or a failure")?, 2);
            ids.reply().await.map(drop)
        };
        let client = || nodes[0].client(2);
        let waits = (0..10_000).map(|_| wait(WorkerClient(client().without_timeout()), is_poll));
        let waits = spawn_all(&nodes[0], waits);
        // Wait longer than any timer of the connection, to show that no timer ends the calls.
        world.run_for(secs(100)).await;
        WorkerClient(client()).wake().await.expect("answered");
        assert_all_ok(waits.await);
        assert_eq!(worker.begun(0).len(), 10_000);
    });
}

#[test]
fn a_stream_sends_its_largest_chunk_after_small_ones() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, encrypted).await;
        for lens in [[1, 65_536, 65_536], [10_000, 10_000, 50_000], [30_000, 40_000, 65_536]] {
            let call = WorkerClient(nodes[0].client(2)).echo().await.expect("opened");
            let (mut outgoing, mut reader) = call.split();
            for len in lens {
                outgoing.send(&zeros(len)).await.expect("sent");
                let chunk = reader.next().await.expect("a chunk or a failure");
                assert_eq!(chunk.map(|bytes| bytes.len()), Ok(len), "of {lens:?}");
                world.run_for(secs(1)).await;
            }
        }
    });
}

/// After eight quick first polls, a method's handlers start in the connection's task instead of
/// their own (see `Handler::IS_LONG`). Every poll is quick here, because it takes no simulated
/// time.
#[test]
fn short_handlers_run_in_place_and_long_requests_are_validated_beside() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let client = WorkerClient(nodes[0].client(2));
        let typed = |len| call(client.0.clone(), Plan::default().padded(len));
        let spawned = || nodes[1].stats().handlers_spawned;
        for _ in 0..20 {
            typed(100).await.expect("answered");
            client.put(&zeros(100)).await.expect("answered");
        }
        assert_eq!(spawned(), 16, "eight of each method, until they are known to be short");
        typed(32_000).await.expect("answered");
        client.put(&zeros(1_000_000)).await.expect("answered");
        assert_eq!(spawned(), 16, "a request that is soon validated, and one that is not at all");
        typed(40_000).await.expect("answered");
        assert_eq!(spawned(), 17);
    });
}

/// A service on node 1 whose `outer` calls node 2, which calls back for the same lock.
#[derive(Clone)]
struct Locking {
    lock: Arc<tokio::sync::Mutex<()>>,
    holds_across_call: bool,
}

#[service(name = "locking")]
impl Locking {
    #[method(name = "outer")]
    async fn outer(&self, cx: &Context) -> Result<(), Status> {
        let _held = self.holds_across_call.then_some(self.lock.lock().await);
        LockingClient(cx.client(2).without_timeout()).between().await.map(drop)
    }

    #[method(name = "between")]
    async fn between(&self, cx: &Context) -> Result<(), Status> {
        LockingClient(cx.client(1).without_timeout()).inner().await.map(drop)
    }

    #[method(name = "inner")]
    async fn inner(&self) {
        drop(self.lock.lock().await);
    }
}

/// Breaks a rule of `docs/rpc.md`: a handler may wait only for its own calls and streams, or for
/// work that ends.
#[test]
#[ignore = "slow"]
fn a_lock_that_is_held_across_a_call_that_needs_it_waits_for_ever() {
    let cases =
        [case("the lock is held", [0, 2], true), case("the lock is released", [1, 3], false)];
    check_cases(0..4, &cases, |world, holds_across_call| async move {
        let service = Locking { lock: Arc::default(), holds_across_call };
        let nodes = world.cluster(2, move |node: &Node| node.add_service(service.clone())).await;
        let client = LockingClient(nodes[1].client(1).without_timeout());
        let answer = within(&world, FAR, client.outer()).await.map(|it| it.map(drop));
        assert_eq!(answer, (!holds_across_call).then_some(Ok(())));
    });
}

/// Breaks a rule of `docs/rpc.md`: reading a stream must never wait for writing it. The caller
/// hangs, but delays no other caller.
#[test]
#[ignore = "slow"]
fn a_caller_that_reads_after_it_has_sent_all_waits_for_ever_and_alone() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let ends = [true, false, true, false]
            .map(|reads_later| within(&world, FAR, echo(nodes[0].clone(), 2, 200, reads_later)));
        assert_eq!(join_all(ends).await, [None, Some(Ok(())), None, Some(Ok(()))]);
    });
}

/// Breaks a rule of `docs/rpc.md`: the owner of a stream's receiving half must read it to its end
/// or drop it.
#[test]
#[ignore = "slow"]
fn chunks_that_are_kept_unread_stop_their_sender_and_a_dropped_call_ends_it() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let call = WorkerClient(nodes[0].client(2).without_timeout()).echo().await.expect("opened");
        let (mut outgoing, reader) = call.split();
        let mut sends = Box::pin(async { while outgoing.send(&zeros(50_000)).await.is_ok() {} });
        assert_eq!(within(&world, FAR, &mut sends).await, None);
        drop(reader);
        assert_eq!(within(&world, FAR, sends).await, Some(()));
    });
}
