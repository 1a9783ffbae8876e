//! [`Greetings`]: before a joining replica asks to be added to the roster, it finds out which
//! voters of its data centre answer (PROTOCOL.md §6.8.5).
//!
//! Suppose that A, B and C are the voters, and C dies. Its successor D copies the documents while
//! the membership still shows C as live. If D were added now, a quorum would be three of four, and
//! one more failure would stop it. Had D waited until C was declared dead, it would have removed C
//! first.
//!
//! The invariant is that a replica proposes its addition only if the local voters that answer it
//! now are enough to let it vote, and no silent one may be dead without the membership showing it.
//!
//! So the replica *greets* each live voter of its data centre: it sends its roster and awaits an
//! answer. It waits for a silent voter for twice the node's `pause_forgiven`. By then a dead voter
//! is no longer listed as live.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::extension::NodeExt;
use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::peers;
use super::shared::Shared;
use crate::replica::Failure;
use crate::roster::replica_set::ReplicaSet;

#[derive(Default)]
pub(super) struct Greetings {
    /// For each silent voter, the time of the first greeting that it has not answered.
    silent_since: BTreeMap<NodeId, Instant>,
}

impl Greetings {
    /// Greets the local voters, and returns whether the replica may propose its own addition.
    ///
    /// An addition raises the quorum, so the voters that answer must be enough to let the replica
    /// vote. A silent voter may be dead, and should then be replaced. So it must first have stayed
    /// a live member for longer than a dead one could.
    pub(super) async fn allows_addition(&mut self, shared: &Shared) -> Result<bool, Failure> {
        let replica = &shared.replica;
        let now = replica.runtime().now().mono;
        let silence_max = replica.node()?.pause_forgiven().saturating_mul(2);
        // These are the voters that have not answered this round of greetings yet.
        let mut lacking = replica.standing.replicas(local_voters)?;
        self.silent_since.retain(|id, _| lacking.contains(id));

        let until = now + shared.config.timeout;
        let mut greetings = FuturesUnordered::new();
        for &id in &lacking {
            self.silent_since.entry(id).or_insert(now);
            greetings.push(async move { (id, peers::greet(replica, id, until).await) });
        }

        loop {
            let now = replica.runtime().now().mono;
            let may_be_dead =
                self.silent_since.values().any(|since| now.since(*since) < silence_max);
            if !may_be_dead && shared.readiness.could_vote_without(&lacking)? {
                // The mark lists the present local voters. It can let the replica vote even if one
                // of them gets sick after the addition (see `roster::vetting`).
                if let Some(mark) = replica.standing.replicas(|replicas| replicas.vetting_mark())? {
                    replica.standing.save_vetting(mark).await?;
                }
                return Ok(true);
            }

            // All greetings have ended, and their answers are not enough.
            let Some((id, answer)) = greetings.next().await else { return Ok(false) };
            let Err(status) = answer else {
                lacking.remove(&id);
                self.silent_since.remove(&id);
                continue;
            };

            // The voter itself reports an error of its storage, or refuses, so it is not dead.
            if matches!(status.code, Code::AppError | Code::PermissionDenied) {
                self.silent_since.remove(&id);
            }
            // An exchange tests the voter further. If it fails too, the replica reports that it
            // waits for this voter.
            shared.spread.request_exchange(id);
        }
    }
}

/// Returns the other live voters of the local data centre.
fn local_voters(replicas: &ReplicaSet<'_>) -> BTreeSet<NodeId> {
    let local = replicas.voting_peers().filter(|peer| peer.data_center == replicas.data_center);
    local.map(|peer| peer.id).collect()
}
