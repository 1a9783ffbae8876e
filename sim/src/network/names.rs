//! Simulated DNS lookups of seed names, for both levels of the simulator.

use std::net::SocketAddr;

use super::{FIRST_PORT, Network, addr};
use crate::base::host::HostId;
use crate::fault::Answers;
use crate::fault::conditions::Conditions;

/// The number of hosts, counted from host 0, whose names every node gets as its seeds.
pub const SEEDS: u32 = 8;

impl Network {
    /// Begins a DNS lookup on a host with these `conditions`, and counts any fault. Returns whether
    /// the lookup fails, and the active fault that alters DNS answers, if any.
    pub fn look_up(&mut self, conditions: &mut Conditions) -> (bool, Option<Answers>) {
        conditions.lookups += 1;
        let fails = conditions.fails_lookups();
        let answers = conditions.answers();
        let family = if fails { Some("lookup") } else { answers.map(Answers::family) };
        if let Some(family) = family {
            self.count_fault(family);
        }

        (fails, answers)
    }

    /// Returns the addresses that `host`, which listens on `port`, gets for the name whose correct
    /// address is `names[place]`. `answers` is the DNS fault that was active when the lookup began,
    /// and `lookups` is the number of lookups that the host has begun.
    pub fn resolve(
        &self,
        (host, port): (HostId, u16),
        (answers, lookups): (Option<Answers>, u32),
        names: &[SocketAddr],
        place: usize,
    ) -> Vec<SocketAddr> {
        match answers {
            Some(Answers::Partial) if (place + host.index()) % 2 == 1 => Vec::new(),
            Some(Answers::Changing) => vec![names[(place + lookups as usize) % names.len()]],
            Some(Answers::Foreign) => {
                let nobody = u32::try_from(self.nodes).unwrap_or(0) + SEEDS;
                vec![self.addresses.home(host, port), addr(HostId::new(nobody), FIRST_PORT)]
            }
            _ => vec![names[place]],
        }
    }
}
