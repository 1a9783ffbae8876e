//! Decides which run (process lifetime) of a node id belongs in the member table. Every claim that
//! names another run or address than the table goes through this rule (`docs/protocol.md` §4.9).
//!
//! The rule is a pure function of the *held* run (the one in the table), the claim, and the answers
//! from their two addresses. It has no clock and sends nothing, so it is tested row by row.

use core::cmp::Ordering;

/// The state in the member table of the id that a claim is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdHolder {
    Nobody,
    /// The member's run is dead or has left.
    Gone,
    Live,
}

/// The source of a claim, which decides how far the claim is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Voice {
    /// The subject of the claim itself, in its request for the member table.
    Claimant,
    /// A live member, in a table exchange over its own connection.
    Member,
    Anybody,
}

/// A claim compared with the member table's record of the same id: the input of `decide`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) held: IdHolder,
    /// The claimed epoch compared with the recorded one: `Greater` if the claim is later.
    pub(crate) order: Ordering,
    /// Whether the claimed address equals the recorded one.
    pub(crate) is_same_address: bool,
    /// Whether the claim says alive or suspect.
    pub(crate) is_live: bool,
    /// Whether the claim's details (address, metadata) have a later incarnation than the recorded
    /// ones. Meaningful only if both are about the same run.
    pub(crate) is_later_word: bool,
    pub(crate) voice: Voice,
}

/// The result of pinging one run at one address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The result is not known yet.
    #[default]
    Open,
    /// The pinged run has answered.
    Alive,
    /// The run has not answered by the deadline.
    Silent,
    /// The host refused a connection, or another node has the address, and the run has not answered
    /// since.
    Refused,
}

impl Answer {
    /// Returns whether the run was not found at the address: silent or refused.
    const fn is_missing(self) -> bool {
        matches!(self, Self::Silent | Self::Refused)
    }
}

/// The ping results of the claimed run and of the held run (the one in the member table).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answers {
    pub(crate) claimed: Answer,
    pub(crate) held: Answer,
}

/// The decision about a claim that may compete with the held run (the one in the member table).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// No two runs compete, so the normal order of claims decides (§4.2).
    Merge,
    /// Undecided: ping the addresses, or keep waiting for their answers.
    Ask,
    /// Replace the record with the claim.
    Take,
    Refuse,
    /// Both runs are alive: keep the held run, and notify both.
    Conflict,
    /// Suspect the silent held run, and keep the claim until that run refutes or dies.
    Wait,
    /// Tell the claimant that the held run is dead, so that the claimant moves to a later epoch.
    MovePast,
    /// Tell the held run that the claimed, later run is gone, so that the held run moves to an even
    /// later epoch.
    HeldMovesPast,
}

/// Decides between a claim and the run in the member table, from their comparison `case` and the
/// ping results so far. Returns `Ask` if it needs more answers.
pub(crate) fn decide(case: Case, answers: Answers) -> Decision {
    let Case { held, order, is_same_address, is_live, is_later_word, voice } = case;
    let is_elsewhere = !is_same_address;
    if held != IdHolder::Nobody && is_live && answers.claimed.is_missing() {
        return Decision::Refuse;
    }
    match (held, order) {
        (IdHolder::Nobody, _) | (IdHolder::Gone, Ordering::Less | Ordering::Greater) => {
            Decision::Merge
        }
        (_, Ordering::Equal | Ordering::Less) if is_same_address => Decision::Merge,
        (IdHolder::Gone, Ordering::Equal) if !is_later_word => Decision::Merge,
        (_, Ordering::Equal) if !is_later_word && voice != Voice::Claimant => Decision::Merge,
        (_, Ordering::Equal) if !is_live => Decision::Refuse,
        (_, Ordering::Less) if voice == Voice::Anybody || !is_live => Decision::Merge,
        (_, Ordering::Greater) if !is_live && is_same_address => Decision::Merge,
        // The claimed run is gone, so only the held run can be pinged.
        (_, Ordering::Greater) if !is_live => match answers.held {
            Answer::Open => Decision::Ask,
            Answer::Alive => Decision::HeldMovesPast,
            Answer::Silent | Answer::Refused => Decision::Take,
        },
        _ if answers.claimed == Answer::Open => Decision::Ask,
        (_, Ordering::Greater) if is_same_address => Decision::Take,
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
                Answer::Silent | Answer::Refused if order.is_eq() && is_later_word => {
                    Decision::Take
                }
                Answer::Refused if order.is_gt() => Decision::Take,
                Answer::Refused => Decision::MovePast,
                Answer::Silent => Decision::Wait,
            }
        }
    }
}

#[cfg(test)]
mod tests;
