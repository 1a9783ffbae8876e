//! A catalogue of prices with switchable bugs, and one story that finds them all. The bugs hide
//! in the order of tasks and in brief moments, which faults reach through the program's points.
//!
//! The *origin* keeps the prices in a file. Two *shops* change and cache them, and one uploads a
//! manual once. There are 30 points: in each branch for a rare event, and between two steps that
//! must both happen.

mod backup;
mod files;
mod ledger;
mod origin;
mod shelf;
mod shop;
mod stock;

use chinwag_sim::{Chaos, Process, Supervisor, World, check, secs};
use chinwag_tests::reports::assert_found_and_replayed;
use chinwag_tests::seeds;
use chinwag_tokio::Node;

use self::ledger::Ledger;
use self::stock::Stock;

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
    /// A shop receives the backup under its final name, so a crash leaves a part of it there.
    PartialBackup,
    /// A task without a point starts late, and shows its older count over that of a later task.
    LateDisplay,
    /// A leaving shop hands over its stock while a handler is still adding to it.
    EarlyHandOver,
    /// After a broken connection, the first shop repeats a move only at the next membership event.
    ForgottenMove,
}

async fn story(world: World, bug: Option<Bug>) {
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
    while ledger.has_unfinished_move() {
        assert!(world.now() < deadline, "a shelf is never moved");
        world.run_for(secs(1)).await;
    }
}

async fn run(process: Process<()>, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    let id = u64::from(process.host()) + 1;
    let builder = Node::builder(id, "0.0.0.0:7000".parse()?).cluster("catalog");
    let node = builder.seeds(["node0:7000"]).start().await?;
    match id {
        ORIGIN => run_origin(node, process, ledger, bug).await,
        _ => run_shop(node, process, ledger, bug).await,
    }
}

async fn run_origin(
    node: Node,
    process: Process<()>,
    ledger: Ledger,
    bug: Option<Bug>,
) -> Result<()> {
    let set_up = async {
        origin::set_up(&node, process.disk(), &ledger, bug).await?;
        process.ready(());
        Ok(())
    };
    Ok(node.run(set_up, process.terminated()).await?)
}

async fn run_shop(
    node: Node,
    process: Process<()>,
    ledger: Ledger,
    bug: Option<Bug>,
) -> Result<()> {
    let stock = Stock::new(&node, bug);
    let set_up = async {
        backup::set_up_shop(&node, process.disk(), bug)?;
        node.add_service(stock.clone())?;
        shelf::spawn_move(&node, ledger.clone(), bug);
        shop::set_up(&node, ledger, bug)?;
        process.ready(());
        Ok(())
    };

    let mut handed_over = 0;
    let stop = async {
        process.terminated().await;
        handed_over = stock.hand_over().await;
    };
    node.run(set_up, stop).await?;

    stock.verify(handed_over);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_correct_service_passes() {
    check(seeds!(quick: 20, whole: 100), |world| story(world, None));
}

/// Defines a test that the story finds a bug, with a report that has the given texts.
macro_rules! finds {
    ($name:ident, $bug:ident, $texts:expr) => {
        #[test]
        #[ignore = "slow"]
        fn $name() {
            assert_found_and_replayed(0..300, &$texts, |world| story(world, Some(Bug::$bug)));
        }
    };
}

finds!(finds_a_task_that_starts_late, LateSave, ["(StalledTask)"]);
finds!(finds_an_overtaken_answer, OvertakenAnswer, ["a stale price", "(StalledTask)"]);
finds!(finds_a_crash_in_a_rare_stream, PartialManual, ["a part of the manual"]);
finds!(finds_a_trusted_second_sync, TrustedRetry, ["confirmed and lost", "one error in a sync"]);
finds!(finds_a_crash_in_a_late_stream, PartialBackup, ["a part of the backup", "(FaultAtPoint)"]);
finds!(finds_a_late_task_without_a_point, LateDisplay, ["counts down", "at the start of a task"]);
finds!(finds_an_early_hand_over, EarlyHandOver, ["not handed over", "(StalledTask)"]);
finds!(finds_a_move_that_is_not_repeated, ForgottenMove, ["a shelf is never moved"]);
