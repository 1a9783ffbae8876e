//! Copies to the local replica the `Quorum` writes that it has missed (PROTOCOL.md §6.11).
//!
//! A *round* compares the replica with a majority of the voters. One round runs at a time.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Consistency;
use futures_util::future::{self, BoxFuture, WeakShared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::task::unconstrained;

use super::store::Store;
use crate::model::lock;
use crate::replica::error::{ReadError, TooFew};
use crate::roster::replica_set::ReplicaSet;
use crate::sync::exchange::Exchange;
use crate::sync::selection::Access;
use crate::sync::shared::Shared;

/// The pause before a round compares again, after a purge or a roster change has interrupted it.
const RETRY_AFTER: Duration = Duration::from_millis(100);

impl Store {
    /// Waits until the local replica has every `Quorum` write and delete that ended before the
    /// call. Local reads, such as [`Keyspace::scan`](crate::Keyspace::scan), then see them.
    ///
    /// The replica compares all its keyspaces with a majority of the voters, and copies what it
    /// lacks. That takes one round trip if nothing differs. It takes about five round trips for 40
    /// busy keyspaces of a thousand keys each, and more for larger keyspaces.
    ///
    /// Only one comparison runs at a time. A call cannot use a comparison that is already running,
    /// because that one could miss a recent write. So all calls that arrive during a comparison
    /// wait for its end, and then share the next one.
    ///
    /// # Errors
    /// [`ReadError::NotReady`] if the replica is not a [ready](Self::ready) voter. Otherwise as a
    /// read at `Quorum`.
    pub async fn catch_up(&self) -> Result<(), ReadError> {
        self.catch_up_boxed().await
    }

    #[inline(never)]
    fn catch_up_boxed(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(unconstrained(async {
            let replica = &self.shared.replica;
            drop(replica.node_for_user().await?);

            let dropped = replica.counters().dropped;
            self.check_voter(dropped)?;
            self.rounds.join_next(&self.shared).await?;
            self.check_voter(dropped)
        }))
    }

    /// Fails unless the replica is a ready voter whose count of dropped documents is `dropped`.
    pub(super) fn check_voter(&self, dropped: u64) -> Result<(), ReadError> {
        let replica = &self.shared.replica;
        let votes = |replicas: &ReplicaSet<'_>| {
            replicas.is_alone() || (replicas.state.is_voting() && replicas.merging().is_empty())
        };
        let is_voter = replica.standing.replicas(votes)?;
        if !is_voter || !self.is_ready() {
            return Err(ReadError::NotReady);
        }

        let has_dropped_more = replica.counters().dropped != dropped;
        if has_dropped_more {
            return Err(ReadError::NotReady);
        }
        Ok(())
    }
}

/// The rounds of one replica.
#[derive(Default)]
pub(super) struct CatchUpRounds {
    /// The round that has callers, but has not begun. It is cancelled if all of them go away.
    next: Mutex<Option<WeakShared<CatchUpRound>>>,
    /// The lock held during a round.
    running: tokio::sync::Mutex<()>,
}

type CatchUpRound = BoxFuture<'static, Result<(), ReadError>>;

impl CatchUpRounds {
    /// Returns the result of a round that begins after this call.
    fn join_next(self: &Arc<Self>, shared: &Arc<Shared>) -> future::Shared<CatchUpRound> {
        let mut next = lock(&self.next);
        if let Some(round) = next.as_ref().and_then(WeakShared::upgrade) {
            return round;
        }

        // Run in a node task: the round holds a lock, and its callers may stop polling.
        let work = self.clone().wait_and_run(shared.clone());
        let replica = shared.replica.clone();
        let round = async move { replica.while_wanted(work).await? }.boxed().shared();
        *next = round.downgrade();
        round
    }

    async fn wait_and_run(self: Arc<Self>, shared: Arc<Shared>) -> Result<(), ReadError> {
        let _running = self.running.lock().await;
        *lock(&self.next) = None;
        run_round(&shared).await
    }
}

/// Gives the local replica every `Quorum` write that has ended. Retries until `timeout`.
async fn run_round(shared: &Shared) -> Result<(), ReadError> {
    let runtime = shared.replica.runtime();
    let until = runtime.now().mono + shared.config.timeout;

    loop {
        match compare_with_quorum(shared).await {
            Err(ReadError::Replicas(_)) if runtime.now().mono < until => {
                runtime.sleep(RETRY_AFTER).await;
            }
            // An exchange that fails on the local storage would be blamed on its peer.
            Err(error) => {
                let local_failure = shared.replica.disk.failure();
                return Err(local_failure.map_or(error, ReadError::Storage));
            }
            Ok(()) => return Ok(()),
        }
    }
}

/// Pulls from the live voters, until as many pulls have ended as a `Quorum` read needs answers.
async fn compare_with_quorum(shared: &Shared) -> Result<(), ReadError> {
    let node = shared.replica.node()?;
    let until = node.now().mono + shared.config.timeout;
    let plan = shared.plan(&node, (Consistency::Quorum, Access::Read), until);
    let plan = plan.await.map_err(ReadError::Select)?;
    drop(node);

    let roster = plan.state.roster().id();
    let needed = plan.quota.needed();
    let pull = |peer| Exchange::pull(shared, peer, roster).map(move |pulled| (peer, pulled));

    let voters = BTreeSet::from_iter(plan.quota.order.iter().map(|(id, _)| *id));
    let mut running = FuturesUnordered::from_iter(voters.into_iter().map(pull));

    // Both numbers include the local replica.
    let mut few = TooFew { answered: 1, needed: needed + 1, failures: Vec::new() };
    while few.answered < few.needed {
        match running.next().await {
            Some((_, Ok(()))) => few.answered += 1,
            Some((peer, Err(status))) => few.failures.push((peer, status)),
            None => return Err(ReadError::Replicas(few)),
        }
    }
    Ok(())
}
