//! [`Opening`]: opens a streaming call at the holder of its slot.
//!
//! A unary call finds the holder by being refused elsewhere. A stream cannot rely on that: its
//! handler may never look at the slot, and the chunks of an upload cannot be sent again. So the
//! holder is searched for first.

use chinwag::Status;
use chinwag::client::StreamCall;
use chinwag::extension::{StreamCallExt as _, StreamRequest};
use chinwag::messages::Streaming;
use chinwag::protocol::time::Instant;
use chinwag::runtime::BoxFuture;
use chinwag::server::StreamHandler;

use super::SlotClient;
use crate::error::NotHolder;
use crate::moves::{self, MovePolicy};
use crate::retries::{Retries, has_missed_holder};
use crate::search::{KnownHolder, search};
use crate::shared::ended;

/// A streaming call that no handler has accepted yet.
pub(super) struct Opening<S, M> {
    client: SlotClient<S>,
    request: StreamRequest<M>,
    retries: Retries,
    /// The time at which the stream ends.
    deadline: Instant,
}

impl<S: StreamHandler<M>, M: Streaming> Opening<S, M> {
    pub(super) fn new(client: &SlotClient<S>, body: &M::Request) -> Result<Self, Status> {
        let request = StreamRequest::new(body)?;
        let retries = Retries::new(&client.router, client.time_limit());

        // For a subscription, the default limit applies only to the search.
        let deadline = if M::IS_SUBSCRIPTION && client.timeout.is_none() {
            client.deadline().unwrap_or(Instant::FAR_FUTURE)
        } else {
            retries.deadline
        };
        Ok(Self { client: client.clone(), request, retries, deadline })
    }

    /// Opens the call. The future is boxed because it is recursive: the call that it returns runs
    /// this function again after a refusal.
    pub(super) fn run(mut self) -> BoxFuture<Result<StreamCall<M>, Status>> {
        Box::pin(async move {
            loop {
                if let Some(holder) = self.find_holder().await {
                    let client = self.client.client(holder.id, self.deadline)?;
                    match self.request.open(&client).await {
                        Ok(call) => return Ok(self.follow(call, holder)),
                        Err(status) if is_refusal(&status) && !self.client.router.is_leaving() => {
                            self.retries.note_failure(holder.id, status);
                        }
                        Err(status) => return Err(status),
                    }
                } else if self.client.router.runtime().has_ended() {
                    self.client.router.runtime().cooperate().await;
                    return Err(ended());
                }

                self.pause().await?;
            }
        })
    }

    async fn find_holder(&mut self) -> Option<KnownHolder> {
        let SlotClient { router, slot, .. } = &self.client;
        let first = router.target(*slot, None)?.peer;
        let findings = search(router, first, vec![*slot], self.retries.deadline).await;

        match &findings.failure {
            Some(status) => self.retries.note_failure(first, status),
            None => self.retries.note_failure(first, NotHolder::default()),
        }
        findings.holders.get(slot).copied()
    }

    /// Waits until the next attempt is due, or fails if no time is left for one.
    async fn pause(&mut self) -> Result<(), Status> {
        if self.retries.pause().await {
            return Ok(());
        }

        // Callers open subscriptions in a loop, which must not spin if their time limit is short.
        if M::IS_SUBSCRIPTION {
            self.client.router.runtime().sleep_until(self.retries.deadline).await;
        }
        self.client.router.runtime().cooperate().await;
        Err(self.retries.no_holder(self.client.slot))
    }

    /// Makes `call` end when its slot leaves `holder`, and go elsewhere if `holder` refuses it.
    fn follow(mut self, call: StreamCall<M>, holder: KnownHolder) -> StreamCall<M> {
        let router = self.client.router.clone();
        let slot = self.client.slot;
        let call = call.end_when(Box::pin(async move {
            if M::IS_SUBSCRIPTION {
                return moves::end_of_lease(&router, holder, slot).await;
            }
            moves::moved(moves::successor(&router, holder.id, slot, MovePolicy::Wait).await)
        }));

        // An upload cannot move, because the chunks that it has sent would be lost.
        if M::SHAPE.streams_in {
            return call;
        }

        call.reopen_when(is_refusal, move |status| {
            Box::pin(async move {
                self.retries.note_failure(holder.id, status);
                self.pause().await?;
                self.run().await
            })
        })
    }
}

/// Returns whether a call that has failed with `status` has had no effect, and may find a holder.
fn is_refusal(status: &Status) -> bool {
    status.app_error::<NotHolder>().is_some() || has_missed_holder(status)
}
