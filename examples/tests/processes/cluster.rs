//! Tests of clusters of real processes.

use std::time::Duration;

use crate::common::{ANY_PORT, Cluster, bind_fixed_port, program, signal, within};
use chinwag_agent::process::Program;
use chinwag_agent::runtime::Kind;
use rustix::process::Signal;

use crate::examples::quickstart;

#[tokio::test]
#[ignore = "slow"]
async fn the_quickstart_ends_well() {
    quickstart::run_once(&program(), Kind::Tokio, quickstart::Files::default())
        .await
        .unwrap_or_else(|shortfall| panic!("{shortfall}"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_story_that_falls_short_says_where() {
    let shortfall =
        quickstart::run_once(&Program::at("true"), Kind::Tokio, quickstart::Files::default())
            .await
            .expect_err("that is no agent");
    assert_eq!(shortfall.to_string(), "did not start three agents: agent 1 has ended");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_process_stopped_for_two_seconds_is_not_reported_dead_and_reports_nobody() {
    let mut cluster = Cluster::patient(5).await;
    signal(&cluster[2], Signal::STOP);
    tokio::time::sleep(Duration::from_secs(2)).await;
    within("it is suspected", cluster[0].reports("suspected", 3, 0)).await;
    signal(&cluster[2], Signal::CONT);
    cluster.calms_down().await;
    // Wait long enough that a member which is still suspected would be declared dead.
    cluster.stay_without_deaths_but_of(&[], chinwag::Config::lan().pause_forgiven).await;
    cluster.converges().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn two_killed_at_once_are_both_reported_by_all_others_who_report_nobody_else() {
    let mut cluster = Cluster::of(5).await;
    let epochs = [(2, cluster[1].epoch()), (4, cluster[3].epoch())];
    cluster.kill(&[2, 4]).await;
    for agent in cluster.iter_mut() {
        for (id, epoch) in epochs {
            within("a death is reported", agent.reports("died", id, epoch)).await;
        }
    }
    cluster.stay_without_deaths_but_of(&[2, 4], Duration::from_secs(1)).await;
    cluster.converges().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn agents_converge_in_whatever_order_they_start() {
    for order in [[1, 2, 3, 4, 5], [5, 4, 3, 2, 1], [3, 1, 5, 2, 4]] {
        let addrs = [free_addr(), free_addr()];
        let mut cluster = Cluster::empty();
        for id in order {
            // All agents, including 1 and 2, use agents 1 and 2 as seeds.
            let listen = if id <= 2 { addrs[id - 1].as_str() } else { ANY_PORT };
            cluster.start(id as u64, listen, &addrs).await;
        }
        cluster.converges().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn all_but_one_die_and_come_back_elsewhere_through_the_one() {
    let mut cluster = Cluster::of(5).await;
    let epochs: Vec<_> = cluster.iter().skip(1).map(|agent| (agent.id(), agent.epoch())).collect();
    cluster.kill(&[2, 3, 4, 5]).await;
    for &(id, epoch) in &epochs {
        within("a death is reported", cluster[0].reports("died", id, epoch)).await;
    }
    within("it is alone", cluster[0].event(|event| event["event"] == "isolated")).await;

    let seed = [cluster[0].addr().to_owned()];
    for &(id, _) in &epochs {
        cluster.start(id, ANY_PORT, &seed).await;
    }
    cluster.converges().await;
    for &(id, epoch) in &epochs {
        within("a later run has joined", cluster[0].reports("joined", id, epoch + 1)).await;
    }
    let deaths = cluster[0].events().iter().filter(|event| event["event"] == "died").count();
    assert_eq!(deaths, 4, "each died once");
    for agent in &cluster[1..] {
        let mut events = agent.events().iter();
        assert!(
            events.all(|event| event["event"] != "died"),
            "agent {} knows nobody's death",
            agent.id()
        );
    }
}

/// Returns a loopback address that is free for UDP and TCP.
fn free_addr() -> String {
    let (listener, _) = bind_fixed_port();
    listener.local_addr().expect("bound").to_string()
}
