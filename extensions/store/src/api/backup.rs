//! Exports a replica's documents to a stream, and imports them as new writes (PROTOCOL.md §6.11).

mod error;
mod format;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Bytes, Code, Consistency, Status};
use futures_lite::{AsyncRead, AsyncWrite, StreamExt as _};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use super::store::Store;
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::BATCH_MAX;
use crate::replica::error::{ReadError, TooFew, WriteError};
use crate::roster::census::Census;
use crate::sync::exchange::{Exchange, Purpose};
use crate::sync::selection::Access;
use crate::sync::shared::Shared;
pub use error::{ExportError, ImportError};
use format::{Block, Reader, Writer};

/// The pause before an export compares again, after a purge or a roster change has interrupted it.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The result of a successful [`Store::import`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Imported {
    /// The number of documents that were written.
    pub documents: u64,
    /// The number of those for which another replica had a newer write or delete, which stays. It
    /// is counted like [`Written::superseded`](crate::Written::superseded).
    pub superseded: u64,
}

impl Store {
    /// Writes the documents of all keyspaces to `output`, and returns their number.
    ///
    /// The backup reflects every `Quorum` write and delete that ended before the call, because the
    /// replica first compares itself with a majority of the voters. It is no snapshot: it can have
    /// any of the writes during the call. Memory use does not depend on the size of the store.
    ///
    /// `output` has the trait of `futures-io`. Wrap a file in `blocking::Unblock`, or one of
    /// tokio's writers with `tokio_util::compat`. It is flushed, but neither closed nor synced.
    ///
    /// # Errors
    /// [`ExportError`].
    pub async fn export(&self, output: impl AsyncWrite + Unpin) -> Result<u64, ExportError> {
        let replica = &self.shared.replica;
        drop(replica.node_for_user().await.map_err(ReadError::from)?);

        let dropped = replica.counters().dropped;
        self.check_voter(dropped)?;
        self.catch_up_boxed().await?;

        let mut writer = Writer::begin(output).await?;
        let mut count = 0;
        for name in self.keyspaces() {
            let keyspace = self.keyspace(&name).map_err(ReadError::from)?;
            let mut next = Some(Bound::Unbounded);
            while let Some(from) = next {
                let page = keyspace.scan((from, Bound::Unbounded), BATCH_MAX).await?;
                let values = values_of(page.items);
                writer.write(&name, &values).await?;
                count += values.len() as u64;
                next = page.next.map(Bound::Excluded);
            }
        }

        // The replica may have lost its vote or dropped documents during the scan. The backup then
        // gets no final block, so an import of it fails.
        self.check_voter(dropped)?;
        writer.finish().await?;
        Ok(count)
    }

    #[inline(never)]
    fn catch_up_boxed(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async { self.shared.replica.while_wanted(catch_up(self.shared.clone())).await? })
    }

    /// Fails unless the replica is a ready voter whose count of dropped documents is `dropped`.
    fn check_voter(&self, dropped: u64) -> Result<(), ExportError> {
        let replica = &self.shared.replica;
        let votes = |census: &Census<'_>| {
            census.is_alone() || (census.state.is_voting() && census.merging().is_empty())
        };
        let is_voter = replica.standing.census(votes).map_err(ReadError::from)?;
        if !is_voter || !self.is_ready() {
            return Err(ExportError::NotReady);
        }

        let has_dropped_more = replica.counters().dropped != dropped;
        if has_dropped_more {
            return Err(ExportError::NotReady);
        }
        Ok(())
    }

    /// Writes each document of a backup as a new write at `level`, in batches.
    ///
    /// That replaces later values of these keys, and undoes their deletes. Other keys stay as they
    /// are. The store may be a new one, or the one that was [exported](Self::export). Wait until
    /// the replica is [ready](Self::ready), so that it knows the versions that it must exceed.
    ///
    /// # Errors
    /// [`ImportError`]. An import is not atomic, but it can be repeated.
    pub async fn import(
        &self,
        input: impl AsyncRead + Unpin,
        level: Consistency,
    ) -> Result<Imported, ImportError> {
        drop(self.shared.replica.node_for_user().await.map_err(WriteError::from)?);

        let mut reader = Reader::begin(input).await?;
        let mut imported = Imported::default();
        while let Some(Block { keyspace, documents }) = reader.next().await? {
            let keyspace = self.keyspace(&keyspace).map_err(WriteError::from)?;
            imported.documents += documents.len() as u64;
            let written = keyspace.for_import().put_many(documents, level).await?;
            imported.superseded += written.superseded as u64;
        }
        Ok(imported)
    }
}

/// Returns the keys and values of `documents`, without tombstones.
fn values_of(documents: Vec<(Key, Document)>) -> Vec<(Key, Bytes)> {
    documents.into_iter().filter_map(|(key, document)| Some((key, document.value?))).collect()
}

/// Gives the local replica every `Quorum` write that has ended. Retries until `timeout`.
async fn catch_up(shared: Arc<Shared>) -> Result<(), ReadError> {
    let runtime = shared.replica.runtime();
    let until = runtime.now().mono + shared.config.timeout;

    loop {
        match compare_with_quorum(&shared).await {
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

/// Runs exchanges with the live voters, until as many have ended as a `Quorum` read needs answers.
async fn compare_with_quorum(shared: &Shared) -> Result<(), ReadError> {
    let node = shared.replica.node()?;
    let asked = shared.readiness.evidence().tick();
    let until = node.now().mono + shared.config.timeout;
    let plan = shared.plan(&node, (Consistency::Quorum, Access::Read), until);
    let plan = plan.await.map_err(ReadError::Select)?;
    drop(node);

    let roster = plan.state.roster().id();
    let needed = plan.quota.needed();
    let compare = async |peer| {
        // An exchange that resumes an earlier one can miss the writes since then.
        while Exchange::run(shared, peer, Purpose::Equalise).await? < asked {}

        let counts = shared.readiness.evidence().compared(roster, asked).contains(&peer);
        if counts { Ok(()) } else { Err(Status::new(Code::AppError, "the voters have changed")) }
    };
    let compare = &compare;

    let voters = BTreeSet::from_iter(plan.quota.order.iter().map(|(id, _)| *id));
    let mut running: FuturesUnordered<_> =
        voters.into_iter().map(|peer| async move { (peer, compare(peer).await) }).collect();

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
