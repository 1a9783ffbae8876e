//! Tests of clusters on a faulty network.

use std::io::{self, Write as _};
use std::process::Command;
use std::time::Duration;

use chinwag_agent::runtime::Kind;
use chinwag_hosts::{Hosts, Line};
use serde_json::Value;

use super::{Network, listen};
use crate::common::{Cluster, ask, within};

pub(super) const CUT: Line = Line {
    is_cut: true,
    loss_percent: 0,
    delay: Duration::ZERO,
    jitter: Duration::ZERO,
    without_udp: false,
    without_tcp: false,
    bottleneck: None,
};

/// Long enough for five agents with the preset `local` to declare a silent member dead.
const LONG: Duration = Duration::from_secs(12);

/// Every agent calls every other, and is answered.
async fn all_call_all(cluster: &mut Cluster) {
    let ids: Vec<u64> = cluster.iter().map(|agent| agent.id()).collect();
    for from in cluster.iter_mut() {
        for to in &ids {
            let answer = ask(from, &format!("call {to} hello")).await;
            assert_eq!(answer["text"], "hello", "{} to {to}: {answer}", from.id());
        }
    }
}

/// Like [`all_call_all`], with retries. During or just after packet loss, a call can fail with its
/// connection, or time out before TCP retransmits.
pub(super) async fn all_reach_all(cluster: &mut Cluster) {
    let ids: Vec<u64> = cluster.iter().map(|agent| agent.id()).collect();
    for from in cluster.iter_mut() {
        for to in &ids {
            let answered = async {
                while from.ask(&format!("call {to} hello")).await?["text"] != "hello" {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Ok(())
            };
            within("a call is answered again", answered).await;
        }
    }
}

/// Prints whether the other tests can run here. It bypasses the harness's output capture, so that
/// skipped tests are always visible.
#[tokio::test]
#[ignore = "slow"]
async fn what_this_host_allows() {
    let said = match Hosts::new(2).map(Network) {
        Ok(network) => {
            let mut cluster = network.agents().await;
            cluster.converges().await;
            let counts = network.wire.counts();
            format!("hosts in network namespaces: this host allows them, {counts:?}")
        }
        Err(reason) => format!("skipped: hosts in network namespaces: {reason}"),
    };
    writeln!(io::stderr(), "{said}").expect("stderr is open");
}

/// An unusable `PATH` hides `ip` and `nsenter`.
#[test]
#[ignore = "slow"]
fn where_a_host_does_not_allow_them_a_line_says_so() {
    let this = std::env::current_exe().expect("a test is a program");
    let args = ["--include-ignored", "--exact", "hosts::stories::what_this_host_allows"];
    let output = Command::new(this).args(args).env("PATH", "/nowhere").output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    let is_said =
        said.lines().any(|line| line.starts_with("skipped: hosts in network namespaces: `"));
    assert!(output.status.success() && is_said, "{said}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_partition_divides_and_heals() {
    let Some(network) = Network::of(5) else { return };
    let mut cluster = network.agents().await;
    cluster.converges().await;
    let small = [1, 2];
    let large = [3, 4, 5];
    network.wire.set_between(&small, &large, CUT);
    for (ones, others) in [(&small[..], &large[..]), (&large[..], &small[..])] {
        for one in ones {
            for other in others {
                let agent = &mut cluster[usize::from(one - 1)];
                within("the other side is dead to it", agent.reports("died", u64::from(*other), 0))
                    .await;
            }
        }
    }
    for agent in cluster.iter_mut() {
        let here = if small.contains(&u8::try_from(agent.id()).expect("small")) { 1 } else { 2 };
        let members = ask(agent, "members").await;
        assert_eq!(members["members"].as_array().map(Vec::len), Some(here), "{members}");
    }
    network.wire.set_between(&small, &large, Line::default());
    // The epochs are unchanged, because no agent has restarted.
    cluster.converges().await;
    all_reach_all(&mut cluster).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_host_that_vanishes_is_found_dead_and_welcome_when_it_is_back() {
    let Some(network) = Network::of(4) else { return };
    let mut cluster = network.agents().await;
    cluster.converges().await;
    all_call_all(&mut cluster).await;
    let epoch = cluster[3].epoch();
    // The host disappears silently, with no TCP reset and no ICMP error.
    network.wire.set_between(&[4], &[1, 2, 3], CUT);
    for agent in &mut cluster[..3] {
        within("its death is reported", agent.reports("died", 4, epoch)).await;
    }
    let answer = ask(&mut cluster[0], "call 4 hello").await;
    assert!(answer["error"].is_string(), "{answer}");
    cluster.stay_without_deaths_but_of(&[1, 2, 3, 4], Duration::ZERO).await;
    for agent in &cluster[..3] {
        assert!(
            (1..=3).all(|id| !agent.has_reported("died", id)),
            "agent {} lost another",
            agent.id()
        );
    }
    network.wire.set_between(&[4], &[1, 2, 3], Line::default());
    cluster.converges().await;
    all_reach_all(&mut cluster).await;
}

/// §5.8.3. The old TCP connection never recovers, so the agents must replace it. The time for that
/// is only printed, because a test in the simulator checks it.
#[tokio::test]
#[ignore = "slow"]
async fn a_new_connection_takes_over_after_seven_seconds_of_loss() {
    let Some(network) = Network::of(2) else { return };
    let mut cluster = Cluster::empty();
    for at in [1, 2] {
        cluster.push(network.start_far(at, 1, Kind::Tokio).await);
    }
    cluster.converges().await;
    all_reach_all(&mut cluster).await;
    // Either end may replace the connection.
    let dials = async |cluster: &mut Cluster| {
        let one = ask(&mut cluster[0], "stats").await;
        let two = ask(&mut cluster[1], "stats").await;
        [one, two].map(|stats| stats["dialed"].as_u64().expect("a count"))
    };
    let dialed = dials(&mut cluster).await;

    network.wire.set_between(&[1], &[2], CUT);
    let fault = tokio::time::sleep(Duration::from_secs(7));
    assert!(ask(&mut cluster[0], "call 2 hello").await["error"].is_string());
    fault.await;
    network.wire.forget_connections();
    network.wire.set_between(&[1], &[2], Line::default());
    let healed = tokio::time::Instant::now();
    let redialed = async {
        while dials(&mut cluster).await == dialed {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    within("it dials beside the silent connection", redialed).await;
    all_reach_all(&mut cluster).await;
    println!("calls work {:?} after the heal", healed.elapsed());
}

async fn nobody_dies_with(line: Line) {
    let Some(network) = Network::of(5) else { return };
    let all = [1, 2, 3, 4, 5];
    network.wire.set_between(&all, &all, line);
    let mut cluster = network.agents().await;
    cluster.converges().await;
    all_reach_all(&mut cluster).await;
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    cluster.converges().await;
    let counts = network.wire.counts();
    assert!(counts.udp_lost > 0 && counts.udp > counts.udp_lost, "{counts:?}");

    // A real death is still detected.
    let epoch = cluster[4].epoch();
    cluster.kill(&[5]).await;
    for agent in cluster.iter_mut() {
        within("its death is reported", agent.reports("died", 5, epoch)).await;
    }
    cluster.stay_without_deaths_but_of(&[5], Duration::ZERO).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn one_percent_of_loss_kills_nobody() {
    let delay = Duration::from_millis(10);
    let jitter = Duration::from_millis(5);
    nobody_dies_with(Line { loss_percent: 1, delay, jitter, ..Line::default() }).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn ten_percent_of_loss_kills_nobody() {
    let delay = Duration::from_millis(10);
    let jitter = Duration::from_millis(5);
    nobody_dies_with(Line { loss_percent: 10, delay, jitter, ..Line::default() }).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn without_udp_the_streams_carry_everything() {
    let Some(network) = Network::of(4) else { return };
    let all = [1, 2, 3, 4];
    network.wire.set_between(&all, &all, Line { without_udp: true, ..Line::default() });
    let mut cluster = network.agents().await;
    cluster.converges().await;
    all_call_all(&mut cluster).await;
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    let epoch = cluster[3].epoch();
    cluster.kill(&[4]).await;
    for agent in cluster.iter_mut() {
        within("its death is reported", agent.reports("died", 4, epoch)).await;
    }
    cluster.stay_without_deaths_but_of(&[4], Duration::ZERO).await;
    let counts = network.wire.counts();
    assert!(counts.udp == 0 && counts.udp_lost > 0 && counts.tcp > 0, "{counts:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn without_tcp_nobody_is_declared_dead() {
    let Some(network) = Network::of(4) else { return };
    let all = [1, 2, 3, 4];
    let mut cluster = network.agents().await;
    cluster.converges().await;
    all_call_all(&mut cluster).await;
    network.wire.set_between(&all, &all, Line { without_tcp: true, ..Line::default() });
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    let counts = network.wire.counts();
    assert!(counts.udp > 0 && counts.tcp_lost > 0, "something was blocked: {counts:?}");
    network.wire.set_between(&all, &all, Line::default());
    cluster.converges().await;
    all_reach_all(&mut cluster).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_link_that_is_cut_one_way_kills_nobody() {
    let Some(network) = Network::of(4) else { return };
    let mut cluster = network.agents().await;
    cluster.converges().await;
    network.wire.set_one_way(1, 2, CUT);
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    let counts = network.wire.counts();
    assert!(counts.udp_lost > 0, "something was cut: {counts:?}");
    network.wire.set_one_way(1, 2, Line::default());
    cluster.converges().await;
    all_reach_all(&mut cluster).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_host_comes_back_with_another_address() {
    let Some(network) = Network::of(3) else { return };
    let mut cluster = network.agents().await;
    cluster.converges().await;
    let epoch = cluster[2].epoch();
    cluster.kill(&[3]).await;
    network.move_to(2, 33).expect("it moves");
    network.start(&mut cluster, 2, 3, 33, &[&listen(1)]).await;
    for agent in &mut cluster[..2] {
        let joined = within("the later run joins", agent.reports("joined", 3, epoch + 1)).await;
        assert_eq!(joined["addr"], Value::from(listen(33)));
    }
    cluster.converges().await;
    // An unanswered dial to the old address must not delay calls.
    all_call_all(&mut cluster).await;
    // The process at the old address may be declared dead, but its replacement must not be.
    let is_wrong =
        |event: &Value| event["event"] == "died" && event["epoch"].as_u64() > Some(epoch);
    assert!(cluster.iter().all(|agent| !agent.events().iter().any(is_wrong)));
}
