//! A catalogue of prices with switchable bugs, and one story that finds them all. The bugs hide
//! in the order of tasks and in brief moments, which faults reach through the program's points.
//!
//! The *origin* keeps the prices in a file. Two *shops* change and cache them, and one uploads a
//! manual once. A point stands in each branch for a rare event, and between two steps that must
//! both happen.

mod ledger;
mod origin;
mod shop;

use chinwag_sim::{Chaos, Process, Supervisor, World, check, secs};
use chinwag_tests::reports::assert_found_and_replayed;
use chinwag_tests::seeds;
use chinwag_tokio::Node;

use self::ledger::Ledger;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The price of each item. Prices only rise.
type Prices = [u64; ITEM_COUNT as usize];

const ITEM_COUNT: u8 = 2;
const ORIGIN: u64 = 1;
const SHOPS: [u64; 2] = [2, 3];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A task that starts late saves its older prices over those of a later task.
    LateSave,
    /// A shop caches an answer that an eviction has overtaken.
    OvertakenAnswer,
    /// The origin receives the manual under its final name, so a crash leaves a part of it there.
    PartialManual,
    /// The origin repeats a failed sync, and trusts the second result.
    TrustedRetry,
}

async fn story(world: World, bug: Option<Bug>) {
    world.strict();
    world.must_reach("a later save has overtaken this one");
    world.must_reach("an eviction has overtaken the answer");
    world.use_tokio().await;
    world.chaos(Chaos::lasting(secs(30)));
    let ledger = Ledger::default();
    let own_ledger = ledger.clone();
    let main = move |process| run(process, own_ledger.clone(), bug);
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(secs(30).saturating_sub(world.now())).await;
    world.calm().converges_within(secs(120)).await;

    let first_calm_price = ledger.next_price();
    let deadline = world.now() + secs(60);
    while !ledger.has_confirmed(first_calm_price) {
        assert!(world.now() < deadline, "no price is confirmed after the faults");
        world.run_for(secs(1)).await;
    }
}

async fn run(process: Process<()>, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    let id = u64::from(process.host()) + 1;
    let builder = Node::builder(id, "0.0.0.0:7000".parse()?).cluster("catalog");
    let node = builder.seeds(["node0:7000"]).start().await?;
    let set_up = async {
        match id {
            ORIGIN => origin::set_up(&node, process.disk(), &ledger, bug).await?,
            _ => shop::set_up(&node, ledger, bug)?,
        }
        process.ready(());
        Ok(())
    };
    Ok(node.run(set_up, process.terminated()).await?)
}

#[test]
#[ignore = "slow"]
fn the_correct_service_passes() {
    check(seeds!(quick: 10, whole: 100), |world| story(world, None));
}

/// Defines a test that the story finds a bug, with a report that has the given texts.
macro_rules! finds {
    ($name:ident, $bug:ident, $texts:expr) => {
        #[test]
        #[ignore = "slow"]
        fn $name() {
            assert_found_and_replayed(0..100, &$texts, |world| story(world, Some(Bug::$bug)));
        }
    };
}

finds!(finds_a_task_that_starts_late, LateSave, ["(StalledTask)"]);
finds!(finds_an_overtaken_answer, OvertakenAnswer, ["a stale price", "(StalledTask)"]);
finds!(finds_a_crash_in_a_rare_stream, PartialManual, ["a part of the manual", "(FaultAtPoint)"]);
finds!(finds_a_trusted_second_sync, TrustedRetry, ["confirmed and lost", "one error in a sync"]);
