//! Tests of hosts whose source address differs from the advertised one, or whose addresses and
//! names change (`docs/protocol.md` §4.8.1, §4.9.6, §4.9.7).

use std::fmt::Write as _;
use std::time::Duration;

use super::stories::all_reach_all;
use super::{Network, PORT, addr, listen};
use crate::common::{Cluster, ask, program, within};

/// Long enough for four agents with the preset `local` to declare a silent member dead.
const LONG: Duration = Duration::from_secs(10);

/// Starts an agent on each host. Each listens at `listens` and advertises its host's address.
async fn advertising(network: &Network, listens: &str) -> Cluster {
    let mut cluster = Cluster::empty();
    for (place, at) in (1..).take(network.count()).enumerate() {
        let program = program().started_by("nsenter", &[&network.entry(place)]);
        let advertised = listen(at);
        let seeds = [listen(1), listen(2)];
        let seeds: Vec<&str> = seeds.iter().map(String::as_str).collect();
        let more = ["--advertise", &advertised, "--cluster", "hosts", "--insecure"];
        cluster.start_as(&program, at.into(), listens, &seeds, &more).await;
    }
    cluster.converges().await;
    cluster
}

/// Checks that all calls succeed, no agent is declared dead, and a leave is acknowledged at once.
async fn is_sound(mut cluster: Cluster) {
    let ids: Vec<u64> = cluster.iter().map(|agent| agent.id()).collect();
    for from in cluster.iter_mut() {
        for to in &ids {
            let answer = ask(from, &format!("call {to} hello")).await;
            assert_eq!(answer["text"], "hello", "{} to {to}: {answer}", from.id());
        }
    }
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    let mut leaver = cluster.take(cluster.len() - 1);
    let report = ask(&mut leaver, "leave").await;
    assert_eq!(report["acked"], report["needed"], "{report}");
    for agent in cluster.iter_mut() {
        within("it has left", agent.reports("left", leaver.id(), leaver.epoch())).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_socket_for_both_versions_is_as_good_as_one() {
    let Some(network) = Network::of(4) else { return };
    is_sound(advertising(&network, &format!("[::]:{PORT}")).await).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_on_all_interfaces_find_their_own_addresses() {
    let Some(network) = Network::of(3) else { return };
    let mut cluster = Cluster::empty();
    let seed = listen(1);
    let named = ["--cluster", "hosts", "--insecure"];
    // The second host gets two addresses. Its agent must advertise the one that it uses to reach
    // the seed.
    network.add_address(1, 102).expect("it has both");
    for (id, any, seeds) in
        [(1, "0.0.0.0", &[][..]), (2, "0.0.0.0", &[&*seed]), (3, "[::]", &[&*seed])]
    {
        let program = network.program(cluster.len());
        let listens = format!("{any}:{PORT}");
        cluster.start_as(&program, id, &listens, seeds, &named).await;
    }
    cluster.converges().await;
    for (observer, others) in [(0, [2, 3]), (1, [1, 3])] {
        let members = ask(&mut cluster[observer], "members").await;
        let addrs = [0, 1].map(|at| members["members"][at]["addr"].as_str().map(str::to_owned));
        assert_eq!(addrs, others.map(|at| Some(listen(at))), "{members}");
    }

    let mut lone = std::process::Command::new("nsenter");
    lone.arg(network.entry(1)).arg(env!("CARGO_BIN_EXE_chinwag-shards"));
    lone.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/shards.toml"));
    lone.env("SHARDS_INSECURE", "true");
    let lone = lone.envs([("SHARDS_LISTEN", "0.0.0.0:0"), ("SHARDS_SEEDS", "")]).output();
    let error = String::from_utf8(lone.expect("it runs").stderr).expect("text");
    assert!(error.contains(&format!("{} or {}", addr(2), addr(102))), "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn hosts_may_send_from_a_second_address() {
    let Some(network) = Network::of(4) else { return };
    for (place, at) in (1..5).enumerate() {
        // The first address of an interface is the one that it sends from.
        network.move_to(place, 100 + at).expect("it moves");
        network.add_address(place, at).expect("it has both");
    }
    // One link is cut, so that its two ends depend on indirect probes.
    let cut = chinwag_hosts::Line { is_cut: true, ..Default::default() };
    let mut cluster = advertising(&network, &format!("0.0.0.0:{PORT}")).await;
    network.wire.set_between(&[3, 103], &[2, 102], cut);
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    network.wire.set_between(&[3, 103], &[2, 102], chinwag_hosts::Line::default());
    cluster.converges().await;
    cluster.calms_down().await;
    // Allow retries, because TCP may still be backing off on the link that was cut.
    all_reach_all(&mut cluster).await;
    is_sound(cluster).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_translator_gives_a_host_another_source() {
    let Some(network) = Network::of(4) else { return };
    for at in 1..5 {
        network.wire.translate(at, 100 + at);
    }
    is_sound(advertising(&network, &format!("0.0.0.0:{PORT}")).await).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn an_address_changes_under_a_running_process() {
    let Some(network) = Network::of(3) else { return };
    let mut cluster = advertising(&network, &format!("0.0.0.0:{PORT}")).await;
    network.move_to(2, 33).expect("it moves");
    let moved = listen(33);
    let answer = ask(&mut cluster[2], &format!("advertise {moved}")).await;
    assert_eq!(answer["addr"], moved.as_str());
    for observer in 0..2 {
        let agent = &mut cluster[observer];
        let is_there = async {
            loop {
                let members = agent.ask("members").await?;
                let mut members = members["members"].as_array().into_iter().flatten();
                if members.any(|member| member["id"] == 3 && member["addr"] == moved.as_str()) {
                    return Ok(());
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        within("it is known where it is now", is_there).await;
    }
    cluster.stay_without_deaths_but_of(&[], LONG).await;
    cluster.converges().await;
}

/// Each half of the hosts has its own `/etc/hosts`, which resolves the seeds' name to that half.
/// Once the files are corrected, the two clusters merge.
#[tokio::test]
#[ignore = "slow"]
async fn islands_that_names_have_made_become_one() {
    let Some(network) = Network::of(4) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let write = |name: &str, hosts: &[u8]| {
        let mut text = String::from("127.0.0.1 localhost\n");
        for &at in hosts {
            writeln!(text, "{} seeds.test", addr(at)).expect("a string takes all");
        }
        let path = folder.path().join(name);
        // Overwrite in place, because a bind mount follows the inode and not the path.
        std::fs::write(&path, text).expect("written");
        path.to_str().expect("a plain path").to_owned()
    };
    let halves = [write("one", &[1, 2]), write("other", &[3, 4])];
    let mut cluster = Cluster::empty();
    let seed = format!("seeds.test:{PORT}");
    for (place, at) in (1..5).enumerate() {
        let mount = format!("mount --bind {} /etc/hosts && exec \"$@\"", halves[place / 2]);
        let program = program().started_by("sh", &["-c", &mount, "sh"]);
        let program = program.started_by("unshare", &["--mount"]);
        let program = program.started_by("nsenter", &[&network.entry(place)]);
        cluster
            .start_as(
                &program,
                at.into(),
                &listen(at),
                &[&seed],
                &["--cluster", "hosts", "--insecure"],
            )
            .await;
    }
    let mut halves_of_it = [Cluster::empty(), Cluster::empty()];
    for place in (0..4).rev() {
        halves_of_it[place / 2].push(cluster.take(place));
    }
    for half in &mut halves_of_it {
        half.converges().await;
        assert_eq!(ask(&mut half[0], "members").await["members"].as_array().map(Vec::len), Some(1));
    }
    write("one", &[1, 2, 3, 4]);
    write("other", &[1, 2, 3, 4]);
    let [mut all, mut rest] = halves_of_it;
    while !rest.is_empty() {
        all.push(rest.take(0));
    }
    let began = tokio::time::Instant::now();
    all.converges().await;
    // The time is only printed. `tests/membership/seeds.rs` checks it in the simulator.
    println!("the islands became one after {:?}", began.elapsed());
}
