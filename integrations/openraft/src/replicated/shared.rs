//! [`Shared`]: the state of a replica that its handlers, its state machine and its calls all use.

use std::io;
use std::marker::PhantomData;

use super::identity::{Claim, Identity};
use super::machine::StateMachine;
use crate::RedbLog;
use crate::network::{BoxFuture, Header, Sender};

/// The state that one replica keeps beside openraft's.
pub(super) struct Shared<S> {
    pub(super) log: RedbLog,
    pub(super) identity: Identity,
    machine: PhantomData<fn(S)>,
}

impl<S> Shared<S> {
    pub(super) fn new(log: RedbLog) -> Self {
        Self { identity: Identity::new(log.clone()), log, machine: PhantomData }
    }
}

impl<S: StateMachine> Sender for Shared<S> {
    fn headers(&self) -> BoxFuture<'_, io::Result<Vec<Header>>> {
        Box::pin(async {
            let claim = self.identity.claim::<S>().await?;
            Ok(claim.map(Claim::header).into_iter().collect())
        })
    }
}
