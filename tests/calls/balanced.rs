//! Calls that choose their member: balanced calls and streams, and fan-outs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::{View, message, service};
use futures_util::StreamExt as _;

use super::*;

/// Starts `count` nodes without services.
async fn bare(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_: &Node| Ok::<(), String>(())).await
}

#[test]
#[ignore = "slow"]
fn the_first_calls_of_new_guests_go_to_all_members() {
    check(0..3, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let mut counts = BTreeMap::<u64, u32>::new();
        for _ in 0..30 {
            let guest = guest(&world, 0, &nodes[0]).await;
            let id = WorkerClient(guest.balanced()).put(&zeros(0)).await.expect("answered");
            *counts.entry(id.to_native()).or_default() += 1;
        }
        assert!(counts.len() == 3 && counts.values().all(|count| *count < 20), "{counts:?}");
    });
}

#[test]
fn members_that_have_not_added_the_service_yet_fail_no_call() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 6).await;
        nodes[5].add_service(Worker::new(&world)).expect("added");
        let patient = WorkerClient(nodes[0].balanced());
        // On the first node, it would know from the other client who lacks the service.
        let limited = WorkerClient(nodes[1].balanced().attempts(2));
        let mut refusals = 0;
        for _ in 0..20 {
            assert_eq!(patient.put(&zeros(0)).await.map(|id| id.to_native()), Ok(6));
            refusals += u32::from(limited.put(&zeros(0)).await.is_err());
        }
        assert!(refusals > 0, "a low limit counts every member");
    });
}

#[test]
#[ignore = "slow"]
fn a_balanced_client_finds_the_member_with_the_service_every_time() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 3, encrypted).await;
        nodes[1].remove_service::<Worker>();
        let client = nodes[0].balanced::<Worker>();
        for _ in 0..1_000 {
            client.call(&Job(Plan::default())).await.expect("node 3 has it");
        }
    });
}

#[test]
fn a_balanced_call_that_waits_moves_to_a_member_with_room() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster_with(&world, 3, |it| it.rpc(small_limits())).await;
        let client = nodes[0].client(2).timeout(FAR);
        let balanced = async {
            world.run_for(secs(1)).await;
            let any = nodes[0].balanced::<Worker>().attempts(1);
            for _ in 0..6 {
                any.call(&Job(Plan::default())).await.expect("node 3 has room");
            }
        };
        assert_all_ok(join(at_once(&client, 96, waiting(60_000)), balanced).await.0);
    });
}

/// A service that refuses calls until 20.03 s, and counts the refusals.
#[derive(Clone)]
struct Busy(World, Arc<AtomicUsize>);

#[message(name = "enter", idempotent)]
struct Enter;

#[service(name = "busy")]
impl Busy {
    async fn enter(&self, _: View<Enter>) -> Result<(), Status> {
        if self.0.now() >= millis(20_030) {
            return Ok(());
        }
        self.1.fetch_add(1, Relaxed);
        Err(Status::new(Code::Overloaded, "too much to do"))
    }
}

/// The client backs off between its attempts.
#[test]
#[ignore = "slow"]
fn a_balanced_call_outlasts_a_moment_of_overload() {
    check(0..10, |world| async move {
        let busy = Busy(world.clone(), Arc::default());
        let refusals = busy.1.clone();
        let nodes = world.cluster(3, move |node: &Node| node.add_service(busy.clone())).await;
        world.run_for(secs(20) - world.now()).await;
        nodes[0].balanced::<Busy>().attempts(20).call(&Enter).await.expect("there is room again");
        assert!((2..20).contains(&refusals.load(Relaxed)), "{refusals:?}");
    });
}

#[test]
fn a_guest_closes_only_connections_that_it_does_not_use() {
    check(0..3, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let guest = guest(&world, 0, &nodes[0]).await;
        let [followed, busy, idle] = [0, 1, 2].map(|at| nodes[at].id());
        let upload = guest.client::<Worker>(busy).open(&Upload(waiting(0))).await.expect("opened");
        call(guest.client(idle), Plan::default()).await.expect("answered");
        assert_eq!([followed, busy, idle].map(|id| guest.disconnect(id)), [false, false, true]);
        upload.reply().await.expect("it goes on");
        world.run_for(secs(1)).await;
        assert!(nodes[2].connections().iter().all(|connection| !connection.is_guest));
        call(guest.client(idle), Plan::default()).await.expect("it connects again");
    });
}

#[test]
fn a_subscription_moves_to_the_member_that_has_the_service() {
    check(0..3, |world| async move {
        let (nodes, worker) = (bare(&world, 3).await, Worker::new(&world));
        let guest = guest(&world, 0, &nodes[0]).await;
        let client = WorkerClient(guest.balanced());

        let mut refused = client.subscribe().await.expect("opened");
        let status = refused.next().await.expect("an end").expect_err("no member has the service");
        assert_eq!((status.code, status.may_have_run()), (Code::UnknownService, false));
        assert!(refused.next().await.is_none());
        assert_eq!(refused.reply().await.expect_err("refused").code, Code::UnknownService);

        worker.gate.close();
        nodes[1].add_service(worker).expect("added");
        for _ in 0..3 {
            let call = client.subscribe().await.expect("opened");
            let ids: Vec<_> = call.map(|id| id.expect("a chunk").to_native()).collect().await;
            assert_eq!(ids, [2, 2]);
            let reply = client.subscribe().await.expect("opened").reply().await;
            assert_eq!(reply.expect("answered").body.to_native(), 2);
        }
    });
}

#[test]
fn an_upload_skips_a_member_that_has_crashed() {
    check(0..3, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        world.now_goes_wrong().crash(2);
        let guest = guest(&world, 0, &nodes[0]).await;
        for _ in 0..6 {
            let client = guest.balanced::<Worker>();
            let mut upload = client.open(&Upload(waiting(0))).await.expect("opened");
            upload.send(&zeros(2)).await.expect("sent");
            upload.send(&zeros(3)).await.expect("sent");
            assert_eq!(upload.reply().await.expect("answered").body.to_native(), 5);
        }
    });
}

#[test]
fn a_member_that_is_named_twice_counts_once_in_a_quorum() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, encrypted).await;
        let fan_out = nodes[0].fan_out::<Worker>([2, 2, 7]);
        assert!(fan_out.first_and_cancel_rest(2, &Job(Plan::default())).await.is_err());
    });
}
