//! The mesh: eight nodes that all call each other as services do: encrypted, with handlers that
//! wait, and with a mix of sizes.

use super::contender::{Caller, Contender, Row, Setup, on_tokio_with};
use super::{SIZES, node};
use crate::table::Role;

/// The number of nodes.
pub const NODES: usize = 8;

/// Ordered pairs of nodes. Each is one connection of a [`Setup`].
pub(super) const PAIRS: usize = NODES * (NODES - 1);

/// Callers of each node for each other node.
pub(super) const CALLERS: usize = 4;

/// The payloads that a caller sends.
pub(super) const MIX: [usize; 3] = [SIZES[0], SIZES[1], SIZES[2]];

/// chinwag's row: one cluster with a secret.
pub(super) const ROWS: &[Row] = &[Row::new("chinwag", Role::Main, start::<node::AllToAll>)];

/// Starts all nodes on two threads, to be measured by [`Contender::mixed`].
pub fn start<S: Setup>() -> Box<dyn Contender> {
    on_tokio_with::<S>(PAIRS)
}

/// Returns the indices of the calling and of the called node of a pair.
pub fn ends(pair: usize) -> (usize, usize) {
    let from = pair % NODES;
    (from, (from + 1 + pair / NODES) % NODES)
}

/// A caller for each size of [`MIX`]. Of 50 calls, 40 have the first size and one has the last.
#[derive(Clone)]
pub(super) struct Mixed<C> {
    pub(super) by_size: [C; MIX.len()],
    /// Calls so far. Callers begin at different counts, so that their large calls are spread.
    pub(super) count: usize,
}

impl<C: Caller> Caller for Mixed<C> {
    async fn call(&mut self) {
        self.count += 1;
        let size =
            usize::from(self.count.is_multiple_of(5)) + usize::from(self.count.is_multiple_of(50));
        self.by_size[size].call().await;
    }
}
