//! [`Walk`]: one pass of an exchange over all keyspaces, which a later exchange can resume
//! (PROTOCOL.md §6.4.5).
//!
//! Suppose that the link between A and B breaks every minute, and their exchange needs two. If each
//! exchange began at the first keyspace, the last ones might never be compared.
//!
//! So a walk has a fixed order, and a *checkpoint* in it. The checkpoint passes a hash only after
//! the differences there have been transferred. A resumed walk may miss writes behind its
//! checkpoint, so it counts from the start of its first exchange.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::{Code, Status, Timestamp};

use super::differences::Differences;
use super::{Exchange, ExchangeParams, is_unfinished};
use crate::model::lock;
use crate::model::range::Range;
use crate::replica::Failure;
use crate::roster::summary::Phase;
use crate::sync::evidence::Tick;

/// The number of `Compare` requests after which pending differences are transferred even if they do
/// not fill a message. An interrupted exchange resumes from the last such checkpoint.
const ROUNDS_MAX: usize = 16;

/// The progress of an exchange with one peer, kept so that the next exchange can resume there
/// (PROTOCOL.md §6.4.5). Keyspaces are compared in name order, each from its greatest hash
/// down.
#[derive(Debug)]
pub(crate) struct Walk {
    params: ExchangeParams,
    /// The start of the first exchange of this walk. Later writes may be missed.
    pub(super) begun: Tick,
    /// The wall time of `begun`.
    pub(super) began_at: Timestamp,
    keyspace: String,
    /// The greatest key hash in `keyspace` that remains to be compared.
    last: u64,
    /// The first error for which an earlier keyspace was skipped. It is returned at the end.
    refusal: Option<Status>,
}

impl Exchange<'_> {
    /// Synchronizes all keyspaces with the peer, resuming an interrupted exchange if possible.
    /// `roots` has the peer's root hashes. A refused keyspace is skipped, and its error returned
    /// last. Otherwise returns the finished walk.
    pub(super) async fn keyspaces(&self, roots: &BTreeMap<String, u64>) -> Result<Walk, Status> {
        let own = self.replica.documents.keyspaces();
        let mut walk = self.resume_or_begin_walk();
        let mut names: BTreeSet<&String> = own.iter().chain(roots.keys()).collect();
        names.retain(|name| **name >= walk.keyspace);

        for name in names {
            if *name != walk.keyspace {
                walk.keyspace = name.clone();
                walk.last = u64::MAX;
            }

            let theirs = roots.get(name).copied().unwrap_or(0);
            match self.keyspace(name, theirs, &mut walk.last).await {
                Ok(()) => {}

                // A refusal of one keyspace must not keep the others from being compared.
                Err(status) if status.code == Code::AppError && !is_unfinished(&status) => {
                    walk.refusal.get_or_insert(status);
                }

                // The next exchange with this peer can resume the walk.
                Err(status) => {
                    let mut walks = lock(&self.shared.walks);
                    walks.retain(|peer, _| self.replica.standing.is_live(*peer));
                    walks.insert(self.peer, walk);
                    return Err(status);
                }
            }
        }

        walk.refusal.take().map_or(Ok(walk), Err)
    }

    /// Takes the interrupted walk with the peer if it has the same parameters, or else begins a new
    /// one.
    fn resume_or_begin_walk(&self) -> Walk {
        let params = self.params;
        let stopped = lock(&self.shared.walks).remove(&self.peer);
        match stopped {
            Some(walk) if walk.params == params => walk,
            _ => Walk {
                params,
                begun: self.begun,
                began_at: self.began_at,
                keyspace: String::new(),
                last: u64::MAX,
                refusal: None,
            },
        }
    }

    /// Synchronizes the keyspace `name`, whose root hash at the peer is `theirs`, by descending
    /// into the hash ranges that differ. Covers the hashes up to `last`, and lowers `last` as a
    /// checkpoint. Differences are transferred once they fill a message, which bounds memory use.
    pub(super) async fn keyspace(
        &self,
        name: &str,
        theirs: u64,
        last: &mut u64,
    ) -> Result<(), Status> {
        self.replica.documents.rebuild_if_doubtful(name).await.map_err(Failure::Storage)?;
        if self.should_copy(name, theirs) {
            self.copy(name).await?;
        }

        let mut differences = Differences::default();
        self.look(name, Range::ALL, theirs, &mut differences).await?;
        for round in 1.. {
            let Some(next) = differences.compare.last().copied() else { break };

            // The checkpoint may pass a range only after its differences have been transferred.
            // All hashes above `next` have been compared, because the greatest ranges go first.
            if differences.is_moved() || round % ROUNDS_MAX == 0 {
                self.move_all(name, &mut differences).await?;
                *last = next.end().min(*last);
            }
            self.compare_next(name, *last, &mut differences).await?;
        }

        self.move_all(name, &mut differences).await
    }

    /// Returns whether to copy the keyspace `name` in key order before comparing it. `theirs` is
    /// its root hash at the peer.
    fn should_copy(&self, name: &str, theirs: u64) -> bool {
        // Do not copy from a joining peer: its own copy may have only the first keys so far.
        let may_copy = self.params.fetches
            && self.replica.standing.is_joining()
            && self.params.phase != Phase::Joining;
        let ours = self.replica.documents.index(name, |index| index.sum(Range::ALL).sum);
        // There is nothing to copy if the keyspace is empty at the peer, or already equal.
        may_copy && theirs != 0 && theirs != ours
    }
}
