//! `status` names the members that refuse calls, and does not take a silent leader for a lost one.

use chinwag_openraft::Settings;
use chinwag_sim::fault::Fault;
use chinwag_sim::{check, secs};
use chinwag_tokio::chinwag::Guest;
use chinwag_tokio::service;

use super::cluster::{Cluster, RAFT};
use crate::session::Session;
use crate::status::part::State;

struct Shop;

#[service(name = "shop", needs = ["bank"])]
impl Shop {
    #[method(name = "buy")]
    async fn buy(&self) {}
}

#[test]
#[ignore = "slow"]
fn a_member_is_unready_for_as_long_as_it_refuses_calls() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3, Settings::default()).await;
        let node = world.node(0).expect("it runs");
        let bank = node.condition("bank");
        bank.set_ready();
        node.add_service(Shop).expect("it has its condition");
        let assert_refuses = async |reason: &str| {
            let screen = cluster.status(&[]).await.screen;
            ShopClient(node.client(1)).buy().await.expect_err("it is refused");
            assert_eq!(screen.members.rows[0], ["1", "unready", "bank"]);
            let reason = format!("on 1: {reason}; calls that need it are refused");
            assert_eq!(screen.conditions.rows, [["bank", "waiting", &reason]]);
            assert_eq!(screen.failure.as_deref(), Some("bank cannot serve"));
        };
        let long_reason = "it is closed, ".repeat(40);
        bank.set_waiting(&long_reason);
        world.run_for(secs(6)).await;
        bank.set_ready();
        assert_refuses("it has only just recovered").await;
        bank.set_waiting(&long_reason);
        assert_refuses(&long_reason).await;
        bank.set_ready();
        world.run_for(secs(5)).await;
        cluster.is_whole_within(secs(0)).await;

        bank.remove();
        assert_refuses("the node has no such condition").await;
        node.remove_service::<Shop>();
        cluster.is_whole_within(secs(0)).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_group_is_unknown_while_its_leader_is_out_of_descriptors() {
    check(0..1, |world| async move {
        let mut cluster = Cluster::busy(&world).await;
        let [leader, follower, _] = cluster.by_role().await;
        world.now_goes_wrong().fault(Fault::NoDescriptors(leader));
        world.run_for(secs(1)).await;
        let seed = world.node(3).expect("it runs").advertised_addr().to_string();
        let guest = Guest::builder([seed]).connect_on(world.runtime(3)).await;
        cluster.session = Session::of_test(guest.expect("it connects").into(), secs(5));
        for without in [&[][..], &[leader], &[follower], &[3]] {
            let status = cluster.status(without).await;
            assert_eq!(status.part(RAFT).state(), State::Unknown, "{:?}", status.screen);
            assert!(status.failure.is_some_and(|it| it.contains("filler may be unable to serve")));
        }
        cluster.voter(follower).raft.write(0).await.expect("the group serves");
    });
}
