//! Simulated look-ups of the seeds' addresses.

use std::time::Duration;

use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::fault::Answers;

use super::{Hashed, World, WorldEvent};

impl World {
    /// Answers the seed look-up of `node`: at once, later or never, as its active faults decide.
    pub(super) fn look_up(&mut self, node: HostId) {
        let names = self.seeds();
        let host = &mut self.hosts[node];
        let (fails, answers) = self.network.look_up(&mut host.conditions);

        let asked = match answers {
            _ if fails => 0,
            Some(Answers::Never) => return,
            Some(Answers::Slow(after)) => {
                let answer = WorldEvent::Seeds(node, host.generation);
                return self.queue.push(self.now + after, answer);
            }
            // These faults replace the whole list of seed addresses with the answer for a single
            // name, so resolve only the first name.
            Some(Answers::Changing | Answers::Foreign) => 1,
            _ => names.len(),
        };

        let who = (node, host.port);
        let how = (answers, host.conditions.lookups);
        let seeds: Vec<_> =
            (0..asked).flat_map(|place| self.network.resolve(who, how, &names, place)).collect();
        self.input(node, |machine, now| machine.handle_seeds(now, &seeds));
    }

    /// Delivers the result of a slow look-up to `node`, unless process number `generation` has
    /// ended.
    pub(super) fn seeds_come(&mut self, node: HostId, generation: u32) -> Check {
        let host = &self.hosts[node];
        if host.generation != generation || host.machine.is_none() {
            return Ok(());
        }
        if host.conditions.is_paused() {
            // Retry until the process resumes.
            self.queue
                .push(self.now + Duration::from_millis(100), WorldEvent::Seeds(node, generation));
            return Ok(());
        }

        self.hash.add(self.now, Hashed::Notice.at(node), 0);
        let seeds = self.seeds();
        self.feed(node, |machine, now| machine.handle_seeds(now, &seeds))
    }
}
