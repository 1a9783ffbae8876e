//! Runs each project's membership machine with the same number of members and the same input.
//!
//! The peers are scripted, and send datagrams in each project's own format. There is no network and
//! time does not advance. Only the machine is measured, including the polls for its output.

mod bench;
pub mod child;

use chinwag_core::membership::Config;

pub use self::bench::{Kind, Peers, main};
pub use crate::machines::membership::UPDATES;
use crate::machines::membership::{Node, SEED, ping, updates};
use crate::table::Role;

/// A machine that knows a number of members.
pub trait Machine {
    /// Returns a datagram that reports [`UPDATES`] members from `first` on as alive at
    /// `incarnation`.
    fn updates(&self, first: u64, incarnation: u32) -> Vec<u8>;

    /// Handles a datagram that needs no reply, and drains the events.
    fn hear(&mut self, datagram: &[u8]);

    /// Returns a datagram that contains only a ping.
    fn ping(&self) -> Vec<u8>;

    /// Handles a ping, and returns the length of the reply in bytes.
    fn answer(&mut self, ping: &[u8]) -> usize;
}

/// The project that a state machine comes from.
#[derive(Clone, Copy, Debug)]
pub struct Make {
    /// The project's name in tables, and on the child's command line.
    pub name: &'static str,
    /// The project's role in the comparison.
    pub role: Role,
    /// Returns a machine that has just learned of so many members.
    pub know: fn(u64) -> Box<dyn Machine>,
}

impl Make {
    /// The machine of `chinwag-core`.
    const CHINWAG: Self =
        Self { name: "chinwag", role: Role::Main, know: |members| Box::new(Chinwag::new(members)) };

    /// Returns a machine that knows `members` members and has finished gossiping about them.
    pub fn start(self, members: u64) -> Box<dyn Machine> {
        let mut machine = (self.know)(members);
        let ping = machine.ping();
        // Replies carry the node's own update until it has been gossiped often enough.
        for _ in 0..200 {
            assert!(machine.answer(&ping) > 0, "{}: a ping is answered", self.name);
        }
        machine
    }
}

struct Chinwag {
    node: Node,
    members: u64,
}

impl Chinwag {
    fn new(members: u64) -> Self {
        Self { node: Node::alone(&Config::lan()).join(members), members }
    }
}

impl Machine for Chinwag {
    fn updates(&self, first: u64, incarnation: u32) -> Vec<u8> {
        updates(SEED + first, self.members, incarnation)
    }

    fn hear(&mut self, datagram: &[u8]) {
        let sent = self.node.answer(datagram);
        debug_assert_eq!(sent, 0, "news is not answered");
    }

    fn ping(&self) -> Vec<u8> {
        ping(SEED)
    }

    fn answer(&mut self, ping: &[u8]) -> usize {
        self.node.answer(ping)
    }
}
