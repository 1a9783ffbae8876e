//! Faults of one host that a story requests, or its chaos draws. Swarms and plans have none.

use std::fmt;
use std::time::Duration;

use super::{Action, Fault, OfChaos, Timed, Trigger};
use crate::base::span::rounded;
use crate::base::time::SimTime;

/// A way in which a host dies, or a part of it fails. [`At`](crate::check::At) has a method for
/// each. A host that has died starts again at the end of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostFault {
    /// The process dies, as by `kill -9`. Its host resets its connections and refuses new ones, and
    /// its disk keeps all that was written.
    Kill,
    /// The host loses power. It falls silent, and its disk loses or tears what was not synced.
    PowerOff,
    /// A [`HostFault::PowerOff`] in the middle of the process's disk work. It replaces one of the
    /// next 16 writes and syncs, or happens after a second if that operation does not come.
    PowerOffInWrite,
    /// The disk has a fault, which also affects later processes of the host.
    Disk(DiskFault),
    /// Packets of more than this many bytes are lost on their way to or from the host. Such a
    /// datagram vanishes, and a connection stops at its first such segment until the fault ends.
    LosesPacketsOver(usize),
}

/// A way in which a [`Disk`](crate::disk::Disk) goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskFault {
    /// The disk accepts a few more bytes, and then writes that need space fail with
    /// [`StorageFull`](std::io::ErrorKind::StorageFull). So do writes into a hole that `set_len`
    /// has made. A removed file frees its space once it is closed.
    Full,
    /// Each operation takes this time. It blocks the whole process, unless it runs in
    /// [`Disk::unblock`](crate::disk::Disk::unblock).
    Slow(Duration),
    /// Each operation fails. A failed sync has the [effect](crate::disk#a-failed-sync) that it has
    /// on Linux, and other operations change nothing.
    Failing,
    /// Reads and writes work. Up to three more syncs succeed, and then each one
    /// [fails](crate::disk#a-failed-sync).
    FailingSyncs,
    /// Each sync takes this time, or returns when this fault ends. So with [`Duration::MAX`] the
    /// disk hangs. Reads and writes take no time, and syncs do not wait for each other. A sync
    /// blocks the whole process, unless it runs in [`Disk::unblock`](crate::disk::Disk::unblock).
    SlowSyncs(Duration),
}

impl fmt::Display for HostFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill => f.write_str("is killed"),
            Self::PowerOff => f.write_str("loses power"),
            Self::PowerOffInWrite => f.write_str("loses power while it writes"),
            Self::Disk(DiskFault::Full) => f.write_str("has a full disk"),
            Self::Disk(DiskFault::Slow(time)) => {
                write!(f, "has a disk that takes {:?}", rounded(*time))
            }
            Self::Disk(DiskFault::Failing) => f.write_str("has a failing disk"),
            Self::Disk(DiskFault::FailingSyncs) => f.write_str("has a disk whose syncs fail"),
            Self::Disk(DiskFault::SlowSyncs(Duration::MAX)) => f.write_str("has a disk that hangs"),
            Self::Disk(DiskFault::SlowSyncs(time)) => {
                write!(f, "has syncs that take {:?}", rounded(*time))
            }
            Self::LosesPacketsOver(len) => write!(f, "loses packets of over {len} bytes"),
        }
    }
}

/// A `Fault` or a `HostFault`, with its start and end times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scheduled {
    /// The fault and its times. For a [`HostFault`], this holds the most similar [`Fault`], which
    /// the oracles see instead.
    pub(crate) timed: Timed,
    pub(crate) of_host: Option<HostFault>,
    pub(crate) of_chaos: Option<OfChaos>,
}

impl Scheduled {
    pub(crate) fn of_host(at: SimTime, until: SimTime, node: u32, of_host: HostFault) -> Self {
        let fault = match of_host {
            // The oracles treat a disk fault as a pause: a process stalls while it waits for its
            // disk, and may give up if the disk fails.
            HostFault::Disk(_) => Fault::FullPause(node),
            HostFault::LosesPacketsOver(_) => Fault::IoBlock(node),
            _ => Fault::Crash { node, moves: false, keeps_clock: false },
        };
        Self { timed: Timed { at, until, fault }, of_host: Some(of_host), of_chaos: None }
    }

    pub(crate) fn action(&self) -> Action {
        self.of_chaos.map_or(Action::Plain, |mark| mark.action)
    }

    pub(crate) fn trigger(&self) -> Option<Trigger> {
        self.of_chaos?.trigger
    }

    /// Returns the same fault, `time` later.
    pub(crate) fn delayed_by(mut self, time: Duration) -> Self {
        self.timed.at += time;
        self.timed.until += time;

        if let Some(OfChaos { action: Action::RestartInTurn { before }, .. }) = &mut self.of_chaos {
            *before += time;
        }
        if let Some(OfChaos { trigger: Some(trigger), .. }) = &mut self.of_chaos {
            trigger.before += time;
        }
        self
    }

    fn describe_effect(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(node) = self.timed.fault.node() else { return write!(f, "{}", self.timed.fault) };

        match (self.action(), self.of_host) {
            (Action::LateStart, _) => write!(f, "host {node} starts late"),
            (Action::RestartInTurn { .. }, _) => {
                write!(f, "host {node} leaves in a rolling restart")
            }
            (Action::CutInWrite { .. }, _) => {
                write!(f, "host {node} loses power in one of its next writes")
            }
            (Action::Loss { spare }, _) => {
                write!(f, "host {node} is lost, and then replaced by host {spare}")
            }
            (Action::CutConnection, _) => write!(f, "a connection of host {node} breaks"),
            (Action::FailOperation, _) => write!(f, "host {node} gets one error"),
            (Action::DamageByte { .. }, _) => write!(f, "host {node} has a damaged byte"),
            (Action::StallTasks, _) => write!(f, "host {node} stalls tasks"),
            (Action::VarySyncs, Some(HostFault::Disk(DiskFault::SlowSyncs(time)))) => {
                write!(f, "host {node} has syncs that take up to {:?}", rounded(time))
            }
            (_, Some(of_host)) => write!(f, "host {node} {of_host}"),
            _ => write!(f, "{}", self.timed.fault),
        }
    }
}

impl From<Timed> for Scheduled {
    fn from(timed: Timed) -> Self {
        Self { timed, of_host: None, of_chaos: None }
    }
}

impl fmt::Display for Scheduled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe_effect(f)?;
        if let Some(trigger) = self.trigger() {
            write!(f, " {trigger}")?;
        }
        Ok(())
    }
}
