//! [`Conditional`]: a method that refuses calls while a condition that it needs is unmet
//! (`docs/protocol.md` §5.5.6).

use std::sync::Arc;

use bytes::Bytes;

use crate::base::runtime::BoxFuture;
use crate::link::stream_halves::End;
use crate::message::answer::Answer;
use crate::message::member_fault;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::limited::HandlerLimit;
use crate::serve::registry::{About, Endpoint};
use crate::serve::shared::SharedRef;

/// A method, and the names of the conditions that it or its service needs.
pub(super) struct Conditional {
    pub(super) method: Arc<dyn Endpoint>,
    pub(super) needs: Vec<&'static str>,
}

impl Endpoint for Conditional {
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer> {
        let shared = shared.clone();
        let caller = *caller;
        // The future owns `self`, because a connection expects a handler to keep its method alive.
        Box::pin(async move {
            if let Err(status) = self.needs.iter().try_for_each(|it| shared.conditions.check(it)) {
                return status.into();
            }
            let mut answer = self.method.clone().begin(&shared, &caller, request, body, end).await;
            member_fault::mark(&mut answer, &self.needs);
            answer
        })
    }

    fn about(&self) -> &About {
        self.method.about()
    }

    fn needs(&self) -> &[&'static str] {
        &self.needs
    }

    fn limit(&self) -> Option<&Arc<HandlerLimit>> {
        self.method.limit()
    }
}
