//! [`ClockRefresh`]: asks the peers for their clocks again, before their readings refuse a write
//! (PROTOCOL.md §6.2.5).
//!
//! A replica refuses writes while its wall clock is far from those of most peers. It knows a peer's
//! clock from a *reading*: the wall time that the peer last sent, advanced by the local monotonic
//! clock. Suppose that A's host sleeps for a day, during which its monotonic clock stands still.
//! A's wall clock is right when it wakes, but its readings of B and C are a day behind. A would
//! refuse writes until an exchange happens to renew them. A jump of the peers' wall clocks has the
//! same effect.
//!
//! The invariant is that old readings refuse a write only if their peers give no new ones in time.
//!
//! So before a write is refused, the replica asks the live *witnesses*, the peers whose readings
//! contradict its clock. It waits for at most `timeout`, and concurrent writes share that wait. The
//! old reading stands for a witness that does not answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chinwag::NodeId;
use chinwag::protocol::time::Instant;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::{nearest, peers};
use crate::replica::error::WriteError;
use crate::replica::{Failure, Replica};

pub(crate) struct ClockRefresh {
    replica: Arc<Replica>,
    /// The number of refreshes that have ended.
    ended: AtomicU64,
    /// The lock held during a refresh. All writes that wait for it share that refresh.
    round_lock: tokio::sync::Mutex<()>,
}

impl ClockRefresh {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, ended: AtomicU64::new(0), round_lock: tokio::sync::Mutex::default() }
    }

    /// Refreshes the readings that contradict the local clock, for at most `timeout`. Fails with
    /// [`WriteError::Clock`] if that clock is still wrong then.
    pub(crate) async fn check(self: &Arc<Self>) -> Result<(), WriteError> {
        let refresh = self.clone();
        let ended_before = self.ended.load(Ordering::Acquire);
        // Run in a node task: the refresh holds a lock, and the user may stop polling this future.
        self.replica.to_the_end(async move { refresh.share_or_run(ended_before).await }).await??;

        let standing = &self.replica.standing;
        if standing.is_clock_wrong()? {
            standing.report_wrong_clock();
            return Err(WriteError::Clock);
        }
        Ok(())
    }

    /// Runs a refresh, unless another one has ended since `ended_before` was read.
    async fn share_or_run(&self, ended_before: u64) -> Result<(), Failure> {
        let _round = self.round_lock.lock().await;
        // A refresh has ended while this write waited for the lock, so the write uses its readings.
        if self.ended.load(Ordering::Acquire) != ended_before {
            return Ok(());
        }

        // The limit also covers the saving of a peer's ledger, which waits while the disk hangs.
        let runtime = self.replica.runtime();
        let asked = runtime.timeout(self.replica.config.timeout, self.ask_witnesses()).await;
        self.ended.fetch_add(1, Ordering::AcqRel);
        asked.unwrap_or(Ok(()))
    }

    /// Asks the live peers whose readings contradict the local clock. Returns when all have
    /// answered or failed, or as soon as the readings no longer outvote that clock.
    ///
    /// Once one peer has confirmed the refusal, the others get only the time that a healthy peer
    /// needs. A silent one would otherwise delay each refusal.
    async fn ask_witnesses(&self) -> Result<(), Failure> {
        let standing = &self.replica.standing;
        let live = standing.peers();
        let mut witnesses = standing.clock_witnesses()?;
        witnesses.retain(|peer| live.contains(peer));

        let runtime = self.replica.runtime();
        let begun = runtime.now().mono;
        let times = witnesses.iter().map(|peer| nearest::answer_time_max(&self.replica, *peer));
        let answers_due = begun + times.max().unwrap_or_default();

        let mut asking = FuturesUnordered::from_iter(witnesses.iter().map(|peer| self.ask(*peer)));
        while standing.is_clock_wrong()? {
            let is_confirmed = standing.was_clock_contradicted(begun)?;
            let until = if is_confirmed { answers_due } else { Instant::FAR_FUTURE };
            let Ok(Some(asked)) = runtime.timeout_at(until, asking.next()).await else { break };
            asked?;
        }
        Ok(())
    }

    async fn ask(&self, peer: NodeId) -> Result<(), Failure> {
        let replica = &*self.replica;
        let until = replica.runtime().now().mono + replica.config.timeout;
        let client = peers::client(&replica.node()?, peer, until);

        // `ask_roots` records the reading in the answer. Without an answer, the old reading stands.
        let _answer = peers::until_admitted(replica, || peers::ask_roots(replica, &client)).await;
        Ok(())
    }
}
