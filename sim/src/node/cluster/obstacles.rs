//! [`Obstacle`]: the faults that can explain why the start of a host is not complete.

use super::Cluster;
use crate::fault::{Fault, Timed};

/// The reason why a host may be unable to complete its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The host is down or paused, and stays so unless the story acts.
    Stopped,
    /// A fault that will end keeps the host down, or a random one is active anywhere.
    Temporary,
    /// A random fault is active until `calm`. The start may need the host that it has stopped.
    Endless,
}

impl Cluster {
    pub(crate) fn obstacle(&self, host: u32) -> Option<Obstacle> {
        if self.is_down_for_good(host) {
            return Some(Obstacle::Stopped);
        }
        let mut obstacle = self.sites[host as usize].crashed_by.map(|_| Obstacle::Temporary);
        for (number, timed) in self.active_faults() {
            let is_drawn = self.drawn.contains(&number);
            let pauses_host =
                timed.fault == Fault::FullPause(host) && !self.host_faults.contains_key(&number);
            match timed.until {
                u64::MAX if pauses_host => return Some(Obstacle::Stopped),
                u64::MAX if is_drawn && timed.fault.excuses_deaths() => {
                    obstacle.get_or_insert(Obstacle::Endless);
                }
                u64::MAX => {}
                _ if is_drawn || pauses_host => obstacle = Some(Obstacle::Temporary),
                _ => {}
            }
        }
        obstacle
    }

    /// Returns whether the process of `host` has ended, and no restart is planned.
    pub(super) fn is_down_for_good(&self, host: u32) -> bool {
        let site = &self.sites[host as usize];
        if let Some(number) = site.crashed_by {
            return self.plan.faults[number].until == u64::MAX;
        }
        let will_run = site.is_starting || site.supervised.restart_at.is_some();
        site.is_lost || (site.started_in.is_some() && !self.has_process(host) && !will_run)
    }

    /// Returns the faults that have begun and not ended, with their numbers.
    pub(super) fn active_faults(&self) -> impl Iterator<Item = (usize, &Timed)> {
        let all = self.plan.faults.iter().enumerate();
        all.filter(|(number, _)| self.has_begun[*number] && !self.is_over[*number])
    }
}
