//! Steps of the guide beside *sick* voters: live members whose disk hangs or has failed, or whose
//! link to one replica is cut.

use std::time::Duration;

use chinwag_sim::secs;
use futures_lite::future::zip;

use super::Operator;
use super::changes::Change;
use super::faults::Fault;
use super::sites::host_of;
use crate::deployment::{End, id_of};
use crate::switched::DiskState;

/// The time in which a replica gets ready after a step.
const READY_TIME: Duration = secs(30);

/// The time in which a healthy majority serves.
const SERVING_TIME: Duration = secs(20);

/// The time for which a link is cut during a step. It outlasts `READY_TIME`.
const CUT_TIME: Duration = secs(55);

#[derive(Clone, Copy, Debug)]
enum Step {
    Add(usize),
    InterruptedJoin,
    Restart(End),
    EmptyDisk(End),
    ReplaceHost,
    Retire,
}

/// One voter of the latest roster.
struct Seat {
    host: u32,
    /// Whether the host runs with the storage that the roster lists, and is not sick. It may still
    /// be joining, so a replica that waits in the roster excuses nothing.
    is_healthy: bool,
}

fn is_majority_healthy(seats: &[Seat]) -> bool {
    2 * seats.iter().filter(|it| it.is_healthy).count() > seats.len()
}

impl Operator {
    /// Makes one step while a minority gets sick, judges the store, and then repairs it. Returns
    /// whether a replica had to wait for the repair.
    pub(super) async fn step_beside_sick_voters(&self) -> bool {
        let world = &self.deployment.world;
        let end = self.draw(&[End::Leave, End::Crash]);
        let step = self.draw(&[
            Step::Add(1),
            Step::Add(1),
            Step::Add(2),
            Step::InterruptedJoin,
            Step::Restart(end),
            Step::EmptyDisk(end),
            Step::EmptyDisk(end),
            Step::ReplaceHost,
            Step::Retire,
        ]);
        let mut sick = self.some(1 + self.draw(&[1, 1, 2]).min((self.count() - 1) / 2));
        let host = sick.remove(0);
        let fault = self.draw(&[None, None, None, Some(Fault::Delay), Some(Fault::PowerCut)]);
        if fault == Some(Fault::PowerCut) {
            self.site_users.note_disorder();
        }
        self.note(&format!("{step:?} with {fault:?}, of {:?}", self.replicas.borrow()));
        let peers = [host, self.unused.get()];
        let sicken = async {
            let mut cut_until = world.now();
            for &voter in &sick {
                // The step begins after a second, and a join takes a fraction of one.
                let during = 1_000 + u64::from(world.choose(self.draw(&[150, 400, 1_500])));
                self.pause(&[0, during, during]).await;
                if self.sicken(voter, self.draw(&peers), CUT_TIME) {
                    cut_until = world.now() + CUT_TIME;
                }
            }
            cut_until
        };
        let suffer = async {
            if let Some(fault) = fault {
                self.suffer(fault, Change::ScaleOut).await;
            }
        };
        let (cut_until, _) = zip(sicken, zip(suffer, self.take_step(step, host))).await;
        let has_waited = self.judge_beside(&sick).await;
        self.note("repair");
        for voter in sick {
            self.deployment.disks.set_state(id_of(voter), DiskState::Working);
        }
        world.run_for(cut_until.saturating_sub(world.now())).await;
        self.recovers(Vec::new()).await;
        has_waited
    }

    pub(super) async fn sicken_for(&self, host: u32, time: Duration) {
        let others = Vec::from_iter((0..self.unused.get()).filter(|it| *it != host));
        self.sicken(host, self.draw(&others), time);
        self.deployment.world.run_for(time).await;
        self.deployment.disks.set_state(id_of(host), DiskState::Working);
    }

    /// Breaks the disk of `host`, or its link to `peer` for `time`, or both. Returns whether the
    /// link is cut.
    fn sicken(&self, host: u32, peer: u32, time: Duration) -> bool {
        let is_cut = self.draw(&[false, false, true]);
        if is_cut {
            self.note(&format!("cut {host} from {peer} for {time:?}"));
            self.deployment.world.now_goes_wrong().lasting(time).partition([host], [peer]);
        }
        if !is_cut || self.draw(&[false, false, true]) {
            let state = self.draw(&DiskState::SICK);
            self.note(&format!("the disk of {host} is {state:?}"));
            self.deployment.disks.set_state(id_of(host), state);
        }
        is_cut
    }

    async fn take_step(&self, step: Step, host: u32) {
        self.pause(&[1_000]).await;
        match step {
            Step::Add(count) => self.add(count).await,
            Step::InterruptedJoin => self.interrupt_join().await,
            Step::Restart(end) => {
                self.stop(&[host], end).await;
                self.start(&[host]).await;
            }
            Step::EmptyDisk(end) => self.empty_disk(host, end).await,
            Step::ReplaceHost => self.replace_host(host).await,
            Step::Retire => {
                self.note_departure(&[host]);
                self.retire(host).await;
            }
        }
    }

    /// Checks the replicas that are not `sick`. Returns whether one of them has to wait.
    async fn judge_beside(&self, sick: &[u32]) -> bool {
        let deployment = &self.deployment;
        let mut healthy = self.replicas.borrow().clone();
        healthy.retain(|host| !sick.contains(host));
        deployment.within(READY_TIME, || healthy.iter().all(|it| deployment.is_ready(*it))).await;
        let (ready, waiting): (Vec<u32>, Vec<u32>) =
            healthy.iter().partition(|host| deployment.is_ready(**host));
        for &host in &waiting {
            let needed = self.sick_voters_needed_by(host, sick);
            if needed.is_empty() {
                self.fail(&format!("a replica waits without need: host {host}"));
            }
            // A replica that has lost its vote while it ran stays ready, and has no reason to show.
            let is_named = deployment.awaited_by(host).iter().any(|it| needed.contains(it));
            if !is_named && !deployment.store(host).is_ready() {
                self.fail(&format!("a replica hides its reason: host {host} needs {needed:?}"));
            }
        }
        let serves = async || {
            if is_majority_healthy(&self.seats(sick)) {
                for host in &ready {
                    self.uses_quorum(*host).await?;
                }
            }
            Ok::<(), String>(())
        };
        if let Err(why) = self.retrying(SERVING_TIME, serves).await {
            self.fail(&format!("a healthy majority fails: {why}"));
        }
        !waiting.is_empty()
    }

    /// Returns the sick voters without which `host` could miss a write: all of them if no majority
    /// is healthy, and otherwise those of its site if it is outside the roster and no majority
    /// there is.
    fn sick_voters_needed_by(&self, host: u32, sick: &[u32]) -> Vec<u32> {
        let mut seats = self.seats(sick);
        let is_seated = seats.iter().any(|it| it.host == host && it.is_healthy);
        if is_majority_healthy(&seats) && !is_seated {
            seats.retain(|it| (self.site)(it.host) == (self.site)(host));
        }
        if is_majority_healthy(&seats) {
            return Vec::new();
        }
        seats.iter().map(|it| it.host).filter(|it| sick.contains(it)).collect()
    }

    fn seats(&self, sick: &[u32]) -> Vec<Seat> {
        let deployment = &self.deployment;
        let replicas = self.replicas.borrow();
        let marks = replicas.iter().filter_map(|host| deployment.agreement(*host));
        let latest = marks.max_by_key(|it| it.roster.number.to_native()).expect("a store exists");
        let mut seats = Vec::new();
        for voter in latest.roster.voters.iter() {
            let host = host_of(voter.0.to_native().into());
            let has_storage = deployment.agreement(host).is_some_and(|it| it.storage == voter.1);
            let is_healthy = has_storage && replicas.contains(&host) && !sick.contains(&host);
            seats.push(Seat { host, is_healthy });
        }
        seats
    }
}
