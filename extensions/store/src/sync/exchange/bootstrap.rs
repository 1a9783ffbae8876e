//! The initial copy of a keyspace to a joining replica, in key order (PROTOCOL.md §6.4.6).
//!
//! Suppose that D joins with an empty storage, and A holds millions of keys. A comparison of Merkle
//! trees would fetch them in hash order, in which each document dirties a different page of a
//! B-tree.
//!
//! So a joining replica first copies a keyspace page by page, in key order. It saves the last key
//! of each page after it has stored that page, and resumes there with any peer, also after a
//! restart.
//!
//! The copy is only an optimisation. It misses writes to keys that it has already passed, so the
//! usual comparison always follows it.

use std::time::Duration;

use chinwag::Status;

use super::Exchange;
use super::transfer::not_allowed;
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, SCANNED_MAX};
use crate::replica::wire::{self, ArchivedScanned, Invalid, ReplicateReply, Scan};

/// The interval between log messages about the progress of a copy.
const REPORT_EVERY: Duration = Duration::from_secs(10);

impl Exchange<'_> {
    /// Copies the keyspace `name` from the peer in key order, resuming after the last key copied
    /// from any peer. The peer begins no new copy if the local replica has at least half as many
    /// keys as it has, because comparing is then cheaper.
    pub(super) async fn copy(&self, name: &str) -> Result<(), Status> {
        let replica = self.replica;
        let mut report_at = replica.node()?.now().mono;
        loop {
            let after = replica.standing.state().join.copied.get(name).cloned();
            let held =
                replica.documents.index(name, |index| index.documents() + index.tombstones());
            let from = after.as_ref().map(|key| key.as_bytes().to_vec());
            let token = replica.documents.token()?;
            let scan = Scan { keyspace: name.to_owned(), after: from, held: held as u64 };
            let reply = self.transfer.ask(&scan).await?;

            let documents =
                wire::documents_up_to(SCANNED_MAX, &reply.documents, &replica.bounds()?);
            let documents = replica.checked(documents)?;
            let freshness = replica.checked(reply.freshness.check_answer(token))?;
            let last = replica.checked(last_of(&reply, after.as_ref()))?;
            replica.counters().source_keys = reply.total.to_native();

            let mut is_stale = false;
            for part in documents.chunks(BATCH_MAX) {
                match self.transfer.take(name, freshness, part.to_vec()).await? {
                    ReplicateReply::Kept { .. } => replica.counters().copied += part.len() as u64,
                    ReplicateReply::Stale { .. } => is_stale = true,
                    _ => return Err(not_allowed("to take in what it gave")),
                }
            }
            // A purge happened between the request and the reply, so request the same page again.
            if is_stale {
                continue;
            }

            let is_done = last.is_none();
            let noted = replica.amend(|state| match last {
                Some(last) if state.join.is_joining => state.join.copied.insert(name.into(), last),
                // The copy is complete, or the replica has stopped joining and will not resume it.
                _ => state.join.copied.remove(name),
            });
            noted.await?;
            if is_done {
                return Ok(());
            }

            let now = replica.node()?.now().mono;
            if now >= report_at {
                report_at = now + REPORT_EVERY;
                self.report_progress(&reply);
            }
        }
    }

    fn report_progress(&self, reply: &ArchivedScanned) {
        let (documents, tombstones) = self.replica.documents.held();
        tracing::info!(
            target: "chinwag::store",
            local = %self.replica.me,
            "this replica is joining: it has {} of the {} keys of node {}",
            documents + tombstones,
            reply.total,
            self.peer,
        );
    }
}

/// Returns the key after which the copy resumes, or `None` if it is complete. Fails unless the key
/// is past `after`, because the copy might never end.
fn last_of(reply: &ArchivedScanned, after: Option<&Key>) -> Result<Option<Key>, Invalid> {
    match reply.last.as_ref().map(|key| wire::key(key)).transpose()? {
        Some(last) if Some(&last) <= after => Err(Invalid("an answer that does not go on")),
        last => Ok(last),
    }
}
