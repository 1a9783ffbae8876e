//! An ordinary program, drawn from a seed, and a judge of what it saw.
//!
//! Three encrypted nodes and a guest call, send, flush and stream in bursts. Meanwhile keys change,
//! services are replaced, nodes leave, and links become thin. Half of the seeds add faults.
//!
//! | module | job |
//! |---|---|
//! | `plan` | draws the settings, the bursts and their incidents |
//! | `story` | plays a plan on a `stage`: the simulator, or real sockets |
//! | `task`, `attempt`, `load` | the callers |
//! | `services`, `body` | the handlers, and the bytes that they check |
//! | `op`, `record` | what everybody did and saw |
//! | `judge` | checks the record against the promises |

mod attempt;
mod body;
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
use chinwag_tests::seeds;

use self::judge::Verdict;
use self::plan::Plan;
use self::stage::{Simulated, Sockets};
use crate::log::{self, Warnings};

#[test]
fn an_ordinary_program_sees_every_promise_kept() {
    log::install();
    check(seeds!(quick: 6, whole: 300), |world| async { verdict_of(world).await.assert_kept() });
}

async fn verdict_of(world: World) -> Verdict {
    let (plan, warnings) = (Plan::draw(world.seed()), Warnings::of_this_thread());
    let stage = Simulated::new(world, &plan).await;
    let history = story::play(&stage, &plan).await;
    judge::judge(&history, &plan, &warnings)
}

#[test]
fn an_ordinary_program_sees_every_promise_kept_on_sockets() {
    log::install();
    (seeds!(quick: 1, whole: 4)).for_each(on_sockets);
}

/// Runs a program without faults and long waits on two threads and real sockets.
fn on_sockets(seed: u64) {
    let (plan, warnings) = (Plan::draw_for_sockets(seed), Warnings::of_this_thread());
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

/// Prints what each seed breaks, and does not stop or shrink at a failure. `SIM_SEEDS` chooses the
/// seeds.
#[test]
#[ignore = "it is a tool for the search for a defect"]
fn survey() {
    log::install();
    let verdicts = std::sync::Mutex::new(std::collections::BTreeMap::new());
    check(0..40, |world| async {
        let (seed, verdict) = (world.seed(), verdict_of(world).await);
        verdicts.lock().expect("not poisoned").insert(seed, verdict);
    });
    let verdicts = verdicts.into_inner().expect("not poisoned");
    let broken: Vec<_> = verdicts.iter().filter(|(_, verdict)| !verdict.is_kept()).collect();
    broken.iter().for_each(|(seed, verdict)| println!("seed {seed}: {verdict}"));
    assert!(broken.is_empty(), "{} of {} seeds break a promise", broken.len(), verdicts.len());
}
