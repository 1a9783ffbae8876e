//! What look-ups of names find, at either level.

use std::net::SocketAddr;

use super::{FIRST_PORT, Network, addr};
use crate::fault::Answers;
use crate::fault::conditions::Conditions;

/// Hosts whose names every node is given as seeds: the first so many.
pub(crate) const SEEDS: u32 = 8;

impl Network {
    /// A look-up begins on a host in these conditions. Returns whether it fails, and how it is
    /// answered if it does not.
    pub(crate) fn look_up(&mut self, conditions: &mut Conditions) -> (bool, Option<Answers>) {
        conditions.lookups += 1;
        let (fails, answers) = (conditions.fails_lookups(), conditions.answers());
        let family = if fails { Some("lookup") } else { answers.map(Answers::family) };
        family.into_iter().for_each(|family| self.count_fault(family));
        (fails, answers)
    }

    /// Returns what `host`, which listens on `port`, finds under the name at `place` of `names`.
    /// `answers` are those that its look-up began with, and it has begun so many `lookups`.
    pub(crate) fn resolve(
        &self,
        (host, port): (u32, u16),
        (answers, lookups): (Option<Answers>, u32),
        names: &[SocketAddr],
        place: usize,
    ) -> Vec<SocketAddr> {
        match answers {
            Some(Answers::Partial) if (place + host as usize) % 2 == 1 => Vec::new(),
            Some(Answers::Changing) => vec![names[(place + lookups as usize) % names.len()]],
            Some(Answers::Foreign) => {
                let nobody = u32::try_from(self.nodes).unwrap_or(0) + SEEDS;
                vec![self.addresses.home(host, port), addr(nobody, FIRST_PORT)]
            }
            _ => vec![names[place]],
        }
    }
}
