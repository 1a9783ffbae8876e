//! Tests that the `kv` demo passes on each runtime, and that it can fail.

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
