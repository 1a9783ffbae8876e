//! The disks of hosts: who may use them, how long that takes, and what goes wrong with them.

use std::collections::BTreeMap;
use std::io;

use super::state::{State, Step};
use crate::base::choices::{Odds, Site};
use crate::base::clock::nanos;
use crate::base::trace::record::RecordKind;
use crate::fault::DiskFault;
use crate::node::files::{FileId, Files};

/// Bytes that a disk still takes at most once it is full, so that a write may be cut short.
const ROOM_MAX: u32 = 64;
/// Syncs that succeed at most before they begin to fail, so that any sync of a commit can be hit.
const GOOD_SYNCS_MAX: u32 = 3;
/// A power cut during a write lets so many writes and syncs succeed before it, at most.
const FUSE_MAX: u32 = 15;

/// Whether an operation changes or syncs anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// A sync of a file, or with `None` of a directory.
    Sync(Option<FileId>),
}

/// The disk of one host.
#[derive(Debug, Default)]
pub(crate) struct HostDisk {
    pub(crate) files: Files,
    /// The faults that have begun, by their numbers.
    faults: BTreeMap<usize, DiskFault>,
    /// The true nanosecond at which it has done all that was asked of it.
    pub(crate) idle_at: u64,
    /// The true nanosecond until which the thread of the process waits for it.
    blocks_until: u64,
    /// Calls of `Disk::unblock` that are running.
    pub(crate) unblocked: u32,
    fuse: Fuse,
    /// Syncs that still succeed under [`DiskFault::FailingSyncs`].
    good_syncs: u32,
}

impl HostDisk {
    fn has(&self, fault: DiskFault) -> bool {
        self.faults.values().any(|begun| *begun == fault)
    }

    /// Returns whether this operation fails.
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

/// A power cut that waits for a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Fuse {
    #[default]
    None,
    /// The crash with this number comes after so many more writes and syncs.
    Lit { crash: usize, writes: u32 },
    /// The power is gone. The task that wrote runs to its next wait, and reaches nothing.
    Blown,
}

impl State {
    /// Does something to the files of `host` on behalf of its process with this number.
    pub(crate) fn access_disk<T>(
        &mut self,
        host: u32,
        process: u32,
        access: Access,
        act: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        let dead = || io::Error::other("the process that uses the simulated disk has crashed");
        if self.is_discarding || self.host_state(host).process != process {
            return Err(dead());
        }
        if access != Access::Read {
            self.burn_fuse(host);
        }
        if self.has_lost_power(host) {
            return Err(dead());
        }
        self.wait_for_disk(host);
        let disk = &mut self.host_state(host).disk;
        if disk.fails(access) {
            if let Access::Sync(Some(id)) = access {
                disk.files.fail_sync(id);
            }
            return Err(io::Error::other("the simulated disk fails"));
        }
        act(&mut disk.files)
    }

    /// Whether the power of `host` has failed within the present poll.
    pub(super) fn has_lost_power(&mut self, host: u32) -> bool {
        self.host_state(host).disk.fuse == Fuse::Blown
    }

    /// Whether a real process would not have come back from its disk yet. What the task goes on to
    /// send has to wait.
    pub(super) fn is_in_disk(&mut self, host: u32) -> bool {
        self.has_lost_power(host) || self.now < self.host_state(host).disk.blocks_until
    }

    /// Has the crash with this number happen at one of the next writes of `host`.
    pub(super) fn light_fuse(&mut self, host: u32, crash: usize) {
        let writes = self.choose(Site::Disk, host, 0, Odds::up_to(FUSE_MAX));
        self.host_state(host).disk.fuse = Fuse::Lit { crash, writes };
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
        self.host_state(host).disk.faults.insert(number, fault);
    }

    pub(super) fn end_disk_fault(&mut self, host: u32, number: usize) {
        let disk = &mut self.host_state(host).disk;
        disk.faults.remove(&number);
        if !disk.has(DiskFault::Full) {
            disk.files.set_room(None);
        }
    }

    /// The process of `host` has died, and with `cuts_power` its host too.
    pub(super) fn crash_disk(&mut self, host: u32, cuts_power: bool) {
        let disk = &mut self.host_state(host).disk;
        (disk.idle_at, disk.blocks_until, disk.fuse) = (0, 0, Fuse::None);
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

    /// Charges one operation of a slow disk to the thread of the process, or to whoever awaits it.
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
            disk.blocks_until = disk.idle_at;
            let time = disk.idle_at - now;
            self.stall(host, time);
        }
    }
}
