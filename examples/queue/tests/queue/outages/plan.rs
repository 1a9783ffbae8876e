//! [`Plan`]: the faults and the operator's step of one seed, and the hosts that they leave healthy.

use std::time::Duration;

use chinwag::sim::{World, millis, secs};

use super::cluster::{Cluster, Hosts};
use super::faults::{Failure, Kind};

/// A task from the guides.
#[derive(Clone, Debug)]
pub(super) enum Step {
    None,
    Add(u32),
    Restart(u32),
    EmptyDisk(u32),
    /// Retires the host's replica of the store, and stops its node.
    Retire(u32),
    /// Makes these hosts the voters of Raft, after starting the one that is `added`.
    SetVoters {
        voters: Hosts,
        added: Option<u32>,
    },
}

/// All times count from the start of the load.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) step: Step,
    pub(super) step_at: Duration,
    pub(super) failures: [(Duration, Failure); 2],
}

impl Step {
    fn draw(cluster: &Cluster) -> Self {
        let Cluster { world, count, .. } = cluster;
        match world.choose(7) {
            0 => Self::None,
            1 => Self::Restart(world.choose(*count)),
            2 => Self::EmptyDisk(world.choose(*count)),
            3 => {
                let mut voters = Hosts::from_iter(0..4);
                voters.remove(&world.choose(3));
                Self::SetVoters { voters, added: (*count == 3).then_some(3) }
            }
            4 if *count == 5 => Self::SetVoters { voters: (0..5).collect(), added: None },
            // The queue needs three replicas, and the hosts 0 to 2 vote for leases.
            5 if *count == 5 => Self::Retire(3 + world.choose(2)),
            4 => Self::Restart(cluster.leader),
            _ => Self::Add(*count),
        }
    }

    /// Returns the host on which the step starts a process.
    pub(super) fn started_host(&self) -> Option<u32> {
        match *self {
            Self::Add(host) | Self::Restart(host) | Self::EmptyDisk(host) => Some(host),
            Self::SetVoters { added, .. } => added,
            Self::None | Self::Retire(_) => None,
        }
    }
}

impl Plan {
    /// Draws a plan whose faults alone leave a majority. Together with the step they may not.
    pub(super) fn draw(cluster: &Cluster) -> Self {
        let world = &cluster.world;
        let step = Step::draw(cluster);
        let first_hosts = Hosts::from_iter(0..cluster.count);
        let mut hosts = first_hosts.clone();
        hosts.extend(step.started_host());
        let failure_of = |host| {
            let other = pick(world, hosts.iter().copied().filter(|it| *it != host));
            Failure { host, kind: pick(world, Kind::all(other)) }
        };
        let any_host = || pick(world, hosts.iter().copied());
        // A step takes from milliseconds to seconds, and a fault takes seconds to be noticed.
        let any_time = || {
            let span = pick(world, [30, 300, 3_000, 12_000]);
            secs(1) + millis(world.choose(span).into())
        };
        loop {
            let first = pick(world, [cluster.leader, any_host(), any_host()]);
            let second = pick(world, [first, any_host(), any_host(), any_host()]);
            let failures = [first, second].map(|host| (any_time(), failure_of(host)));
            let plan = Self { step: step.clone(), step_at: any_time(), failures };
            if plan.leaves_majority(&first_hosts, &[(0..3).collect(), first_hosts.clone()]) {
                return plan;
            }
        }
    }

    /// Returns the time at which both faults and the step have begun.
    pub(super) fn last_start(&self) -> Duration {
        self.failures.iter().map(|(at, _)| *at).fold(self.step_at, Duration::max)
    }

    /// Returns whether none of `hosts` is faulty, and no link between them.
    pub(super) fn spares(&self, hosts: &Hosts) -> bool {
        self.failures.iter().all(|(_, failure)| match failure.link() {
            Some(ends) => !ends.is_subset(hosts),
            None => !hosts.contains(&failure.host),
        })
    }

    /// Returns the hosts to which `host` has a broken link.
    pub(super) fn cut_from(&self, host: u32) -> Hosts {
        let links = self.failures.iter().filter_map(|(_, failure)| failure.link());
        links.filter(|ends| ends.contains(&host)).flatten().filter(|it| *it != host).collect()
    }

    /// Returns whether some of `hosts` are healthy, connected, and a majority of each of `lists`.
    pub(super) fn leaves_majority(&self, hosts: &Hosts, lists: &[Hosts]) -> bool {
        let subset = |mask: u32| hosts.iter().copied().filter(|it| (mask >> it) & 1 == 1).collect();
        let masks = 0..2 << hosts.last().copied().unwrap_or_default();
        masks.map(subset).any(|it| self.spares(&it) && is_majority(&it, lists))
    }
}

/// Returns whether `hosts` include more than half of each of `lists`.
pub(super) fn is_majority(hosts: &Hosts, lists: &[Hosts]) -> bool {
    lists.iter().all(|list| 2 * list.intersection(hosts).count() > list.len())
}

pub(super) fn pick<T>(world: &World, options: impl IntoIterator<Item = T>) -> T {
    let mut options = Vec::from_iter(options);
    options.swap_remove(world.choose(options.len().try_into().expect("they are few")) as usize)
}
