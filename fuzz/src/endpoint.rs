//! Target `endpoint`: the `Endpoint` and its table of connections. The first byte chooses the test:
//! one table that gets any inputs in any order, or three whole endpoints on a faulty network.

mod cluster;
mod table;

use std::net::SocketAddr;

use crate::input::Input;

/// Counts of the events in one run, so that a test can check that its inputs reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Connections that were closed in favour of another one to the same peer.
    pub superseded: u32,
    /// Idle connections of non-members that were closed to make room for a new one.
    pub displaced: u32,
    /// Dials that reached another node or run than the intended one.
    pub wrong_peers: u32,
    /// Calls that were answered.
    pub answers: u32,
}

/// Runs the steps that `data` encodes.
///
/// # Panics
/// If a rule is broken.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    if input.bit() { cluster::run(input) } else { table::run(input) }
}

fn addr(host: usize) -> SocketAddr {
    ([10, 0, 0, u8::try_from(host).expect("there are few hosts")], 7_000).into()
}
