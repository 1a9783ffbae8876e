//! [`World::strict`]: the switch for all faults and checks.

use super::world::World;

impl World {
    /// Turns on all faults and checks. **Begin every new story with it.** It is a switch only so
    /// that the stories and tokens of releases up to 0.1.8 keep their results.
    ///
    /// [`World::chaos`] then also draws the kinds from [`CutInSend`](crate::FaultKind::CutInSend)
    /// on, and has more seeds with few kinds or without restarts. A power cut can lose the data of
    /// a [sync that has not returned](crate::disk#a-slow-sync). When a release adds a kind, a
    /// strict world gains it, but a saved replay token keeps its faults.
    ///
    /// Neither a [late start](crate::FaultKind::StartOrder) nor a brief sync excuses the suspicion
    /// or the death of a running member.
    ///
    /// These findings fail the seed, and are otherwise only warnings:
    ///
    /// - **`panic`:** A handler panics, or a state machine of Raft, or a storage of the store. A
    ///   panic that your own `catch_unwind` catches is not meant.
    /// - **`spin`:** One task runs for a simulated second without waiting. That takes about a
    ///   million polls, so such a seed is not shrunk.
    /// - **`crash_loop`:** At the story's end, a program keeps exiting with errors. At least two
    ///   processes that started after [`World::calm`] have failed, the last one 10 s or more after
    ///   it, and the next has not lived twice as long. Three failures later than a minute after
    ///   `calm` count in any case. A fault since then excuses them, as does a host that stays down.
    ///   A story without `calm` is calm once each host has been ready, if no fault has begun and it
    ///   has stopped no process. If it causes errors on purpose, it must await `calm` after them.
    ///   `converges_within` watches for repeated exits for at most a minute, which is too short if
    ///   each process runs for over 20 s before it fails. Then let the story go on for three times
    ///   as long as a process could run.
    /// - **`shutdown`:** A program that is asked to terminate returns an error, or outlasts its
    ///   grace period. It is excused by a fault in the last 30 s, a peer that is down or has
    ///   restarted in the last 10 s, or a node that is not ready. A broken connection that the
    ///   process still holds also excuses it, as does an earlier error of its disk.
    ///   [Stalled tasks](crate::FaultKind::StalledTask) and
    ///   [brief syncs](crate::FaultKind::SyncLatency) do not. Instead, syncs have no such
    ///   latency while a program terminates, and the stalls that begin then add up to 100 ms at
    ///   most.
    ///
    /// A strict story also fails if its set-up tests nothing:
    ///
    /// - One side of a partition or a bad link names only hosts that do not exist.
    /// - Each partition of all seeds has an empty side.
    /// - No seed starts a host or spawns a task, as after a forgotten `.await`.
    ///
    /// A replay and [`check_bytes`](crate::check_bytes) are exempt from the last two.
    ///
    /// # Panics
    /// After [`World::processes`], or another call that starts the hosts.
    #[track_caller]
    pub fn strict(&self) {
        assert!(!self.has_cluster(), "`World::strict` comes before the hosts start");
        self.orders(|orders| orders.is_strict = true);
    }
}
