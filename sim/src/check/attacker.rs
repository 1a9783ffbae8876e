//! A simulated attacker on the network, which can read every datagram and send any bytes from any
//! address.

use super::World;
use crate::node::Captured;

impl World {
    /// Returns the datagrams that were sent since the last call, in order. The first call begins
    /// the capture, and returns none.
    ///
    /// # Panics
    /// Before [`World::cluster`].
    pub fn capture(&self) -> Vec<Captured> {
        self.engine().state().udp.wiretap.replace(Vec::new()).unwrap_or_default()
    }

    /// Delivers `datagram` after 10 µs, regardless of network faults. The oracles (invariant
    /// checks) stay strict, so the test fails if a node accepts a forgery.
    ///
    /// # Panics
    /// Before [`World::cluster`].
    pub fn inject(&self, datagram: Captured) {
        datagram.inject(&mut self.engine().state().env);
    }
}
