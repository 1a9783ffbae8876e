//! Simulated disks of hosts: access by processes, latency, and faults.

mod slow_syncs;
mod syncs;

use std::collections::BTreeMap;
use std::io;

use self::slow_syncs::SlowSyncs;
pub(super) use self::slow_syncs::SyncTime;
use self::syncs::PendingSyncs;
use super::moment::Moment;
use super::state::{State, Step};
use crate::base::choices::{Odds, Site};
use crate::base::clock::nanos;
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

/// The disk of one host.
#[derive(Debug, Default)]
pub(crate) struct HostDisk {
    pub(crate) files: Files,
    /// The active faults of this disk, by fault number.
    faults: BTreeMap<usize, DiskFault>,
    /// The true (simulator) time, in nanoseconds, at which the disk finishes all its operations.
    pub(crate) idle_at: u64,
    /// The true time, in nanoseconds, until which the disk blocks the thread of the process.
    blocks_until: u64,
    /// The number of running `Disk::unblock` calls. Operations inside them do not block the thread.
    pub(crate) unblocked: u32,
    slow_syncs: SlowSyncs,
    fuse: Fuse,
    /// The number of syncs that will still succeed under [`DiskFault::FailingSyncs`].
    good_syncs: u32,
    pending_syncs: PendingSyncs,
    /// The true time of the last write or sync, in nanoseconds.
    pub(super) written_at: Option<u64>,
    /// Whether a fault has failed an operation of the current process.
    pub(super) has_failed: bool,
}

impl HostDisk {
    pub(super) fn has_lost_power(&self) -> bool {
        self.fuse == Fuse::Blown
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

impl State {
    /// Runs `act` on the files of `host` for process number `process`, and applies the disk's
    /// faults and latency. Fails if that process has crashed.
    pub(crate) fn access_disk<T>(
        &mut self,
        host: u32,
        process: u32,
        access: Access,
        act: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        let dead = || io::Error::other("the process that uses the simulated disk has crashed");
        let host_state = &self.host_states[host as usize];
        if self.is_discarding || host_state.process != process || host_state.has_crashed_at_point {
            return Err(dead());
        }
        if !matches!(access, Access::Open | Access::Read) {
            self.host_state(host).disk.written_at = Some(self.now);
            self.burn_fuse(host);
        }
        if self.has_crashed(host) {
            return Err(dead());
        }
        self.wait_for_disk(host);
        if let Access::Sync(_) = access {
            self.wait_for_sync(host);
        }
        // The story's own look at a disk must not use up a fault that is meant for the program.
        let is_of_process = Moment::current().is_none_or(|moment| moment.host.is_some());
        let fails_once = is_of_process && self.cue(host, access.cue()).is_some();
        let disk = &mut self.host_state(host).disk;
        if fails_once || disk.fails(access) {
            if let Access::Sync(Some(id)) = access {
                disk.files.fail_sync(id);
            }
            self.record_disk_failure(host, is_of_process);
            return Err(io::Error::other("the simulated disk fails"));
        }
        if self.rules.are_strict() && matches!(access, Access::Sync(_)) {
            self.begin_sync(host);
        }
        let result = act(&mut self.host_state(host).disk.files);
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull) {
            self.record_disk_failure(host, is_of_process);
        }
        result
    }

    fn record_disk_failure(&mut self, host: u32, is_of_process: bool) {
        self.host_state(host).disk.has_failed = true;
        if is_of_process {
            self.cue(host, Cue::DiskFailure);
        }
    }

    /// Keeps the sync that `host` begins now at risk until it returns.
    fn begin_sync(&mut self, host: u32) {
        let now = self.now;
        let disk = &mut self.host_state(host).disk;
        let is_unblocked = disk.unblocked > 0;
        let returns_at = if is_unblocked {
            disk.idle_at.max(now).saturating_add(disk.slow_syncs.time_of_running_job())
        } else {
            disk.blocks_until
        };
        disk.pending_syncs.begin(now, returns_at, &disk.files);
        if is_unblocked && returns_at > now {
            self.cue(host, Cue::SlowSync);
        }
    }

    /// Saves the data of the syncs that block the process of `host`. Its code has already seen them
    /// succeed, and may have told the story.
    pub(super) fn save_blocking_syncs(&mut self, host: u32) {
        let disk = &mut self.host_states[host as usize].disk;
        if self.now < disk.blocks_until {
            disk.pending_syncs.finish();
        }
    }

    /// Returns whether a real process would still be stuck in a disk operation: the disk is slow,
    /// or the process has crashed. The task's stream writes must wait meanwhile.
    pub(crate) fn is_in_disk(&mut self, host: u32) -> bool {
        self.has_crashed(host) || self.now < self.host_state(host).disk.blocks_until
    }

    /// Arms a power cut: fault number `crash` happens at a random one of the next writes of `host`.
    pub(super) fn arm_power_cut(&mut self, host: u32, crash: usize) {
        let writes = self.choose(Site::Disk, host, 0, Odds::up_to(FUSE_MAX));
        self.host_state(host).disk.fuse = Fuse::Lit { crash, writes };
    }

    /// Arms a power cut like [`State::arm_power_cut`], unless one is armed. It favours the first
    /// few writes, so that it also hits a program that seldom writes.
    pub(super) fn arm_early_power_cut(&mut self, host: u32, crash: usize) {
        if self.host_state(host).disk.fuse == Fuse::None {
            let halvings = self.choose(Site::Disk, host, 0, Odds::up_to(3));
            let writes = self.choose(Site::Disk, host, 0, Odds::up_to(FUSE_MAX >> halvings));
            self.host_state(host).disk.fuse = Fuse::Lit { crash, writes };
        }
    }

    /// Takes back the power cut of fault `number`, if it still waits for its write.
    pub(super) fn disarm_power_cut(&mut self, host: u32, number: usize) {
        let fuse = &mut self.host_state(host).disk.fuse;
        if matches!(*fuse, Fuse::Lit { crash, .. } if crash == number) {
            *fuse = Fuse::None;
        }
    }

    pub(super) fn begin_disk_fault(&mut self, host: u32, number: usize, fault: DiskFault) {
        if fault == DiskFault::Full {
            let room = self.choose(Site::Disk, host, 0, Odds::up_to(ROOM_MAX));
            self.host_state(host).disk.files.set_room(Some(room as usize));
        }
        if fault == DiskFault::FailingSyncs {
            let count = self.choose(Site::Disk, host, 0, Odds::up_to(GOOD_SYNCS_MAX));
            self.host_state(host).disk.good_syncs = count;
        }
        if let DiskFault::SlowSyncs(time) = fault {
            self.begin_slow_syncs(host, number, SyncTime::Exactly(time));
        }
        self.host_state(host).disk.faults.insert(number, fault);
    }

    pub(super) fn end_disk_fault(&mut self, host: u32, number: usize) {
        let disk = &mut self.host_state(host).disk;
        disk.faults.remove(&number);
        if !disk.has(DiskFault::Full) {
            disk.files.set_room(None);
        }
        self.end_slow_syncs(host, number);
    }

    /// Closes all files of `host` after its process has died. If `cuts_power` is set, also loses a
    /// random part of the unsynced data.
    pub(super) fn crash_disk(&mut self, host: u32, cuts_power: bool) {
        let disk = &mut self.host_states[host as usize].disk;
        disk.idle_at = 0;
        disk.blocks_until = 0;
        disk.slow_syncs.forget_process();
        disk.fuse = Fuse::None;
        disk.has_failed = false;
        if let Some(earlier) = disk.pending_syncs.interrupt(self.now)
            && cuts_power
        {
            disk.files.roll_back(earlier);
            self.disk_losses.push("power cut: a sync has not returned".into());
        }
        disk.files.close_all();
        if cuts_power {
            let mut files = std::mem::take(&mut disk.files);
            for loss in files.cut_power(|odds| self.choose(Site::Disk, host, 0, odds)) {
                let text = format!("power cut: {loss}");
                self.trace.record(self.now, host, || RecordKind::Note { text: text.clone() });
                self.disk_losses.push(text);
            }
            self.host_state(host).disk.files = files;
        }
    }

    fn burn_fuse(&mut self, host: u32) {
        let fuse = &mut self.host_state(host).disk.fuse;
        match *fuse {
            Fuse::Lit { crash, writes: 0 } => {
                *fuse = Fuse::Blown;
                self.steps.push_back(Step::Crash(crash));
            }
            Fuse::Lit { crash, writes } => *fuse = Fuse::Lit { crash, writes: writes - 1 },
            Fuse::None | Fuse::Blown => {}
        }
    }

    /// Adds the latency of one operation, if the disk is slow. It blocks the thread of the process,
    /// or inside `Disk::unblock` only delays the awaiting task.
    fn wait_for_disk(&mut self, host: u32) {
        let now = self.now;
        let disk = &mut self.host_state(host).disk;
        let slow = disk.faults.values().filter_map(|fault| match fault {
            DiskFault::Slow(time) => Some(nanos(*time)),
            _ => None,
        });
        let Some(time) = slow.max() else { return };
        disk.idle_at = disk.idle_at.max(now).saturating_add(time);
        if disk.unblocked == 0 {
            disk.blocks_until = disk.blocks_until.max(disk.idle_at);
            let time = disk.idle_at - now;
            self.stall(host, time);
        }
    }
}
