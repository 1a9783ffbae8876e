//! The messages of release 0.1.3, which this node serves, and sends to nodes of that release.

use chinwag::message;

use crate::machine::{self, Request, Ticket, Voter, VoterList, VoterState};
use crate::service::Cargo;

/// A holder's requests to one voter about the slots of one name.
#[message(name = "vote", reply = Answer)]
pub(crate) struct Vote {
    /// The hash of the sender's voters and term, which must be equal to the voter's.
    pub(crate) settings: u64,
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) asks: Vec<(Ask, Ticket)>,
}

/// A request that the receiver take over the slot of the sender's lease. The reply is `true` once
/// the receiver holds the slot, and `false` if it does not compete for it.
#[message(name = "offer", reply = bool)]
pub(crate) struct Offer {
    pub(crate) name: String,
    pub(crate) mark: String,
    pub(crate) ticket: Ticket,
    pub(crate) cargo: Cargo,
}

#[message]
#[derive(Clone, Copy)]
pub(crate) enum Ask {
    Undo,
    Release,
    Renew,
    Attempt,
    /// Requests a new lease that replaces the lease with this id.
    Inherit(u64),
}

#[message]
pub(crate) enum Verdict {
    Granted,
    Outranked,
    Superseded,
    Refused,
    Token(u64),
}

#[message]
pub(crate) struct Answer {
    is_ready: bool,
    verdicts: Vec<Verdict>,
}

impl Vote {
    /// Returns the same requests as a present message for `voter`.
    pub(crate) fn to_request(&self, voter: &Voter) -> Request {
        let token_of = |slot, id| voter.token_of(&self.name, slot, id);
        let convert = |&(ask, ticket): &(Ask, Ticket)| {
            let ask = match ask {
                Ask::Undo => machine::Ask::Undo,
                Ask::Release => machine::Ask::Release,
                Ask::Renew => machine::Ask::Renew,
                Ask::Attempt => machine::Ask::Attempt,
                // The token 0 exceeds no floor, so an unknown lease is not inherited.
                Ask::Inherit(id) => {
                    machine::Ask::Inherit { id, token: token_of(ticket.slot, id).unwrap_or(0) }
                }
            };
            (ask, ticket)
        };

        Request { run: None, is_stable: true, asks: self.asks.iter().map(convert).collect() }
    }
}

impl From<machine::Ask> for Ask {
    fn from(ask: machine::Ask) -> Self {
        match ask {
            machine::Ask::Undo => Self::Undo,
            machine::Ask::Release => Self::Release,
            machine::Ask::Renew | machine::Ask::Reserve => Self::Renew,
            machine::Ask::Attempt => Self::Attempt,
            machine::Ask::Inherit { id, .. } => Self::Inherit(id),
        }
    }
}

impl From<machine::Answer> for Answer {
    fn from(answer: machine::Answer) -> Self {
        let convert = |verdict| match verdict {
            machine::Verdict::Granted => Verdict::Granted,
            machine::Verdict::Outranked => Verdict::Outranked,
            machine::Verdict::Superseded => Verdict::Superseded,
            machine::Verdict::Refused | machine::Verdict::HeldBy(_) => Verdict::Refused,
            machine::Verdict::Token(token) => Verdict::Token(token),
        };

        let is_ready = answer.state == VoterState::Ready;
        Self { is_ready, verdicts: answer.verdicts.into_iter().map(convert).collect() }
    }
}

impl Answer {
    /// Returns the same answer as a present message. `voters` is the asker's list, which the voter
    /// has found equal to its own.
    pub(crate) fn upgrade(self, voters: VoterList) -> machine::Answer {
        let convert = |verdict| match verdict {
            Verdict::Granted => machine::Verdict::Granted,
            Verdict::Outranked => machine::Verdict::Outranked,
            Verdict::Superseded => machine::Verdict::Superseded,
            Verdict::Refused => machine::Verdict::Refused,
            Verdict::Token(token) => machine::Verdict::Token(token),
        };

        machine::Answer {
            run: None,
            state: if self.is_ready { VoterState::Ready } else { VoterState::Starting },
            lists: vec![voters],
            verdicts: self.verdicts.into_iter().map(convert).collect(),
        }
    }
}
