//! The faults that are injected while the operator makes a change.

use std::time::Duration;

use chinwag::Consistency::{self, LocalQuorum, Quorum};
use chinwag_sim::fault::{self, Quality};
use chinwag_sim::{millis, secs};

use super::changes::Change;
use super::{HOSTS, Operator, Size};
use crate::departures::narrow;
use crate::deployment::End;

/// The bytes that a narrow link carries in a second.
const BANDWIDTH: u32 = 8_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Split,
    PowerCut,
    /// Some replicas receive everything late, and so lag behind.
    Delay,
    /// Some links are narrow, and a user writes more than they carry.
    Backlog,
    /// A disk hangs or fails, or a link is cut.
    Sickness,
}

impl Operator {
    pub(super) fn draw_faults(&self, change: Change) -> Vec<Fault> {
        // Some oracles check these two changes only in episodes with no fault but delays.
        let stays_calm =
            matches!(change, Change::Forget | Change::StopSite) && self.draw(&[true, false, false]);
        // `NewIds` gets only delays. It forgets every voter, which the guide allows only while all
        // disks are available.
        let kinds: &[Fault] = match stays_calm || change == Change::NewIds {
            true => &[Fault::Delay],
            // A power cut could restart a host with its volume, which the others would join.
            false if change == Change::StartWithoutVolumes => {
                &[Fault::Split, Fault::Delay, Fault::Backlog]
            }
            false => &[Fault::Split, Fault::PowerCut, Fault::Delay, Fault::Backlog],
        };
        let mut faults = Vec::new();
        for kind in kinds {
            if self.draw(&[true, false]) {
                faults.push(*kind);
            }
        }
        if self.size == Size::Sick && kinds != [Fault::Delay] {
            faults.push(Fault::Sickness);
        }
        faults
    }

    pub(super) async fn suffer(&self, fault: Fault, change: Change) {
        let (deployment, world) = (&self.deployment, &self.deployment.world);
        let few = self.some(self.draw(&[1, 2, 3]).min(self.count().div_ceil(2)));
        let mut unpowered = self.some(self.draw(&[1, 2, usize::MAX]));
        let old = self.replicas.borrow().clone();
        if fault != Fault::Backlog {
            self.pause(&[0, 20, 1_000, 1_030, 1_100, 1_300, 3_010, 3_050, 3_200, 5_000]).await;
        }
        let time = secs(self.draw(&[2, 6, 20]));
        match fault {
            Fault::Split => {
                let isolates_new = change.has_empty_disks() && self.draw(&[true, false, false]);
                let apart = if isolates_new { old } else { few };
                self.note(&format!("split off {apart:?} for {time:?}"));
                deployment.split(&apart, time);
                world.run_for(millis(1)).await;
                self.users.note_split(Some(apart));
                world.run_for(time - millis(2)).await;
                self.users.note_split(None);
            }
            Fault::PowerCut => {
                self.note(&format!("power cut of {unpowered:?} for {time:?}"));
                deployment.down(unpowered.clone(), End::Crash).await;
                world.run_for(time).await;
                unpowered.retain(|host| self.replicas.borrow().contains(host));
                deployment.up(unpowered).await;
            }
            Fault::Delay => {
                let delay = millis(self.draw(&[10, 100, 400]));
                self.note(&format!("delay {few:?} by {delay:?} for {time:?}"));
                let quality = Quality { delay, jitter: delay, ..Quality::default() };
                let link = fault::Fault::Link { from: (0..HOSTS).collect(), to: few, quality };
                world.now_goes_wrong().lasting(time).fault(link);
            }
            Fault::Sickness => self.sicken_for(few[0], 2 * time).await,
            Fault::Backlog => self.build_backlog(&few, 2 * time).await,
        }
    }

    /// Narrows the links out of one host or site, or those to the hosts `few`, and fills them.
    async fn build_backlog(&self, few: &[u32], time: Duration) {
        let (world, writer) = (&self.deployment.world, self.some(1)[0]);
        let level = if self.has_sites() { self.draw(&[LocalQuorum, Quorum]) } else { Quorum };
        // At `None`, only the writer has the backlog, so a leave must hand it over.
        let level = self.draw(&[level, level, Consistency::None]);
        let is_behind = |host: &u32| match level {
            Consistency::None => *host != writer,
            LocalQuorum => (self.site)(*host) != (self.site)(writer),
            _ => few.contains(host),
        };
        let (to, from): (Vec<_>, Vec<_>) = (0..HOSTS).partition(is_behind);
        self.note(&format!("backlog of {writer} at {level:?} for {to:?} for {time:?}"));
        world.now_goes_wrong().lasting(time).fault(narrow(&from, &to, BANDWIDTH));
        world.run_for(millis(1)).await;
        self.site_users.write_much(&self.deployment, writer, level);
        world.run_for(time).await;
    }
}
