//! [`Trigger`]: the condition of a fault that waits for something that a program does.

use std::fmt;
use std::time::Duration;

use crate::base::host::HostId;
use crate::base::time::SimTime;

/// The condition on which a fault begins. The fault's planned start only *arms* it, and the fault
/// keeps its duration when it *fires*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trigger {
    /// The host that is watched. The fault may hit another.
    pub(crate) host: HostId,
    pub(crate) cue: Cue,
    /// The number of cues that pass before one fires the trigger.
    pub(crate) skips: u64,
    /// The time from that cue to the fault.
    pub(crate) delay: Duration,
    /// The share of an interrupted send that still leaves the host.
    pub(crate) sent_percent: usize,
    /// The end of the chaos.
    pub(crate) before: SimTime,
    /// The further condition of a [`Cue::Point`].
    pub(crate) at_point: AtPoint,
}

/// The part of a [`Trigger`] that concerns points.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AtPoint {
    /// A random number that selects the points which count as cues.
    pub(crate) salt: u64,
    /// The most points that fire faults in this chaos, if it concentrates on a few.
    pub(crate) focus_len: Option<usize>,
    /// Whether the fault crashes the process that has reached the point.
    pub(crate) is_fatal: bool,
    /// The point that has fired the trigger.
    pub(crate) name: Option<&'static str>,
}

/// An act of a process for which a trigger can wait. Most sends are heartbeats, so the rarer sorts
/// have their own cues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cue {
    /// Any write to a TCP connection with another host.
    Send,
    /// A send that is long, or follows others that have no answer yet.
    SendInStream,
    /// A send soon after a write to the disk, such as the answer that confirms it.
    SendAfterWrite,
    /// A send soon after the connection was opened, as when a replica catches up.
    SendAfterConnect,
    Accept,
    Open,
    Read,
    Write,
    Sync,
    /// A sync in `Disk::unblock` that does not return at once.
    SlowSync,
    Start,
    /// The end of the process, for any reason.
    End,
    /// The process's node declares a member dead.
    DeclaredDeath,
    /// The program reaches a [point](chinwag::point).
    Point,
    /// An operation of the disk fails.
    DiskFailure,
}

/// Formats the trigger as a phrase that follows its fault, such as `in a read of its disk`.
impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, sent_percent, .. } = self;
        match self.cue {
            Cue::Send | Cue::SendInStream | Cue::SendAfterWrite | Cue::SendAfterConnect => {
                write!(f, "after {sent_percent} % of a send")
            }
            Cue::Accept => f.write_str("in an accept"),
            Cue::Open => f.write_str("as it opens a file"),
            Cue::Read => f.write_str("in a read of its disk"),
            Cue::Write => f.write_str("in a write to its disk"),
            Cue::Sync => f.write_str("in a sync"),
            Cue::SlowSync => write!(f, "soon after host {host} begins a slow sync"),
            Cue::Start => write!(f, "soon after host {host} starts"),
            Cue::End => write!(f, "soon after the process of host {host} ends"),
            Cue::DeclaredDeath => write!(f, "soon after host {host} declares a member dead"),
            Cue::Point => match self.at_point.name {
                Some(name) => write!(f, "as host {host} reaches {name:?}"),
                None => write!(f, "as host {host} reaches a point"),
            },
            Cue::DiskFailure => f.write_str("soon after an error of its disk"),
        }
    }
}
