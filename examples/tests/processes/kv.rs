//! Tests that the `kv` demo passes on each runtime, and that it can fail.

use std::process::Command;

use chinwag::Secret;
use chinwag_agent::process::{Agent, Program};
use chinwag_agent::runtime::Kind;

use super::common::{AGENT, ANY_PORT, ask, within};
use crate::examples::kv;

const KV: &str = env!("CARGO_BIN_EXE_chinwag-kv");

#[tokio::test]
#[ignore = "slow"]
async fn the_kv_demo_ends_well_on_each_runtime() {
    for kind in Kind::EVERY {
        let outcome = kv::run_story(&Program::at(KV), kind).await;
        outcome.unwrap_or_else(|shortfall| panic!("on {}: {shortfall}", kind.name()));
    }
}

#[test]
fn each_program_that_offers_to_generate_a_secret_writes_one() {
    for program in [AGENT, KV] {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("cluster.key");
        let status = Command::new(program).arg("--generate-secret").arg(&path).status();
        assert!(status.expect("it starts").success(), "{program}");
        Secret::from_file(&path).expect("a secret");
    }
}

#[tokio::test]
async fn a_node_without_a_store_fails_it() {
    let shortfall =
        kv::run_story(&Program::at(AGENT), Kind::Tokio).await.expect_err("an agent has no store");
    assert!(shortfall.to_string().starts_with("did not start three nodes"), "{shortfall}");
}

#[tokio::test]
#[ignore = "slow"]
async fn one_of_at_least_three_replicas_is_no_quorum() {
    let program = Program::at(KV);
    let starting = Agent::start(&program, 1, ANY_PORT, &[], &["--replicas-at-least", "3"]);
    let mut node = within("it starts", starting).await;
    let answer = ask(&mut node, "put colour green").await;
    assert!(answer["error"].is_string(), "{answer}");
}

#[tokio::test]
#[ignore = "slow"]
#[cfg(target_os = "linux")]
async fn the_file_is_opened_again_after_a_full_disk_but_never_created_again() {
    use chinwag_tests::child::{WITH_FILLABLE_DISK, set_disk_full};

    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("documents");
    let moved = folder.path().join("moved");
    let program = Program::at(KV).started_by("sh", &WITH_FILLABLE_DISK);
    let args = ["--data", file.to_str().expect("text")];
    let mut node = within("it starts", Agent::start(&program, 1, ANY_PORT, &[], &args)).await;
    let pid = node.pid().expect("it runs");
    let mut until_answer_has = async |command, text| {
        let repeat = async {
            while !ask(&mut node, command).await.to_string().contains(text) {
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            std::io::Result::Ok(())
        };
        within(text, repeat).await;
    };
    until_answer_has("put colour green", "version").await;
    set_disk_full(pid, true);
    until_answer_has("put shape round", "the storage failed").await;
    std::fs::rename(&file, &moved).expect("moved");
    until_answer_has("put shape round", "is gone").await;
    std::fs::rename(&moved, &file).expect("moved");
    set_disk_full(pid, false);
    until_answer_has("put shape round", "version").await;
    until_answer_has("get colour", "green").await;
}
