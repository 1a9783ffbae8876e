//! [`Story`]: draws an operator's acts and the faults, and records the excuses that they give.
//!
//! The excuses follow from what the story does and from how `run` ends. None is taken from a metric
//! or a log, because a defect could then excuse itself.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use chinwag_leases::limits::TERM_DEFAULT;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, millis, secs};
use chinwag_tests::wait::{holds_by, until};
use futures_util::future::{join, join_all};

use super::super::table::{Rows, Table};
use super::fleet::{Fleet, Place, Settings};
use super::ledger::{Excuse, Ledger};
use super::releases::{Release, Shape};
use super::workload::{FIRST_COMMITTED, Workload};
use super::{HOSTS, SLOTS};

/// The time after an outage of the voters or of a holder in which leases can still be lost for it.
const AFTERMATH: Duration = TERM_DEFAULT.saturating_mul(2);

/// The time that a save takes in a healthy table.
const TABLE_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
enum Act {
    /// Stops all nodes, and starts them again.
    StopAll,
    /// Rolls the other one of the two good releases out.
    RollOut,
    /// Rolls the faulty release out to some nodes, and back.
    RollBack,
    ScaleToOne,
    /// Fails a condition that the slots need, on all nodes.
    FailCondition,
    /// Only a host's fault happens.
    Nothing,
}

pub(super) struct Story {
    world: World,
    settings: Settings,
    fleet: Fleet,
    /// The good release that runs between the acts.
    release: Release,
    /// Whether anything in the present act stands in the way of a save or a hand-over.
    may_fail_run: Cell<bool>,
    /// The time at which all faults so far have ended.
    calm_at: Cell<Duration>,
}

impl Story {
    pub(super) async fn begin(world: &World, place: Place, voters: u32) -> Self {
        let table = Table::default();
        table.rows().delay = TABLE_DELAY;
        let settings =
            Settings { place, table, voters, workload: Workload::new(Ledger::new(world)) };

        let story = Self {
            world: world.clone(),
            fleet: Fleet::start_all(world, settings.clone()).await,
            settings,
            release: Release::First,
            may_fail_run: Cell::new(false),
            calm_at: Cell::default(),
        };
        story.settle().await;
        story
    }

    /// Draws an act and the troubles around it, carries it out, and waits until all is well again.
    pub(super) async fn act(&mut self) {
        use Act::{FailCondition, Nothing, RollBack, RollOut, ScaleToOne, StopAll};
        let acts =
            [StopAll, StopAll, RollOut, RollBack, ScaleToOne, FailCondition, Nothing, Nothing];
        let act = pick(&self.world, acts);
        if matches!(act, RollOut) {
            let is_first = self.release == Release::First;
            self.release = if is_first { Release::Renamed } else { Release::First };
        }

        self.note(format_args!("{act:?}"));
        self.may_fail_run.set(false);
        if self.one_in(3) {
            self.reshape_a_slot();
        }
        if self.one_in(3) {
            self.trouble_the_checkpoints();
        }
        self.run_up_to(secs(3)).await;

        let meets_fault = self.one_in(4);
        let fault = async {
            if meets_fault && !matches!(act, Nothing) {
                self.run_up_to(secs(10)).await;
                self.break_a_host_during_an_act();
            }
        };
        join(self.carry_out(act), fault).await;
        self.settle().await;

        for slot in 0..SLOTS {
            self.ledger().of(slot).assert_excused();
        }
    }

    pub(super) fn check_commits(&self) {
        self.settings.workload.commits().check();
    }

    async fn carry_out(&self, act: Act) {
        match act {
            Act::StopAll => self.stop_all().await,
            Act::RollOut => self.roll(self.release, &self.hosts()).await,
            Act::RollBack => {
                let mut hosts = self.hosts();
                hosts.truncate(1 + self.world.choose(HOSTS) as usize);
                self.roll(Release::Faulty, &hosts).await;

                // A host that has crashed meanwhile may have started the faulty release too.
                hosts = self.hosts();
                hosts.retain(|host| {
                    self.fleet.on(*host).is_none_or(|it| it.release != self.release)
                });
                self.roll(self.release, &hosts).await;
            }
            Act::ScaleToOne => self.scale_to_one().await,
            Act::FailCondition => self.fail_condition().await,
            Act::Nothing => _ = self.break_a_host(),
        }
    }

    /// Ends all troubles, and waits until all nodes are ready, and all slots are served and saved.
    async fn settle(&self) {
        let world = &self.world;
        world.run_for(self.calm_at.get().saturating_sub(world.now())).await;
        self.end_troubles();

        for host in 0..HOSTS {
            self.fleet.start(host).await;
        }
        let are_ready = async || (0..HOSTS).all(|host| self.fleet.is_ready(host));
        until(world, world.now() + secs(120), millis(200), "all nodes are ready", are_ready).await;

        let since = world.now();
        let is_served = |slot| self.ledger().of(slot).seen.is_some_and(|(at, _)| at > since);
        let are_served = async || (0..SLOTS).all(is_served);
        until(world, since + secs(60), millis(200), "all slots are served", are_served).await;

        if self.settings.place != Place::Nowhere {
            let tips = Vec::from_iter((0..SLOTS).map(|slot| (slot, self.ledger().of(slot).tip)));
            let is_saved = |(slot, tip): &(u32, usize)| self.ledger().of(*slot).saved.1 >= *tip;
            let are_saved = async || tips.iter().all(is_saved);
            until(world, world.now() + secs(30), millis(200), "all is saved", are_saved).await;
        }
    }
}

/// # The operator's acts
impl Story {
    async fn stop_all(&self) {
        let skews = [Duration::ZERO, millis(1), millis(30), millis(500), secs(3), secs(10)];
        let skew = self.up_to(pick(&self.world, skews));
        for slot in 0..SLOTS {
            self.ledger().of(slot).saved_only_on = None;
        }
        self.stop_in_turn(&self.hosts(), skew).await;
        if self.settings.place == Place::Nowhere {
            self.excuse_all(Excuse::NoHeir, self.world.now());
        }

        let mut hosts = self.hosts();
        let late = if self.one_in(3) { hosts.pop() } else { None };
        self.run_up_to(secs(6)).await;
        join_all(hosts.iter().map(|host| self.fleet.start(*host))).await;

        let Some(late) = late else { return };
        for slot in 0..SLOTS {
            let mut lineage = self.ledger().of(slot);
            if lineage.saved_only_on == Some(late) {
                lineage.excuse(Excuse::LateReplica, self.world.now());
            }
        }
        self.world.run_for(secs(10)).await;
        self.fleet.start(late).await;
    }

    /// Replaces the processes of `hosts` by `release`, one after the other.
    async fn roll(&self, release: Release, hosts: &[u32]) {
        self.fleet.install(release);
        for &host in hosts {
            self.stop(host).await;
            if self.is_majority_among(&[host]) {
                self.excuse_all(Excuse::LostLease, self.world.now() + AFTERMATH);
            }
            self.fleet.start(host).await;

            // The faulty release never gets ready, and its operator goes on all the same.
            let is_ready = async || self.fleet.is_ready(host);
            let deadline = self.world.now() + secs(12);
            let _is_ready = holds_by(&self.world, deadline, millis(100), is_ready).await;
            self.run_up_to(secs(3)).await;
        }
    }

    /// Leaves only the first host running for a while. It is a voter.
    async fn scale_to_one(&self) {
        let others = Vec::from_iter(1..HOSTS);
        let skew = self.up_to(pick(&self.world, [millis(1), secs(2)]));
        self.stop_in_turn(&others, skew).await;
        self.run_up_to(secs(15)).await;

        if self.is_majority_among(&others) {
            self.excuse_all(Excuse::LostLease, self.world.now() + AFTERMATH);
        }
    }

    async fn fail_condition(&self) {
        let running = (0..HOSTS).filter_map(|host| self.fleet.on(host));
        let conditions = Vec::from_iter(running.map(|running| running.condition));
        for condition in &conditions {
            condition.set_waiting("it is down");
        }

        self.run_up_to(secs(20)).await;
        for condition in &conditions {
            condition.set_ready();
            self.run_up_to(secs(2)).await;
        }
    }

    /// Terminates `hosts`, each `skew` after the one before, and waits until they have ended.
    async fn stop_in_turn(&self, hosts: &[u32], skew: Duration) {
        let stop = async |(place, host): (u32, &u32)| {
            self.world.run_for(skew * place).await;
            self.stop(*host).await;
        };
        join_all((0..).zip(hosts).map(stop)).await;
    }

    async fn stop(&self, host: u32) {
        let began = self.world.now();
        let carried = self.slots_that_may_be_on(host);
        self.note(format_args!("host {host} stops"));
        let Some(error) = self.fleet.stop(host).await else { return };
        self.note(format_args!("`run` fails on host {host}: {error}"));
        assert!(self.may_fail_run.get(), "`run` fails without a cause, on host {host}: {error}");

        for slot in carried.into_iter().chain(self.slots_that_may_be_on(host)) {
            // The next holder can find the loss before the process has ended.
            let mut lineage = self.ledger().of(slot);
            lineage.forgive_since(began);
            lineage.excuse(Excuse::FailedRun, self.world.now());
        }
    }
}

/// # Faults
impl Story {
    fn reshape_a_slot(&self) {
        let odd_slots = [
            (0, Shape::Padded(300_000)),
            (FIRST_COMMITTED, Shape::Padded(300_000)),
            (0, Shape::Padded(1_100_000)),
            (0, Shape::Unencodable),
            (FIRST_COMMITTED, Shape::Unencodable),
        ];
        let (slot, shape) = pick(&self.world, odd_slots);
        self.note(format_args!("slot {slot} becomes {shape:?}"));
        self.settings.workload.set_odd_slot(Some((slot, shape)));

        // Without a majority of the store, only a state that fits one value can be saved.
        let needs_parts = matches!(shape, Shape::Padded(1_000_000..));
        if shape == Shape::Unencodable || (needs_parts && self.settings.place == Place::Store) {
            self.may_fail_run.set(true);
        }
    }

    fn trouble_the_checkpoints(&self) {
        let world = &self.world;
        match self.settings.place {
            Place::Nowhere => return,
            Place::Table => {
                let mut rows = self.settings.table.rows();
                match world.choose(4) {
                    0 => rows.is_down = true,
                    1 => rows.broken = Some(world.choose(SLOTS)),
                    2 => rows.load_delay = self.up_to(secs(6)),
                    _ => rows.delay = self.up_to(secs(12)),
                }

                let Rows { is_down, broken, load_delay, delay, .. } = *rows;
                let times = format!("loads take {load_delay:?}, and saves {delay:?}");
                self.note(format_args!("the table: down {is_down}, broken {broken:?}, {times}"));
            }
            Place::Store => {
                let fault = DiskFault::SlowSyncs(pick(world, [millis(300), secs(3), secs(60)]));
                let fault = if self.one_in(3) { DiskFault::Full } else { fault };
                let time = secs(5) + self.up_to(secs(20));
                self.calm_at.set(self.calm_at.get().max(world.now() + time));
                for host in &self.hosts()[..=world.choose(HOSTS) as usize] {
                    self.note(format_args!("the disk of host {host} is {fault:?} for {time:?}"));
                    world.now_goes_wrong().lasting(time).disk(*host, fault);
                }
            }
        }
        self.may_fail_run.set(true);
    }

    fn end_troubles(&self) {
        self.settings.workload.set_odd_slot(None);

        let mut rows = self.settings.table.rows();
        rows.is_down = false;
        rows.broken = None;
        rows.delay = TABLE_DELAY;
        rows.load_delay = Duration::ZERO;
    }

    /// Crashes, pauses or cuts off one host for a while. Returns the time at which that ends.
    fn break_a_host(&self) -> Duration {
        let world = &self.world;
        let host = world.choose(HOSTS);
        let time = secs(1) + self.up_to(secs(12));
        let ends_at = world.now() + time;
        self.calm_at.set(self.calm_at.get().max(ends_at + secs(1)));

        let carried = self.slots_that_may_be_on(host);
        let fault = world.now_goes_wrong().lasting(time);
        let (excuse, until) = match world.choose(3) {
            0 => {
                fault.crash(host);
                (Excuse::Crash, world.now())
            }
            1 => {
                fault.pause(host);
                (Excuse::LostLease, ends_at)
            }
            _ => {
                fault.partition([host], (0..HOSTS).filter(|other| *other != host));
                (Excuse::LostLease, ends_at)
            }
        };

        self.note(format_args!("host {host} is broken for {time:?}: {excuse:?} of {carried:?}"));
        for slot in carried {
            self.ledger().of(slot).excuse(excuse, until);
        }
        if self.is_majority_among(&[host]) {
            self.excuse_all(Excuse::LostLease, ends_at + AFTERMATH);
        }
        ends_at
    }

    /// The act moves slots to the broken host, and may stop a second voter.
    fn break_a_host_during_an_act(&self) {
        let ends_at = self.break_a_host();
        self.excuse_all(Excuse::LostLease, ends_at + AFTERMATH);
        self.may_fail_run.set(true);
    }
}

/// # Excuses and draws
impl Story {
    /// Prints a step of the story, which a failing test shows.
    fn note(&self, step: fmt::Arguments<'_>) {
        println!("seed {}, at {:?}: {step}", self.world.seed(), self.world.now());
    }

    fn ledger(&self) -> &Ledger {
        &self.settings.workload.ledger
    }

    /// Returns the slots that `host` has last served, and those that are on their way.
    fn slots_that_may_be_on(&self, host: u32) -> Vec<u32> {
        let is_elsewhere = |slot| {
            let seen = self.ledger().of(slot).seen;
            seen.is_some_and(|(_, last)| last != host && self.fleet.holds(last, slot))
        };
        (0..SLOTS).filter(|slot| !is_elsewhere(*slot)).collect()
    }

    /// Returns whether no majority of the voters is left without `hosts`.
    fn is_majority_among(&self, hosts: &[u32]) -> bool {
        let voters = self.settings.voters;
        let left = (0..voters).filter(|voter| !hosts.contains(voter)).count();
        left * 2 <= voters as usize
    }

    fn excuse_all(&self, excuse: Excuse, until: Duration) {
        for slot in 0..SLOTS {
            self.ledger().of(slot).excuse(excuse, until);
        }
    }

    /// Returns all hosts, from a drawn one on.
    fn hosts(&self) -> Vec<u32> {
        let first = self.world.choose(HOSTS);
        (first..first + HOSTS).map(|host| host % HOSTS).collect()
    }

    fn one_in(&self, count: u32) -> bool {
        self.world.choose(count) == count - 1
    }

    fn up_to(&self, time: Duration) -> Duration {
        time * (1 + self.world.choose(20)) / 20
    }

    async fn run_up_to(&self, time: Duration) {
        self.world.run_for(self.up_to(time)).await;
    }
}

fn pick<T: Copy, const N: usize>(world: &World, values: [T; N]) -> T {
    values[world.choose(u32::try_from(N).expect("a short list")) as usize]
}
