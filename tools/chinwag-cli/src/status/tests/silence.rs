//! A command does not wait its whole timeout for a silent member whose answer it does not need.

use chinwag_openraft::Settings;
use chinwag_sim::{check, millis};
use clap::Parser;

use super::cluster::{Cluster, id};
use crate::commands;
use crate::raft::{self, Raft};
use crate::session::Session;
use crate::who::Who;

#[derive(Parser)]
struct RaftArgs {
    #[command(subcommand)]
    command: Raft,
}

fn who(host: u32) -> Who {
    id(host).to_string().parse().expect("an id")
}

async fn power_off(cluster: &Cluster, host: u32) {
    cluster.world.now_goes_wrong().power_off(host);
    cluster.world.run_for(millis(1)).await;
}

/// Returns the result of `command`, which must take less than half of the session's timeout.
async fn promptly<T>(session: &Session, command: impl Future<Output = T>) -> T {
    let began = session.guest.now().mono;
    let result = command.await;
    let took = session.guest.now().mono.since(began);
    assert!(took < session.timeout / 2, "it took {took:?}");
    result
}

#[test]
#[ignore = "slow"]
fn evict_waits_neither_for_its_target_nor_for_another_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3, Settings::default()).await;
        let session = &cluster.session;
        power_off(&cluster, 0).await;
        power_off(&cluster, 1).await;
        promptly(session, commands::evict(session, &who(1), false)).await.expect("it is evicted");
    });
}

#[test]
#[ignore = "slow"]
fn leave_does_not_wait_for_another_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3, Settings::default()).await;
        let session = &cluster.session;
        power_off(&cluster, 0).await;
        promptly(session, commands::leave(session, &who(3), false)).await.expect("it leaves");
    });
}

#[test]
#[ignore = "slow"]
fn a_change_of_voters_does_not_wait_for_the_removed_one() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3, Settings::default()).await;
        let session = &cluster.session;
        let [leader, follower, removed] = cluster.by_role().await;
        power_off(&cluster, removed).await;
        let voters = format!("{},{}", id(leader), id(follower));
        let args = RaftArgs::parse_from(["raft", "voters", "filler", "--set", &voters]);
        promptly(session, raft::run(session, args.command)).await.expect("they are changed");
    });
}
