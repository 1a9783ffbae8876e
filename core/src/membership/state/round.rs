//! The probe round in progress, if there is one (`docs/protocol.md` §4.3).

use core::time::Duration;

use smallvec::SmallVec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::state::ring::Slot;
use crate::time::Instant;
use crate::wire::datagram::Run;

/// Whether a round runs, and when something happens next.
#[expect(clippy::large_enum_variant, reason = "a node has one, and it lives in place")]
#[derive(Debug)]
pub(crate) enum Probe {
    /// No round runs.
    Idle {
        /// When the next round begins.
        due: Instant,
    },
    /// A member is on trial.
    Running(Round),
}

/// The trial of one member.
#[derive(Debug)]
pub(crate) struct Round {
    /// When the ping is repeated, helpers are asked, or the verdict falls.
    pub(crate) due: Instant,
    /// When helpers are asked.
    pub(crate) helped_at: Instant,
    pub(crate) ends: Instant,
    pub(crate) target: Run,
    /// The place of the target's record when the round began. The record may have been forgotten
    /// since, and the place given to another.
    pub(crate) slot: Slot,
    /// The life of the target that is on trial. A claim about a later life counts as an answer.
    pub(crate) life: (Epoch, Incarnation),
    /// The number of its first ping, which helpers answer to.
    pub(crate) seq: u32,
    pub(crate) began: Instant,
    /// Something has come from the target's run since the round began.
    pub(crate) is_heard: bool,
    pub(crate) stage: Stage,
}

/// How far a round has come.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The target itself is pinged, and nobody else is asked.
    Direct,
    /// Others have been asked to ping it.
    Indirect {
        /// Members that were asked.
        relays: SmallVec<[NodeId; 4]>,
        /// Those of them that have said that they have no answer.
        nacks: SmallVec<[NodeId; 4]>,
        /// Those of the latter that have waited for one.
        witnesses: SmallVec<[NodeId; 4]>,
    },
}

impl Probe {
    pub(crate) fn due(&self) -> Instant {
        match self {
            Self::Idle { due } => *due,
            Self::Running(round) => round.due,
        }
    }

    /// The round in progress.
    pub(crate) fn round(&self) -> Option<&Round> {
        match self {
            Self::Idle { .. } => None,
            Self::Running(round) => Some(round),
        }
    }

    /// Ends the round with no verdict; the next begins at `due`.
    pub(crate) fn abandon(&mut self, due: Instant) {
        *self = Self::Idle { due };
    }

    /// Goes on after a time with nobody to probe. A deadline left over from before would look like
    /// a pause (§4.4.1).
    pub(crate) fn resume(&mut self, now: Instant, wait: Duration) {
        if matches!(self, Self::Running(_)) || self.due() <= now {
            self.abandon(now + wait);
        }
    }

    /// Counts the nack of a member that was asked. Answers whether it was one and is the first.
    pub(crate) fn nacked(&mut self, now: Instant, relay: NodeId) -> bool {
        let Self::Running(Round { stage, helped_at, ends, .. }) = self else { return false };
        let Stage::Indirect { relays, nacks, witnesses } = stage else { return false };
        let is_first = relays.contains(&relay) && !nacks.contains(&relay);
        if is_first {
            nacks.push(relay);
            // Whoever cannot ask says so at once; whoever has asked waits for most of the time
            // that is left (§4.3.3).
            if now >= *helped_at + ends.since(*helped_at) / 2 {
                witnesses.push(relay);
            }
        }
        is_first
    }

    /// Something came from this run just now, on whatever plane (§4.3.6).
    pub(crate) fn heard(&mut self, run: Run) {
        if let Self::Running(round) = self {
            round.is_heard |= round.target == run;
        }
    }
}

impl Round {
    /// Members that were asked to ping the target.
    pub(crate) fn relays(&self) -> &[NodeId] {
        match &self.stage {
            Stage::Direct => &[],
            Stage::Indirect { relays, .. } => relays,
        }
    }

    /// Members that have pinged the target, too, and got no answer.
    pub(crate) fn witnesses(&self) -> &[NodeId] {
        match &self.stage {
            Stage::Direct => &[],
            Stage::Indirect { witnesses, .. } => witnesses,
        }
    }

    /// Members that were asked and have not nacked.
    pub(crate) fn missing_nacks(&self) -> usize {
        match &self.stage {
            Stage::Direct => 0,
            Stage::Indirect { relays, nacks, .. } => relays.len() - nacks.len(),
        }
    }
}
