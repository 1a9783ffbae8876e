//! [`Oracle`]: the list of all checks that can fail a run.

use std::fmt;

use serde::{Serialize, Serializer};

/// Declares [`Oracle`], with the name that each variant has in reports.
macro_rules! oracles {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// A check that can fail a run. Each variant says what must hold.
        ///
        /// The variants from `RpcOnce` to `WhoIsReached` watch only the laboratory's workload.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Oracle {
            $($(#[$doc])* $variant,)*
        }

        impl Oracle {
            /// Returns the name that reports, traces and tapes have for the oracle.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

oracles! {
    /// A member's (epoch, incarnation, state) never decreases in a view.
    IncarnationLattice = "incarnation_lattice",
    /// No node reports a life that the member has not begun.
    NoForgedIncarnation = "no_forged_incarnation",
    /// A node's own record is alive, left or quarantined, and never decreases.
    SelfIsAlive = "self_is_alive",
    /// An incarnation rises only to refute, update or quarantine, and not after a leave.
    OwnLife = "own_life",
    /// A member is reported only with an address and metadata that its run has had.
    OwnersWord = "owners_word",
    /// A node suspects a member for the minimum time before it declares it dead.
    SuspicionTime = "suspicion_time",
    /// A dead member returns only in a later life.
    NoResurrection = "no_resurrection",
    /// A member joins, is alternately suspected and recovered, and then dies or leaves.
    EventOrder = "event_order",
    /// Applying a node's events in order gives its snapshot, `get` and `live_count`.
    EventsFold = "events_fold",
    /// A node's timestamps rise.
    HlcRises = "hlc_rises",
    /// A receiver's clock reaches each timestamp that it accepts.
    HlcCausality = "hlc_causality",
    /// Timestamps stay near wall time.
    HlcBound = "hlc_bound",
    /// Deadlines advance, early timers do nothing, and polling for output ends.
    PollContract = "poll_contract",
    /// Payloads fit their length limits.
    Mtu = "mtu",
    /// Nothing is shed, and rates are bounded.
    Resources = "resources",
    /// A broadcast is delivered at most once per run, and only if it was sent.
    BroadcastOnce = "broadcast_once",
    /// A running node is declared dead only after a fault that can explain it.
    Accuracy = "accuracy",
    /// A running node is declared dead as refusing only if it is silent behind a firewall.
    Refusal = "refusal",
    /// Once all views agree and no fault is left, no healthy node is suspected.
    Rests = "rests",
    /// The local health score stays within its range.
    Awareness = "awareness",
    /// After the faults, views become correct and UDP blocks end, in bounded time.
    Convergence = "convergence",
    /// The cluster does not stay split after the faults.
    OneCluster = "one_cluster",
    /// If any nodes of a converged cluster of up to 17 die, the others know in time.
    Detection = "detection",
    /// The run has tested something: nodes have joined, and calls were answered.
    Vacuity = "vacuity",
    /// A call ends once, and runs at most once.
    RpcOnce = "rpc_once",
    /// A call never runs if its status says so.
    RpcNeverRan = "rpc_never_ran",
    /// A call ends by its deadline.
    RpcDeadline = "rpc_deadline",
    /// An answer arrives whole, at the caller that asked.
    RpcAnswer = "rpc_answer",
    /// Chunks arrive whole, once and in order.
    RpcChunks = "rpc_chunks",
    /// No call begins on a removed service.
    RpcRemoved = "rpc_removed",
    /// No service is lost.
    Services = "services",
    /// After the faults, no call is left waiting.
    RpcPending = "rpc_pending",
    /// After the faults, no handler is left running.
    RpcHandlers = "rpc_handlers",
    /// After the faults, every node can call every other.
    RpcHeals = "rpc_heals",
    /// From 30 s after the last fault, every polled call moves at least every 10 s.
    Progress = "progress",
    /// A call reaches only a run that its caller's membership held.
    WhoIsReached = "who_is_reached",
    /// A node leaves before it ends, and loses no call before the drain timeout.
    Leave = "leave",
    /// Nodes and programs start.
    Start = "start",
    /// No code panics.
    Panic = "panic",
    /// A node that is asked to end does so within 2 s. A program ends in its grace period, and
    /// without an error.
    Shutdown = "shutdown",
    /// A node that has ended leaves no task or socket behind.
    Leaks = "leaks",
    /// No task runs for a simulated second without waiting.
    Spin = "spin",
    /// No program keeps exiting with errors after the faults.
    CrashLoop = "crash_loop",
    /// A job of `spawn_blocking` ends.
    Blocking = "blocking",
    /// No task waits for something outside the simulation.
    Outside = "outside",
    /// Two runs of one seed are the same.
    Determinism = "determinism",
    /// The story's own assertions hold, it ends, and it uses the world correctly.
    Test = "test",
    /// A run that shrinking only tries ends in time. Otherwise shrinking abandons it.
    Cutoff = "cutoff",
}

impl fmt::Display for Oracle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for Oracle {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
