//! Target `leases`: five nodes that vote and compete for two slots. Messages are lost, late and
//! repeated, nodes pause and restart with one voter more or less, and clocks err as far as the
//! promise allows.
//!
//! No slot may be held twice, tokens must rise, an heir must follow its predecessor directly, and
//! state may be refused as outdated only after a later lease. After the faults, every slot must get
//! a holder that lasts.

mod node;
mod world;

use std::time::Duration;

use chinwag_leases::machine::Term;

pub use self::node::Clock;
pub use self::world::{Links, Reached, World};
use crate::input::Input;
use crate::log;

/// The term of all nodes.
pub const T: Duration = Duration::from_secs(4);
/// The window, an eighth of the term.
pub const W: Duration = Duration::from_millis(500);
/// The number of nodes. Their ids are their indices.
pub const NODES: usize = 5;
const TERM: Term = Term(T);
const SLOTS: u32 = 2;
/// Two lists of voters whose majorities always overlap.
const LISTS: [&[usize]; 2] = [&[0, 1, 2], &[0, 1, 2, 3]];

/// Runs the story in `data`.
///
/// # Panics
/// If the machines break their promise.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    let clocks = std::array::from_fn(|host| {
        // A quorum needs wall clocks that agree, so the first two nodes have good ones.
        let far = if host < 2 { W } else { 20 * T };
        let (ahead, rate) = (input.one_of(&[Duration::ZERO, W / 2, W, far]), input.below(3));
        let rate = [100, 90, 110][rate];
        Clock::new(ahead, rate, if host > 2 { rate } else { 100 })
    });
    let mut world = World::new(clocks, LISTS[0]);
    // Stability only delays attempts, so most stories do without it, and reach more leases.
    world.claims_stability = input.below(4) > 0;
    world.wait(2 * T);
    (0..NODES).for_each(|host| world.nodes[host].holder.compete(|_| host > 1));
    let mut was_set_back = false;
    while !input.is_empty() {
        step(&mut world, &mut input, &mut was_set_back);
    }
    let reached = world.reached;
    world.settle();
    reached
}

/// Returns a set of links, of which about one in four is missing.
fn most_links(input: &mut Input<'_>) -> Links {
    Links(input.u32() | input.u32())
}

fn step(world: &mut World, input: &mut Input<'_>, was_set_back: &mut bool) {
    let (kind, a, b) = (input.below(24), input.below(NODES), input.below(NODES));
    log(|| format!("step {kind} with the nodes {a} and {b}"));
    match kind {
        0..=4 => {
            let any = T * u32::from(input.u16()) / (1 << 16);
            world.wait(input.one_of(&[T / 100, W / 2, W, W, T / 2, T - W, T * 109 / 100, any]));
            world.exchange(most_links(input), most_links(input));
        }
        5 => world.exchange(Links::ALL, Links::ALL),
        6 | 7 => world.exchange(Links(input.u32()), Links(input.u32())),
        8 => world.exchange(Links::from_node(a), Links::ALL),
        9 => world.fail_calls(a, b),
        10 => world.deliver_stray(input.u8().into()),
        11 | 12 => {
            // Once, a voter's clock is set back by almost `T`/2.
            if b == 2 && input.bit() && !std::mem::replace(was_set_back, true) {
                world.nodes[b].clock.set_back(T * 48 / 100);
            }
            world.restart(b, LISTS[usize::from(input.below(4) == 0)]);
            world.nodes[b].holder.compete(|_| b > 1);
        }
        13 => {
            // One node talks to two others for a while, and the rest of the cluster is cut off.
            let links = Links::between(&[a], &[a, b, input.below(NODES)]);
            for _ in 0..=input.below(12) {
                world.wait(W);
                (0..2).for_each(|_| world.exchange(links, links));
            }
        }
        14 => match input.u8() {
            224.. => world.nodes[a].holder.withdraw(),
            wanted => world.nodes[a].holder.compete(|slot| wanted >> slot & 1 == 1),
        },
        15 => world.release(a, input.u8().into()),
        16..=18 => world.pass(a, b),
        19 | 20 => world.repeat_offer(a, input.u8().into()),
        21 => world.suspend(a, input.one_of(&[W, T / 2, T, 2 * T])),
        22 => world.unreserve(a),
        _ => {
            // With one voter more or less, even a wrong report of evictions must be harmless.
            world.nodes[a].quorum.retire(|it| it.get() >= b as u64, |_| false);
            world.wait(T / 200);
        }
    }
}
