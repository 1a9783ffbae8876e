//! [`Disks`]: the simulated disks of the hosts, with their latency and faults.

mod slow_syncs;
mod syncs;

use std::collections::BTreeMap;
use std::io;

use self::slow_syncs::SlowSyncs;
pub(super) use self::slow_syncs::SyncTime;
use self::syncs::PendingSyncs;
use super::environment::Environment;
use super::events::Step;
use super::moment::Moment;
use super::timers::Timers;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::record::RecordKind;
use crate::fault::{Cue, DiskFault};
use crate::node::files::{FileId, Files};

/// The most free bytes left when a `Full` fault begins. A few free bytes allow a short write.
const ROOM_MAX: u32 = 64;
/// The most syncs that succeed after a `FailingSyncs` fault begins. The count is random, so that
/// any sync of a commit can be the first to fail.
const GOOD_SYNCS_MAX: u32 = 3;
/// The most writes and syncs that succeed between arming a power cut and the cut itself.
const FUSE_MAX: u32 = 15;

/// The kind of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Open,
    /// An open that may create the file.
    Create,
    Read,
    Write,
    /// A sync of the given file, or of a directory if `None`.
    Sync(Option<FileId>),
}

impl Access {
    const fn cue(self) -> Cue {
        match self {
            Self::Open | Self::Create => Cue::Open,
            Self::Read => Cue::Read,
            Self::Write => Cue::Write,
            Self::Sync(_) => Cue::Sync,
        }
    }
}

/// The disks of all hosts.
pub(crate) struct Disks(Vec<HostDisk>);

impl Disks {
    pub(super) fn new(hosts: usize) -> Self {
        Self(HostId::all(hosts).map(|host| HostDisk { host, ..HostDisk::default() }).collect())
    }

    pub(crate) fn of(&mut self, host: HostId) -> &mut HostDisk {
        &mut self.0[host]
    }

    /// Returns the true time of the last write or sync of `host`.
    pub(super) fn written_at(&self, host: HostId) -> Option<SimTime> {
        self.0[host].written_at
    }

    /// Returns whether `host` has crashed during the current poll, in a write or at a point.
    pub(super) fn has_crashed(&self, env: &Environment, host: HostId) -> bool {
        env.host(host).has_crashed_at_point || self.0[host].fuse == Fuse::Blown
    }

    /// Returns whether a real process would still be stuck in a disk operation: the disk is slow,
    /// or the process has crashed. The task's stream writes must wait meanwhile.
    pub(super) fn holds_up(&self, env: &Environment, host: HostId) -> bool {
        self.has_crashed(env, host) || env.now < self.0[host].blocks_until
    }
}

/// The disk of one host.
#[derive(Debug, Default)]
pub(crate) struct HostDisk {
    host: HostId,
    pub(crate) files: Files,
    /// The active faults of this disk, by fault number.
    faults: BTreeMap<usize, DiskFault>,
    /// The true (simulator) time at which the disk finishes all its operations.
    idle_at: SimTime,
    /// The true time until which the disk blocks the thread of the process.
    blocks_until: SimTime,
    /// The number of running `Disk::unblock` calls. Operations inside them do not block the thread.
    pub(crate) unblocked: u32,
    slow_syncs: SlowSyncs,
    fuse: Fuse,
    /// The number of syncs that will still succeed under [`DiskFault::FailingSyncs`].
    good_syncs: u32,
    pending_syncs: PendingSyncs,
    /// The true time of the last write or sync.
    written_at: Option<SimTime>,
    /// Whether a fault has failed an operation of the current process.
    pub(super) has_failed: bool,
}

/// The state of a power cut that is triggered by a disk write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fuse {
    #[default]
    None,
    /// Armed: fault number `crash` cuts the power after `writes` more writes and syncs succeed.
    Lit { crash: usize, writes: u32 },
    /// The power is off. The writing task runs until it yields, but cannot use the disk or write to
    /// a stream.
    Blown,
}

impl HostDisk {
    /// Runs `act` on the files, and applies the disk's faults and latency.
    pub(super) fn access<T>(
        &mut self,
        env: &mut Environment,
        access: Access,
        act: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        self.begin_access(env, access)?;

        let result = act(&mut self.files);
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull) {
            self.record_failure(env);
        }
        result
    }

    /// Applies the faults and the latency to one operation. Fails if it must not happen.
    fn begin_access(&mut self, env: &mut Environment, access: Access) -> io::Result<()> {
        if !matches!(access, Access::Open | Access::Read) {
            self.written_at = Some(env.now);
            self.burn_fuse(env);
        }
        if self.fuse == Fuse::Blown {
            return Err(crashed());
        }

        let is_sync = matches!(access, Access::Sync(_));
        self.wait_for_operation(env);
        if is_sync {
            self.wait_for_sync(env);
        }

        let fails_once = is_used_by_process() && env.cue(self.host, access.cue()).is_some();
        if fails_once || self.fails(access) {
            if let Access::Sync(Some(id)) = access {
                self.files.fail_sync(id);
            }
            self.record_failure(env);
            return Err(io::Error::other("the simulated disk fails"));
        }

        if is_sync {
            self.begin_sync(env);
        }
        Ok(())
    }

    fn has(&self, fault: DiskFault) -> bool {
        self.faults.values().any(|begun| *begun == fault)
    }

    /// Returns whether an active fault makes this operation fail. A sync uses up one `good_syncs`.
    fn fails(&mut self, access: Access) -> bool {
        if self.has(DiskFault::Failing) {
            return true;
        }
        if !matches!(access, Access::Sync(_)) || !self.has(DiskFault::FailingSyncs) {
            return false;
        }

        let fails = self.good_syncs == 0;
        self.good_syncs = self.good_syncs.saturating_sub(1);
        fails
    }

    fn record_failure(&mut self, env: &mut Environment) {
        self.has_failed = true;
        if is_used_by_process() {
            env.cue(self.host, Cue::DiskFailure);
        }
    }

    /// Adds the latency of one operation, if the disk is slow. It blocks the thread of the process,
    /// or inside `Disk::unblock` only delays the awaiting task.
    fn wait_for_operation(&mut self, env: &mut Environment) {
        let latencies = self.faults.values().filter_map(|fault| match fault {
            DiskFault::Slow(time) => Some(*time),
            _ => None,
        });
        let Some(latency) = latencies.max() else { return };

        self.idle_at = self.idle_at.max(env.now) + latency;
        if self.unblocked == 0 {
            self.blocks_until = self.blocks_until.max(self.idle_at);
            env.stall(self.host, self.idle_at.since(env.now));
        }
    }

    /// Keeps the sync that begins now at risk until it returns.
    fn begin_sync(&mut self, env: &mut Environment) {
        let now = env.now;
        let is_unblocked = self.unblocked > 0;
        let returns_at = if is_unblocked {
            self.idle_at.max(now) + self.slow_syncs.time_of_running_job()
        } else {
            self.blocks_until
        };

        self.pending_syncs.begin(now, returns_at, &self.files);
        if is_unblocked && returns_at > now {
            env.cue(self.host, Cue::SlowSync);
        }
    }

    /// Saves the data of the syncs that block the process. Its code has already seen them succeed,
    /// and may have reported that to the story.
    pub(super) fn save_blocking_syncs(&mut self, now: SimTime) {
        if now < self.blocks_until {
            self.pending_syncs.finish();
        }
    }

    // ---- faults ----

    pub(super) fn begin_fault(&mut self, env: &mut Environment, number: usize, fault: DiskFault) {
        match fault {
            DiskFault::Full => {
                let room = self.draw_up_to(env, ROOM_MAX);
                self.files.set_room(Some(room as usize));
            }
            DiskFault::FailingSyncs => self.good_syncs = self.draw_up_to(env, GOOD_SYNCS_MAX),
            DiskFault::SlowSyncs(time) => self.begin_slow_syncs(number, SyncTime::Exactly(time)),
            _ => {}
        }
        self.faults.insert(number, fault);
    }

    pub(super) fn end_fault(&mut self, env: &mut Environment, timers: &mut Timers, number: usize) {
        self.faults.remove(&number);
        if !self.has(DiskFault::Full) {
            self.files.set_room(None);
        }
        self.end_slow_syncs(env, timers, number);
    }

    fn draw_up_to(&self, env: &mut Environment, most: u32) -> u32 {
        env.choose(Site::Disk, self.host, 0, Odds::up_to(most))
    }

    // ---- power cuts ----

    /// Arms a power cut: fault number `crash` happens at a random one of the next writes.
    pub(super) fn arm_power_cut(&mut self, env: &mut Environment, crash: usize) {
        self.fuse = Fuse::Lit { crash, writes: self.draw_up_to(env, FUSE_MAX) };
    }

    /// Arms a power cut like [`HostDisk::arm_power_cut`], unless one is armed. It favours the first
    /// few writes, so that it also hits a program that seldom writes.
    pub(super) fn arm_early_power_cut(&mut self, env: &mut Environment, crash: usize) {
        if self.fuse == Fuse::None {
            let halvings = self.draw_up_to(env, 3);
            self.fuse = Fuse::Lit { crash, writes: self.draw_up_to(env, FUSE_MAX >> halvings) };
        }
    }

    /// Takes back the power cut of fault `number`, if it still waits for its write.
    pub(super) fn disarm_power_cut(&mut self, number: usize) {
        if matches!(self.fuse, Fuse::Lit { crash, .. } if crash == number) {
            self.fuse = Fuse::None;
        }
    }

    /// Counts a write against an armed power cut.
    fn burn_fuse(&mut self, env: &mut Environment) {
        match self.fuse {
            Fuse::Lit { crash, writes: 0 } => {
                self.fuse = Fuse::Blown;
                env.steps.push_back(Step::Crash(crash));
            }
            Fuse::Lit { crash, writes } => self.fuse = Fuse::Lit { crash, writes: writes - 1 },
            Fuse::None | Fuse::Blown => {}
        }
    }

    /// Closes all files after the process has died. The kernel still completes its syncs.
    pub(super) fn end_process(&mut self, now: SimTime) {
        self.forget_process();
        self.pending_syncs.interrupt(now);
        self.files.close_all();
    }

    /// Closes all files, and loses a random part of the unsynced data. Describes each loss.
    pub(super) fn cut_power(&mut self, env: &mut Environment) -> Vec<String> {
        self.forget_process();

        let mut losses = Vec::new();
        if let Some(earlier) = self.pending_syncs.interrupt(env.now) {
            self.files.roll_back(earlier);
            losses.push("power cut: a sync has not returned".to_owned());
        }
        self.files.close_all();

        let host = self.host;
        for loss in self.files.cut_power(|odds| env.choose(Site::Disk, host, 0, odds)) {
            let text = format!("power cut: {loss}");
            env.record(host, || RecordKind::Note { text: text.clone() });
            losses.push(text);
        }
        losses
    }

    fn forget_process(&mut self) {
        self.idle_at = SimTime::ZERO;
        self.blocks_until = SimTime::ZERO;
        self.slow_syncs.forget_process();
        self.fuse = Fuse::None;
        self.has_failed = false;
    }
}

/// Returns the error of an access by a process that has crashed.
pub(super) fn crashed() -> io::Error {
    io::Error::other("the process that uses the simulated disk has crashed")
}

/// Returns whether the running code is not the story's. The story's own look at a disk must not use
/// up a fault that is meant for the program.
fn is_used_by_process() -> bool {
    Moment::current().is_none_or(|moment| moment.host.is_some())
}
