//! [`Queries`]: answers all waiting queries in one turn of the state machine.
//!
//! openraft takes several steps for each request to the state machine. If reads that were confirmed
//! together ended one by one, their callers would miss each other's next heartbeat or batch.

use std::future::ready;
use std::io;
use std::mem;
use std::sync::{Arc, Mutex, Weak};

use chinwag::{Code, Status};
use tokio::sync::oneshot;

use super::{AnyMachine, AnyValue};
use crate::replicated::bridge::caught;
use crate::replicated::replica::RaftMember;
use crate::replicated::wire::Outcome;
use crate::{StateMachine, lock};

/// The queries that wait for one replica's state machine. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Queries(Arc<Mutex<Vec<Weak<Slot>>>>);

/// A query until it is answered. Its request to openraft owns it, and drops it if openraft ends.
type Slot = Mutex<Option<Waiting>>;

struct Waiting {
    query: AnyValue,
    answer: oneshot::Sender<io::Result<AnyValue>>,
}

impl Queries {
    /// Answers `query` from the state that `member` has now, or from a later one.
    pub(crate) async fn ask(
        &self,
        member: &RaftMember,
        query: AnyValue,
    ) -> Result<Outcome<AnyValue>, Status> {
        let (answer, answered) = oneshot::channel();
        let slot = Arc::new(Mutex::new(Some(Waiting { query, answer })));
        lock(&self.0).push(Arc::downgrade(&slot));

        // openraft's `with_state_machine` would log an error whenever a caller has given up.
        let queries = self.clone();
        let asked = member.raft.external_state_machine_request(move |machine| {
            queries.answer_all(machine.state());
            drop(slot);
            Box::pin(ready(()))
        });
        let _drops_the_slot_if_stopped = asked.await;

        match answered.await {
            Ok(Ok(answer)) => Ok(Outcome::Done(answer)),
            Ok(Err(panic)) => Err(Status::new(Code::Internal, panic.to_string())),
            Err(_) => Ok(Outcome::NotNow("the replica has stopped".into())),
        }
    }

    fn answer_all(&self, state: &AnyMachine) {
        let slots = mem::take(&mut *lock(&self.0));
        for slot in slots.iter().filter_map(Weak::upgrade) {
            let Some(Waiting { query, answer }) = lock(&slot).take() else { continue };
            if !answer.is_closed() {
                let _may_have_given_up = answer.send(caught("query", || state.query(query)));
            }
        }
    }
}
