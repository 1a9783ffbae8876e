//! The `Endpoint` and its table of connections. The first byte chooses between two stories: one
//! table that gets any inputs in any order, and three whole endpoints on a bad network.

mod cluster;
mod table;

use std::net::SocketAddr;

use crate::input::Input;

/// What a story has come to, so that a test can see that stories reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Connections that lost to another one with the same peer.
    pub superseded: u32,
    /// Strangers that gave way.
    pub displaced: u32,
    /// Dials that reached somebody else.
    pub wrong_peers: u32,
    /// Calls that were answered.
    pub answers: u32,
}

/// Runs one story.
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
