//! Clients report `PermissionDenied` at once, and do not retry it.

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Node, Status};
use chinwag_openraft::{RedbLog, Replicated};
use chinwag_sim::{check, millis, secs};
use futures_util::future::try_join_all;

use super::cluster::{Cluster, GUEST, Shop, ShopClient, Sum, TRUSTED, assert_denied};

/// Refuses the guest with the id [`TRUSTED`], but lets it follow the members.
struct Distrust;

impl Interceptor for Distrust {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.peer().get() == TRUSTED && call.service() != "chinwag.guests" {
            return Err(Status::new(Code::PermissionDenied, "no longer"));
        }
        Ok(())
    }
}

/// Returns how many calls of `Shop::refund` the nodes have refused.
fn refusals(nodes: &[Node]) -> u64 {
    let methods = nodes.iter().flat_map(|node| node.stats().methods);
    let errors = methods.filter(|it| it.method == "refund").flat_map(|it| it.errors);
    errors.filter(|(code, _)| *code == Code::PermissionDenied).map(|(_, count)| count).sum()
}

#[test]
fn a_refused_balanced_call_goes_to_no_other_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        for node in &cluster.nodes {
            node.add_interceptor(Role::Inbound, Distrust);
        }

        for guest in [cluster.guest(GUEST).await, cluster.trusted_guest().await] {
            let before = refusals(&cluster.nodes);
            let balanced = guest.balanced::<Shop>();
            assert_denied(ShopClient(balanced.by_key("key")).refund().await);
            assert_denied(ShopClient(balanced).refund().await);
            assert_eq!(refusals(&cluster.nodes) - before, 2);
        }
        assert!(cluster.notes().is_empty());
    });
}

async fn start_group(cluster: &Cluster) -> Vec<Replicated<Sum>> {
    let start = |node| Replicated::start(node, [1, 2, 3], RedbLog::in_memory(), Sum::default());
    let replicas = try_join_all(cluster.nodes.iter().map(start)).await.expect("they start");
    replicas[0].timeout(secs(30)).write(1).await.expect("it has a leader");
    replicas
}

#[test]
#[ignore = "slow"]
fn a_refused_raft_client_says_so_at_once() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let replicas = start_group(&cluster).await;
        for node in &cluster.nodes {
            node.add_interceptor(Role::Inbound, Distrust);
        }

        for guest in [cluster.guest(GUEST).await, cluster.trusted_guest().await] {
            let group = Replicated::<Sum>::guest(&guest, [1, 2, 3]);
            let began = world.now();
            assert_denied(group.write(1).await);
            assert_denied(group.read(()).await);
            assert_denied(group.set_voters([1]).await);
            assert!(world.now() - began < millis(200), "{:?}", world.now() - began);

            // These voters have all been replaced, so only other members can refuse.
            assert_denied(Replicated::<Sum>::guest(&guest, [4, 5, 6]).write(1).await);
        }
        assert_eq!(replicas[0].read(()).await, Ok(1));
    });
}

#[test]
#[ignore = "slow"]
fn one_follower_that_refuses_a_raft_client_does_not_stop_it() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let replicas = start_group(&cluster).await;
        let leader = replicas[0].report().await.expect("it has a leader").leader;
        let follower = cluster.nodes.iter().find(|node| node.id().get() != leader);
        follower.expect("there are two").add_interceptor(Role::Inbound, Distrust);

        let guest = cluster.trusted_guest().await;
        for _ in 0..10 {
            Replicated::<Sum>::guest(&guest, [1, 2, 3])
                .write(1)
                .await
                .expect("the leader takes it");
        }
    });
}
