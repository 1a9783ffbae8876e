//! Real processes are given a secret while they run, change it, and are given certificates
//! (`docs/protocol.md` §2.7, §2.10, §5.14).

use std::path::Path;

use chinwag::Secret;
use chinwag_agent::process::Agent;
use chinwag_tests::authority::Authority;

use crate::common::{ANY_PORT, Cluster, ask, within};

/// Checks that all agents can call each other and none has died.
/// `tests/security/rollout.rs` checks in simulated time, where CPU load has no effect, that
/// none is even suspected.
async fn all_is_well(cluster: &mut Cluster) {
    cluster.converges().await;
    let ids: Vec<u64> = cluster.iter().map(Agent::id).collect();
    for agent in cluster.iter_mut() {
        let own = agent.id();
        for id in ids.iter().filter(|id| **id != own) {
            for _ in 0..5 {
                let answer = ask(agent, &format!("call {id} on")).await;
                assert_eq!(answer["text"], "on", "{answer}");
            }
        }
        let mut events = agent.events().iter();
        let trouble = events.find(|event| event["event"] == "died");
        assert_eq!(trouble, None, "agent {}", agent.id());
    }
}

fn new_secret(folder: &Path, name: &str) -> String {
    let path = folder.join(name);
    Secret::generate().and_then(|secret| secret.write_new(&path)).expect("written");
    path.display().to_string()
}

/// Makes the agent at `index` leave, and restarts it at the same address with `more` arguments.
async fn restart(cluster: &mut Cluster, index: usize, more: &[&str]) {
    let id = cluster[index].id();
    let addr = cluster[index].addr().to_owned();
    let seed = cluster[(index + 1) % cluster.len()].addr().to_owned();
    let left = ask(&mut cluster[index], "leave").await;
    assert_eq!(left["acked"], left["needed"], "{left}");
    within("it ends", cluster[index].ends()).await;
    cluster.take(index);
    cluster.start_with(id, &addr, &[seed], more).await;
}

/// §2.10.5.
#[tokio::test]
async fn running_processes_are_given_a_secret_and_change_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let first = new_secret(folder.path(), "first.key");
    let mut cluster = Cluster::patient(3).await;
    all_is_well(&mut cluster).await;
    assert!(ask(&mut cluster[0], "keys").await["error"].is_string(), "it has no secret");
    for _ in 0..3 {
        // Index 0 is the oldest agent, because a restarted one moves to the end.
        restart(&mut cluster, 0, &["--secret", &first, "--transitional"]).await;
        all_is_well(&mut cluster).await;
        let refused = ask(&mut cluster[2], "require").await;
        let is_last = ask(&mut cluster[2], "keys").await["in_clear"] == serde_json::json!([]);
        assert_eq!(refused["error"].is_null(), is_last, "{refused}");
    }
    for agent in cluster.iter_mut() {
        let answer = ask(agent, "require").await;
        assert_eq!(answer["is_transitional"], false, "{answer}");
    }
    all_is_well(&mut cluster).await;
    for round in 0..10 {
        let secret = new_secret(folder.path(), &format!("{round}.key"));
        let mut old = String::new();
        let mut new = String::new();
        for agent in cluster.iter_mut() {
            let answer = ask(agent, &format!("install {secret}")).await;
            old = answer["in_use"].as_str().expect("a key").to_owned();
            new = answer["keys"][1].as_str().expect("a second key").to_owned();
        }
        for agent in cluster.iter_mut() {
            let answer = ask(agent, &format!("use {new}")).await;
            assert_eq!(answer["in_use"], *new, "{answer}");
        }
        for agent in cluster.iter_mut() {
            let removed = async {
                // The removal fails until the agent learns that no peer uses the key.
                while agent.ask(&format!("remove {old}")).await?["error"].is_string() {
                    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                }
                Ok(())
            };
            within("nobody uses the old key", removed).await;
        }
        all_is_well(&mut cluster).await;
    }
}

/// Returns the arguments that give the agent `id` its certificate.
fn arguments(authority: &Authority, id: u64) -> [String; 8] {
    let [cert, key, roots] = [format!("{id}.pem"), format!("{id}.key"), "roots.pem".into()]
        .map(|name| authority.path(&name).display().to_string());
    ["--cert", &cert, "--key", &key, "--ca", &roots, "--domain", "example.org"].map(String::from)
}

/// §5.14.7. Each process restarts with a certificate, is told to require certificates, and then
/// restarts with that requirement in place.
#[tokio::test]
async fn running_processes_are_given_certificates() {
    let folder = tempfile::tempdir().expect("a folder");
    let authority = Authority::new("chinwag", 1..=3);
    let secret = new_secret(folder.path(), "cluster.key");
    let mut cluster = Cluster::patient(0).await;
    for id in 1..=3 {
        let seeds: Vec<_> =
            cluster.first().map(|agent| agent.addr().to_owned()).into_iter().collect();
        cluster.start_with(id, ANY_PORT, &seeds, &["--secret", &secret]).await;
    }
    all_is_well(&mut cluster).await;
    for is_transitional in [true, false] {
        for _ in 0..3 {
            let arguments = arguments(&authority, cluster[0].id());
            let mut more = vec!["--secret", &secret];
            more.extend(arguments.iter().map(String::as_str));
            more.extend(is_transitional.then_some("--transitional"));
            restart(&mut cluster, 0, &more).await;
            all_is_well(&mut cluster).await;
            let refused = ask(&mut cluster[2], "require").await;
            let is_last =
                ask(&mut cluster[2], "keys").await["uncertified"] == serde_json::json!([]);
            assert_eq!(refused["error"].is_null(), is_last, "{refused}");
        }
        for agent in cluster.iter_mut() {
            let answer = ask(agent, "require").await;
            assert_eq!(answer["uncertified"], serde_json::json!([]), "{answer}");
        }
        all_is_well(&mut cluster).await;
    }
    let reloaded = ask(&mut cluster[0], "reload").await;
    assert!(reloaded["error"].is_null() && reloaded["refusals"].is_object(), "{reloaded}");
}
