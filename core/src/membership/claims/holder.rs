//! Decides which run (process lifetime) of a node id belongs in the member table. Every claim that
//! names another run or address than the table goes through this rule (`docs/protocol.md` §4.9).
//!
//! The rule is a pure function of the *held* run (the one in the table), the claim, and the answers
//! from their two addresses. It has no clock and sends nothing, so it is tested row by row.
//!
//! A run's *epoch* is its start time.

use core::cmp::Ordering;

/// Whether the id in a claim is unknown, gone or live in the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdHolder {
    Nobody,
    /// The table has the member as dead or left.
    Gone,
    Live,
}

/// The source of a claim, which decides how far the claim is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Voice {
    /// The claim comes from the node that it is about, in that node's request for the member table.
    Claimant,
    /// The claim comes from a live member, in a table exchange over that member's connection.
    Member,
    Anybody,
}

/// A claim compared with the member table's record of the same id. From it, `decide` chooses which
/// process keeps that id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) held: IdHolder,
    /// The claimed epoch compared with the recorded one: `Greater` if the claim is later or the id
    /// is unknown.
    pub(crate) order: Ordering,
    /// Whether the claimed address equals the recorded one.
    pub(crate) is_same_address: bool,
    /// Whether the claim says alive or suspect.
    pub(crate) is_live: bool,
    /// Whether the claim's address and metadata are newer, by incarnation, than the recorded ones.
    /// Meaningful only if both are about the same process.
    pub(crate) is_later_word: bool,
    pub(crate) voice: Voice,
}

/// The result of pinging one process at one address, to decide a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The ping has no result yet.
    #[default]
    Open,
    /// The pinged process has acked.
    Alive,
    /// The pinged process has not acked by the deadline.
    Silent,
    /// The host refused a connection, or another node has the address, and the pinged process has
    /// not acked since.
    Refused,
}

impl Answer {
    /// Returns whether the pinged process was not found at the address: silent or refused.
    const fn is_missing(self) -> bool {
        matches!(self, Self::Silent | Self::Refused)
    }
}

/// The ping results of two processes that may compete for one id: the one in a claim, and the one
/// held in the member table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answers {
    pub(crate) claimed: Answer,
    pub(crate) held: Answer,
}

/// The decision about a claim that may compete for a node id with the process in the member table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// No two processes compete for the id, so merge the claim as usual: the newer record wins
    /// (§4.2).
    Merge,
    /// Undecided: ping the addresses, or keep waiting for their answers.
    Ask,
    /// Replace the member table's record with the claim.
    Take,
    Refuse,
    /// Two live processes have one id: keep the one in the member table, and notify both.
    Conflict,
    /// Suspect the silent process in the member table, and keep the rival claim until that process
    /// refutes or dies.
    Wait,
    /// Tell the claimant that the recorded process with its id is dead, so that the claimant takes
    /// a later epoch and can join.
    MovePast,
    /// Tell the live process in the member table that the claimed, later process with its id is
    /// gone, so that it takes an even later epoch and outranks the claim.
    HeldMovesPast,
}

/// Decides whether a claim or the process in the member table keeps a node id, from their
/// comparison `case` and the ping results so far. Returns `Ask` if it needs more results.
pub(crate) fn decide(case: Case, answers: Answers) -> Decision {
    let Case { held, order, is_same_address, is_live, is_later_word, voice } = case;
    let is_elsewhere = !is_same_address;

    // §4.9.1: a claim that a run lives is refused if that run does not answer at its address.
    if held != IdHolder::Nobody && is_live && answers.claimed.is_missing() {
        return Decision::Refuse;
    }

    // The first matching arm decides, as in the table of §4.9.
    match (held, order) {
        // No live run holds the id, so no two processes compete for it.
        (IdHolder::Nobody, _) | (IdHolder::Gone, Ordering::Less | Ordering::Greater) => {
            Decision::Merge
        }
        // The claim is about the held run, or about an earlier run at the same address.
        (_, Ordering::Equal | Ordering::Less) if is_same_address => Decision::Merge,
        // The claim puts the held run elsewhere, but has no later details. That matters only if the
        // claimant itself says so while the held run is live: it is then a clone.
        (IdHolder::Gone, Ordering::Equal) if !is_later_word => Decision::Merge,
        (_, Ordering::Equal) if !is_later_word && voice != Voice::Claimant => Decision::Merge,
        // A run that is gone cannot answer at the new address to confirm its move.
        (_, Ordering::Equal) if !is_live => Decision::Refuse,
        // An earlier run competes only if it is live, and it or a member says so directly.
        (_, Ordering::Less) if voice == Voice::Anybody || !is_live => Decision::Merge,
        // A later run has used the held run's address, so the held run has ended too.
        (_, Ordering::Greater) if !is_live && is_same_address => Decision::Merge,
        // The claimed run is gone, so only the held run can be pinged.
        (_, Ordering::Greater) if !is_live => match answers.held {
            Answer::Open => Decision::Ask,
            Answer::Alive => Decision::HeldMovesPast,
            Answer::Silent | Answer::Refused => Decision::Take,
        },

        // From here on the claim says that a run lives, so that run must answer first.
        _ if answers.claimed == Answer::Open => Decision::Ask,
        // The member has restarted at the same address.
        (_, Ordering::Greater) if is_same_address => Decision::Take,
        // A member holds an earlier run. If both runs answer, the earlier one keeps the id.
        (_, Ordering::Less) if voice == Voice::Member => match answers.held {
            Answer::Open => Decision::Ask,
            Answer::Alive => Decision::Take,
            Answer::Silent | Answer::Refused => Decision::Refuse,
        },
        (_, order) => {
            debug_assert!(is_elsewhere, "what is at one address has been decided");
            match answers.held {
                Answer::Open => Decision::Ask,
                Answer::Alive => Decision::Conflict,
                // The held run itself has moved to the claimed address.
                Answer::Silent | Answer::Refused if order.is_eq() && is_later_word => {
                    Decision::Take
                }
                // The held run has ended. A claimant that is not later needs a new epoch to outrank
                // it.
                Answer::Refused if order.is_gt() => Decision::Take,
                Answer::Refused => Decision::MovePast,
                // Silence does not prove an end, so the held run gets time to refute.
                Answer::Silent => Decision::Wait,
            }
        }
    }
}

#[cfg(test)]
mod tests;
