//! [`Voting`]: the RPC service through which nodes request leases from voters, and hand over slots.

use std::sync::{Arc, Mutex};

use chinwag::{Bytes, CallOptions, Client, Code, Context, Status, View, message, service};

use crate::machine::{Answer, Ask, Term, Ticket, Voter};
use crate::shared::{Shared, lock};

/// A holder's requests to one voter about the slots of one name. With no requests, it only checks
/// that the voter is ready and has the same settings and slot count.
#[message(name = "vote", reply = Answer)]
#[derive(Clone, Default)]
pub(crate) struct Vote {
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

/// The state, if any, that is handed over with a slot.
#[message]
pub(crate) enum Cargo {
    Nothing,
    /// No state is attached, but the previous holder's application was told the next holder, and
    /// may have sent state there separately.
    Pushed,
    State {
        fingerprint: u64,
        bytes: Bytes,
    },
}

pub(crate) struct Voting {
    shared: Arc<Shared>,
    voter: Option<Mutex<Voter>>,
}

#[service(name = "chinwag.leases")]
impl Voting {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let is_voter = shared.voters.contains(&shared.runtime.id());
        let voter = is_voter.then(|| Mutex::new(Voter::new(shared.runtime.now(), shared.term)));
        Self { shared, voter }
    }

    async fn vote(&self, cx: &Context, vote: View<Vote>) -> Result<Answer, Status> {
        refuse_guests(cx)?;
        let Shared { runtime, voters, term, settings, .. } = &*self.shared;
        let Vote { settings: theirs, name, count, asks } = vote.into_owned()?;
        let Some(voter) = self.voter.as_ref().filter(|_| theirs == *settings) else {
            let voters: Vec<_> = voters.iter().map(|id| id.get()).collect();
            let (id, term) = (runtime.id(), term.0);
            let has = format!("node {id} has the voters {voters:?} and the term {term:?}");
            return Err(Status::new(Code::AppError, format!("lease settings differ: {has}")));
        };
        let answer = lock(voter).handle_asks(runtime.now(), (&name, count), &asks);
        answer.map_err(|error| Status::new(Code::AppError, error.to_string()))
    }

    async fn offer(&self, cx: &Context, offer: View<Offer>) -> Result<bool, Status> {
        refuse_guests(cx)?;
        let Offer { name, mark, ticket, cargo } = offer.into_owned()?;
        let set = lock(&self.shared.sets).get(&name).cloned();
        match set.filter(|set| set.mark == mark) {
            Some(set) => set.inherit(ticket, cargo).await,
            None => Ok(false),
        }
    }
}

fn refuse_guests(cx: &Context) -> Result<(), Status> {
    if cx.caller().is_guest {
        return Err(Status::new(Code::AppError, "a guest cannot hold leases"));
    }
    Ok(())
}

/// Sends `vote` to a voter, and returns its answer. The call times out after three windows (3/8 of
/// the term): with a longer round trip, a lease would be ending anyway.
pub(crate) async fn vote(voter: Client<Voting>, term: Term, vote: Vote) -> Result<Answer, Status> {
    // A renewal must not wait behind the program's own calls to the voter.
    let options = CallOptions::new().timeout(term.window() * 3).urgent();
    let answer = voter.with_options(options).call(&vote).await;
    let explain = |status: Status| match status.code {
        Code::UnknownService => Status::new(status.code, "it has not added the extension `Leases`"),
        _ => status,
    };
    Ok(answer.map_err(explain)?.into_owned()?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
        chinwag::messages::check_layouts::<super::Voting>("src/service.layouts")
    }
}
