//! Hosts that drive a `Stack`, among hosts with the async driver. Each calls the others, streams to
//! and from them, and sends them one-way messages, while hosts leave and faults happen.
//!
//! The simulator's oracles check the membership of both kinds, and the `ledger` checks the
//! promises of `docs/rpc.md`.

mod io;
mod ledger;
mod messages;
mod node;
mod user;

use std::error::Error;
use std::time::Duration;

use chinwag_sim::fault::Quality;
use chinwag_sim::{Chaos, Process, Supervisor, World, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::seeds;
use chinwag_tests::wait::until;

use self::ledger::Ledger;

const HOSTS: u32 = 4;
const CLUSTER: &str = "mixed";
const PORT: u16 = 7_000;
/// The name under which all hosts are seeds.
const SEEDS: &str = "all:7000";
/// The time for which the trouble lasts.
const TIME: Duration = secs(24);

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Chaos,
    /// Connections are reset, and nothing else goes wrong. No message may be lost.
    Resets,
    /// The hosts leave and restart in turn. No call may lose its answer.
    Leaves,
}

#[test]
#[ignore = "slow"]
fn stacks_and_nodes_keep_the_promises_to_each_other() {
    let cases = [
        case("chaos", [0, 3], Trouble::Chaos),
        case("resets", [1], Trouble::Resets),
        case("leaves", [2], Trouble::Leaves),
    ];
    check_cases(seeds!(quick: 4, whole: 24), &cases, story);
}

async fn story(world: World, trouble: Trouble) {
    world.name("all", 0..HOSTS);
    if trouble == Trouble::Chaos {
        world.chaos(Chaos::lasting(TIME));
    }

    let ledger = Ledger::new(&world, trouble);
    let own_world = world.clone();
    let own_ledger = ledger.clone();
    let main = move |process| main(own_world.clone(), process, own_ledger.clone());
    world.processes(HOSTS as usize, Supervisor::restarting_after(secs(1)), main).await;

    if trouble != Trouble::Chaos {
        world.calm().converges_within(secs(60)).await;
    }
    ledger.set_busy(true);
    cause(&world, trouble).await;
    ledger.set_busy(false);

    world.calm().converges_within(secs(200)).await;
    let has_ended = async || ledger.is_quiet();
    until(&world, world.now() + secs(90), secs(1), "every call and flush has ended", has_ended)
        .await;
    ledger.check_messages();

    // After the trouble, each kind of work succeeds between all kinds of host.
    ledger.forget_successes();
    ledger.set_busy(true);
    let has_healed = async || ledger.has_all_successes();
    until(&world, world.now() + secs(120), secs(1), "all work succeeds again", has_healed).await;
}

/// Causes the part of the trouble that chaos does not, and waits for its end.
async fn cause(world: &World, trouble: Trouble) {
    let first = world.choose(HOSTS);
    for turn in 0..HOSTS {
        let soon = world.at(world.now() + secs(1) + millis(world.choose(1_000).into()));
        let host = (first + turn) % HOSTS;
        match trouble {
            Trouble::Resets => {
                soon.lasting(secs(2)).links(Quality { reset: 20_000, ..Quality::default() });
            }
            Trouble::Chaos if world.choose(2) == 0 => {}
            Trouble::Chaos | Trouble::Leaves => soon.lasting(secs(2)).leave(host),
        }
        world.run_for(TIME / HOSTS).await;
    }
}

fn is_stack(host: u32) -> bool {
    host % 2 == 1
}

async fn main(world: World, process: Process<()>, ledger: Ledger) -> Outcome {
    let runtime = world.runtime(process.host());
    let run = ledger.start(process.host());
    if is_stack(process.host()) {
        // A restart within the same instant would repeat the epoch.
        world.run_for(millis(1)).await;
        io::main(runtime, process, run).await
    } else {
        node::main(runtime, process, run).await
    }
}
