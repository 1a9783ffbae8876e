//! An attacker on the network, who reads every datagram and sends any bytes from any address.

use super::World;
use crate::node::Captured;

impl World {
    /// Returns the datagrams that were sent since the last call, in order. The first call begins
    /// the capture, and returns none.
    ///
    /// # Panics
    /// Before [`World::cluster`].
    pub fn capture(&self) -> Vec<Captured> {
        self.engine().state().wiretap.replace(Vec::new()).unwrap_or_default()
    }

    /// Delivers a datagram after 10 µs, whatever faults the network has. The oracles excuse nothing
    /// because of it: the test fails if a node believes a forgery.
    ///
    /// # Panics
    /// Before [`World::cluster`].
    pub fn inject(&self, datagram: Captured) {
        self.engine().state().inject(datagram);
    }
}
