//! An ordinary program, drawn from a seed, and a judge of what it saw.
//!
//! Three encrypted nodes and a guest call, send, flush and stream in bursts. Meanwhile keys change,
//! services are replaced, nodes leave, and links become thin. Half of the seeds add faults.
//!
//! | module | job |
//! |---|---|
//! | `plan` | draws the settings, the bursts and their incidents |
//! | `story` | plays a plan on a `stage`: the simulator, or real sockets |
//! | `task`, `attempt`, `load`, `bulk` | the callers |
//! | `services`, `body` | the handlers, and the bytes that they check |
//! | `op`, `record`, `causes` | what everybody did and saw |
//! | `judge` | checks the record against the promises |

mod attempt;
mod body;
mod bulk;
mod causes;
mod judge;
mod load;
mod op;
mod party;
mod plan;
mod record;
mod services;
mod stage;
mod story;
mod task;

use chinwag_sim::{World, check};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;
use chinwag_tests::seeds;

use self::judge::{Rule, Verdict};
use self::plan::{Limits, Plan};
use self::stage::{Simulated, Sockets};

#[test]
#[ignore = "slow"]
fn an_ordinary_program_sees_every_promise_kept() {
    let cases = [case("without faults", [0], false), case("with faults", [1], true)];
    check_cases(seeds!(quick: 6, whole: 250), &cases, |world, has_faults| {
        simulate(Plan::draw(world.seed(), has_faults), world)
    });
}

#[test]
#[ignore = "slow"]
fn nothing_is_refused_lost_or_reordered_within_small_limits() {
    check(0..6, |world| simulate(Plan::draw_bulk(world.seed(), Limits::Small), world));
}

#[test]
#[ignore = "slow"]
fn nothing_is_refused_lost_or_reordered_with_default_settings() {
    check(0..4, |world| simulate(Plan::draw_bulk(world.seed(), Limits::Default), world));
}

#[test]
#[ignore = "slow"]
fn the_oracle_sees_the_refusals_of_nodes_that_shed_load() {
    check(0..3, |world| async move {
        let mut plan = Plan::draw_bulk(world.seed(), Limits::Small);
        plan.rpc.waiting_calls_max = 1;
        assert!(verdict(plan, world).await.breaks(Rule::FailuresHaveAnExcuse));
    });
}

async fn simulate(plan: Plan, world: World) {
    verdict(plan, world).await.assert_kept();
}

async fn verdict(plan: Plan, world: World) -> Verdict {
    let warnings = Log::warnings();
    let stage = Simulated::new(world, &plan).await;
    let history = story::play(&stage, &plan).await;
    judge::judge(&history, &plan, &warnings)
}

/// A program without faults and long waits, on two threads.
#[test]
fn an_ordinary_program_sees_every_promise_kept_on_sockets() {
    let (plan, warnings) = (Plan::draw_for_sockets(0), Log::warnings());
    let of_workers = warnings.clone();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .on_thread_start(move || of_workers.collect_this_thread())
        .enable_all()
        .build()
        .expect("a runtime");
    let history = runtime.block_on(async { story::play(&Sockets::new(&plan).await, &plan).await });
    judge::judge(&history, &plan, &warnings).assert_kept();
}
