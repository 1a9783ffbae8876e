//! [`Voting`]: the service through which nodes ask voters, and hand slots to each other.

use std::sync::{Arc, Mutex};

use chinwag::{Bytes, Client, Code, Context, Status, View, message, service};

use crate::machine::{Answer, Ask, Term, Ticket, Voter};
use crate::shared::{Shared, lock};

/// A holder's asks. Without any, it only finds out whether the voter is ready, and agrees.
#[message(name = "vote", reply = Answer)]
#[derive(Clone, Default)]
pub(crate) struct Vote {
    pub(crate) settings: u64,
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) asks: Vec<(Ask, Ticket)>,
}

/// Asks a node to take the place of a lease. The reply is `false` if it does not compete.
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
    /// The holder knew this node as the next owner, and may have sent state by itself.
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

/// Calls a voter. With a longer round trip than the timeout, a lease would be ending anyway.
pub(crate) async fn vote(voter: Client<Voting>, term: Term, vote: Vote) -> Result<Answer, Status> {
    let answer = voter.timeout(term.window() * 3).call(&vote).await;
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
