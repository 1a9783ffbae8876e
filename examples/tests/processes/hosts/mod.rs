//! Runs agents on the emulated hosts of `chinwag_hosts`.
//!
//! If this system does not allow those, each test prints a line and is skipped.
//! `what_this_host_allows` prints its line even when output is captured.

mod addresses;
mod backoff;
mod overheard;
mod stories;

use std::ops::Deref;

use chinwag_agent::process::{Agent, Program};
use chinwag_agent::runtime::Kind;
use chinwag_hosts::{Hosts, addr};

use crate::common::{Cluster, program, within};

/// The port of every agent.
const PORT: u16 = 7946;

/// Emulated hosts on which agents can be started.
struct Network(Hosts);

impl Deref for Network {
    type Target = Hosts;

    fn deref(&self) -> &Hosts {
        &self.0
    }
}

fn listen(at: u8) -> String {
    format!("{}:{PORT}", addr(at))
}

impl Network {
    /// Creates hosts 1 to `count`. Prints the reason and returns `None` if this system cannot.
    #[expect(clippy::print_stdout, reason = "the line that says what is skipped")]
    fn of(count: u8) -> Option<Self> {
        let made = Hosts::new(count).map(Self);
        made.inspect_err(|reason| println!("skipped: hosts in network namespaces: {reason}")).ok()
    }

    /// Starts an agent that listens at `listen(at)` on the host at index `place`.
    async fn start(&self, cluster: &mut Cluster, place: usize, id: u64, at: u8, seeds: &[&str]) {
        let program = self.program(place);
        cluster.start_as(&program, id, &listen(at), seeds, &["--insecure"]).await;
    }

    /// Starts agent `at` with the preset `wan` on host `at`. It joins the agent `seed`.
    async fn start_far(&self, at: u8, seed: u8, runtime: Kind) -> Agent {
        let own = listen(at);
        let seed = listen(seed);
        let line = format!("--id {at} --listen {own} --seed {seed} --preset wan --json --tethered");
        let args =
            Vec::from_iter(line.split(' ').chain(["--insecure", "--runtime", runtime.name()]));
        let program = self.program(usize::from(at - 1));
        within("it listens", Agent::start_like(&program, at.into(), &args)).await
    }

    /// Returns the program that runs an agent on the host at index `place`.
    fn program(&self, place: usize) -> Program {
        program().started_by("nsenter", &[&self.entry(place)])
    }

    /// Starts agent n on host n for all hosts, with the first two as seeds.
    async fn agents(&self) -> Cluster {
        let mut cluster = Cluster::empty();
        for (place, at) in (1..).take(self.count()).enumerate() {
            self.start(&mut cluster, place, at.into(), at, &[&listen(1), &listen(2)]).await;
        }
        cluster
    }
}
