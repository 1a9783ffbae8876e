//! [`Queries`]: answers all waiting queries of the local copy in one request to the state machine.
//!
//! openraft takes several steps for each request to the state machine. Without a shared request,
//! the watchers that one change has woken would end one by one.

use std::future::ready;
use std::mem;
use std::sync::{Arc, Mutex, Weak};

use chinwag::{Code, Status};
use tokio::sync::oneshot;

use super::AnyMachine;
use crate::lock;
use crate::replicated::bridge::caught;
use crate::replicated::replica::RaftMember;

/// The queries that wait for one replica's state machine. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Queries(Arc<Mutex<Vec<Weak<PendingQuery>>>>);

/// A query until it is answered. Its request to openraft owns it, and drops it if openraft ends.
type PendingQuery = Mutex<Option<Box<dyn FnOnce(&AnyMachine) + Send>>>;

impl Queries {
    /// Runs `query` on the state that `member` has now, or on a later one. Returns `None` if the
    /// replica has stopped.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        member: &RaftMember,
        query: impl FnOnce(&AnyMachine) -> T + Send + 'static,
    ) -> Result<Option<T>, Status> {
        let (answer, answered) = oneshot::channel();
        let run = move |state: &AnyMachine| {
            if !answer.is_closed() {
                let _may_have_given_up = answer.send(caught("query", || query(state)));
            }
        };

        let slot: Arc<PendingQuery> = Arc::new(Mutex::new(Some(Box::new(run))));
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
            Ok(Ok(answer)) => Ok(Some(answer)),
            Ok(Err(panic)) => Err(Status::new(Code::Internal, panic.to_string())),
            Err(_) => Ok(None),
        }
    }

    fn answer_all(&self, state: &AnyMachine) {
        let slots = mem::take(&mut *lock(&self.0));
        for slot in slots.iter().filter_map(Weak::upgrade) {
            let Some(run) = lock(&slot).take() else { continue };
            run(state);
        }
    }
}
