//! Target `store_lies`: three honest replicas of the store take writes in the simulator. A fourth
//! replica lies: each field of its requests and answers comes from the input (the store's
//! `PROTOCOL.md` §6.6).

use chinwag::error::AddServiceError;
use chinwag::{Bytes, Consistency, Node};
use chinwag_sim::{World, check_bytes, millis};
use chinwag_store::fuzzing::{Honest, KEYS};

use crate::input::Input;

/// The number of hosts, including the liar.
const MACHINES: usize = 4;
/// The number of writes that users make.
const WRITES: usize = 24;

/// Runs the cluster. `data` chooses the lying host and all its messages.
///
/// # Panics
/// If the honest replicas lose a write that they have acknowledged, stay different, or take no more
/// writes.
pub fn run(data: &[u8]) {
    let bytes = data.to_vec();
    check_bytes(&[], |world: World| async move {
        let lying = Input::new(&bytes).below(MACHINES);
        let nodes = world.cluster(MACHINES, |_: &Node| Ok::<(), AddServiceError>(())).await;
        let mut honest = Honest::beside_a_liar(nodes, lying, drawing(bytes)).await;
        let levels = [Consistency::None, Consistency::One, Consistency::Quorum];
        for number in 0..WRITES {
            let (key, level) = (number as u64 * 5 % KEYS, levels[number / 2 % 3]);
            let value = Bytes::from(format!("{number}"));
            honest.write(number % (MACHINES - 1), key, Some(value), level).await;
            world.run_for(millis(100)).await;
        }
        honest.become_equal().await;
        honest.take_writes().await;
    });
}

/// Returns a function that reads a number below its argument from `bytes`, or 0 past their end.
fn drawing(bytes: Vec<u8>) -> impl FnMut(u64) -> u64 + Send + 'static {
    let mut at = 1;
    move |count| {
        let mut input = Input::new(bytes.get(at..).unwrap_or_default());
        let is_small = count <= 256;
        at += if is_small { 1 } else { 8 };
        let drawn = if is_small { input.u8().into() } else { input.u64() };
        drawn % count
    }
}
