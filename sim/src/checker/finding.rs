//! [`Finding`]: the failures that a story may cause on purpose.

use crate::checker::Oracle;

/// A mistake of a program or of a story. It fails the test, unless the story names it in
/// [`World::tolerate`](crate::World::tolerate).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Finding {
    /// Code panics, and chinwag catches the panic: a handler, an interceptor, a critical task, a
    /// state machine of Raft, or a storage of the store. The report calls it `panic`.
    ///
    /// A panic that your own `catch_unwind` catches is no finding. A panic of the story, of a
    /// program's main function or of any other task always fails the seed.
    Panic,
    /// One task runs for a simulated second without waiting. That takes about a million polls, so
    /// such a seed is not shrunk. The report calls it `spin`.
    Spin,
    /// At the story's end, a program keeps exiting with errors. The report calls it `crash_loop`.
    ///
    /// At least two processes that started after [`calm`](crate::World::calm) have failed, the last
    /// one 10 s or more after it, and the next has not lived twice as long. Three failures later
    /// than a minute after `calm` count in any case. A fault since then excuses them, as does a
    /// host that stays down.
    ///
    /// A story without `calm` is calm once each host has been ready, if no fault has begun and it
    /// has stopped no process. If it causes a few errors on purpose, await `calm` after them.
    ///
    /// An error in the first 2 s of a process counts as a failed start, which no story tolerates
    /// after `calm`.
    ///
    /// `converges_within` watches for repeated exits for at most a minute, which is too short if
    /// each process runs for over 20 s before it fails. Then let the story go on for three times as
    /// long as a process could run.
    CrashLoop,
    /// A program that is asked to terminate returns an error, or outlasts its grace period. The
    /// report calls it `shutdown`.
    ///
    /// It is excused by a fault in the last 30 s, a peer that is down or has restarted in the last
    /// 10 s, or a node that is not ready. A broken connection that the process still holds also
    /// excuses it, as does an earlier error of its disk.
    ///
    /// [Stalled tasks](crate::FaultKind::StalledTask) and
    /// [brief syncs](crate::FaultKind::SyncLatency) do not. Instead, syncs have no such latency
    /// while a program terminates, and the stalls that begin then add up to 100 ms at most.
    Shutdown,
    /// No seed starts a host or spawns a task, as after a forgotten `.await`. A replay and
    /// [`check_bytes`](crate::check_bytes) are exempt, because they have only one run.
    NoHosts,
    /// One side of a partition or of a bad link names only hosts that do not exist. Or each
    /// partition of all seeds has an empty side, from which a replay and
    /// [`check_bytes`](crate::check_bytes) are exempt.
    EmptyPartition,
}

impl Finding {
    /// Returns the oracle that reports this finding.
    pub(crate) const fn oracle(self) -> Oracle {
        match self {
            Self::Panic => Oracle::Panic,
            Self::Spin => Oracle::Spin,
            Self::CrashLoop => Oracle::CrashLoop,
            Self::Shutdown => Oracle::Shutdown,
            Self::NoHosts | Self::EmptyPartition => Oracle::Test,
        }
    }

    /// Returns the last line of this finding's report, with a line break before it.
    pub(crate) fn advice(self) -> String {
        format!(
            "\n  If the story means to cause this, write `world.tolerate(Finding::{self:?});` \
             before the hosts start."
        )
    }
}
