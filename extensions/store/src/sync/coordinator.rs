//! [`Janitor`]: purges old tombstones once every keeper has confirmed them (PROTOCOL.md §6.5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::protocol::time::{Instant, WallTime, nanos};
use chinwag::{NodeId, Timestamp};
use futures_lite::future::yield_now;
use futures_util::future::join_all;

use crate::model::document::Version;
use crate::model::key::Key;
use crate::replica::wire::{ArchivedTicket, Confirm, Freshness, Named, Purge, ReadTurn};
use crate::replica::{Failure, Replica};
use crate::roster::badge::{Badge, CatchUp};
use crate::roster::census::Census;
use crate::roster::keepers::KeeperId;
use crate::roster::old_copy::Confirmations;
use crate::roster::state::State;
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;
use crate::sync::{horizons, peers};

/// The task that purges old tombstones. Every replica runs it, but only the live voter with the
/// lowest id acts.
///
/// Each step of a purge returns `None` if nothing can be purged this time: a keeper has not
/// confirmed, or a call or the storage has failed.
pub(crate) struct Janitor {
    replica: Arc<Replica>,
    shared: Arc<Shared>,
}

/// The keys and versions of a batch of tombstones from one keyspace.
type Tombstones = Vec<(Key, Version)>;

/// The turn from which the messages of each keeper reflect a batch of tombstones.
type Turns = BTreeMap<NodeId, ReadTurn>;

impl Janitor {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { replica: shared.replica.clone(), shared }
    }

    /// Runs a purge round after each `purge_interval`, until the replica is closed.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let mut reported = Vec::new();
        loop {
            let sleep = self.replica.node()?.sleep(self.replica.config.purge_interval);
            sleep.await;
            self.round().await?;
            self.report_keepers(&mut reported);
        }
    }

    /// Logs the absent keepers, unless they are the ones that were `reported` last.
    fn report_keepers(&self, reported: &mut Vec<String>) {
        let state = self.replica.standing.state();
        let live = self.replica.standing.peers();
        let absent = state.unseated_keepers().filter(|(keeper, _)| !live.contains(&keeper.id));
        let ids: Vec<String> = absent.map(|(keeper, _)| keeper.id.to_string()).collect();

        if ids != *reported && !ids.is_empty() && self.is_first() {
            tracing::warn!(
                target: "chinwag::store",
                local = %self.replica.me,
                "purges wait for removed replicas: {}. Start them, or forget those that are gone \
                 for good",
                ids.join(", "),
            );
        }
        *reported = ids;
    }

    /// Purges the tombstones older than `purge_after`, if this replica is the live voter with the
    /// lowest id. Each keyspace gets as many batches as it needs, to keep up with deletes. Once the
    /// round has lasted a `purge_interval`, each remaining keyspace gets only one batch.
    async fn round(&self) -> Result<(), Failure> {
        let now = self.replica.node()?.now();
        let until = now.mono + self.replica.config.purge_interval;
        let age = nanos(self.replica.config.purge_after);
        let before = Timestamp::at(WallTime::from_nanos(now.wall.as_nanos().saturating_sub(age)));

        for keyspace in self.replica.documents.keyspaces() {
            let is_complete = self.purge_keyspace(&keyspace, before, until).await?;
            self.replica.counters().purges_failed += u64::from(!is_complete);
        }
        Ok(())
    }

    /// Purges the tombstones of `keyspace` up to `before` in batches, and stops after the first
    /// purge that ends at or after `until`. Returns `false` if a tombstone was held back, or a
    /// purge has failed.
    async fn purge_keyspace(
        &self,
        keyspace: &str,
        before: Timestamp,
        until: Instant,
    ) -> Result<bool, Failure> {
        let replica = &self.replica;
        let mut is_complete = true;
        for mut tombstones in replica.documents.tombstones(keyspace, before) {
            // The live voters can change between two batches.
            if !self.is_first() {
                break;
            }

            let state = replica.standing.state();
            let (voters, absent) = replica.standing.census_of(&replica.node()?, &state, |census| {
                let voters = if census.may_purge() { Some(census.voting()) } else { None };
                (voters, census.unable_to_confirm())
            });

            // An absent keeper cannot confirm, so its receipts must cover each tombstone.
            let count = tombstones.len();
            let turns = self.keep_receipted(&absent, keyspace, &mut tombstones);
            let (Some(voters), Some(turns)) = (voters, turns) else { return Ok(false) };
            is_complete &= tombstones.len() == count;
            if tombstones.is_empty() {
                // Without this, a long run of such batches would starve the other tasks.
                yield_now().await;
                continue;
            }

            if self.purge(&state, &voters, keyspace, &tombstones, turns).await.is_none() {
                // The next round retries with fresh state.
                return Ok(false);
            }
            if replica.node()?.now().mono >= until {
                break;
            }
        }
        Ok(is_complete)
    }

    /// Returns whether this replica votes, and no other live voter has a lower id.
    fn is_first(&self) -> bool {
        let is_first = |census: &Census<'_>| census.voting().first() == Some(&self.replica.me);
        self.replica.standing.census(is_first).unwrap_or(false)
    }

    /// Keeps those `tombstones` of which each of the keepers `absent` has given a receipt, and
    /// returns the turns of these keepers. Returns `None` if one has given no receipt at all.
    fn keep_receipted(
        &self,
        absent: &[KeeperId],
        keyspace: &str,
        tombstones: &mut Tombstones,
    ) -> Option<Turns> {
        let receipts = self.replica.standing.receipts();
        let mut turns = Turns::new();
        for keeper in absent {
            let held = receipts.get(keeper)?;
            tombstones.retain(|tombstone| held.contains(keyspace, tombstone));
            let turn = turns.entry(keeper.id).or_default();
            *turn = held.turn.max(*turn);
        }
        Some(turns)
    }

    /// Purges one batch in two phases: the live `voters` confirm the tombstones under the roster
    /// and keepers of `state`, and then all remove them. `turns` has those of the other keepers.
    async fn purge(
        &self,
        state: &State,
        voters: &BTreeSet<NodeId>,
        keyspace: &str,
        tombstones: &Tombstones,
        mut turns: Turns,
    ) -> Option<()> {
        let horizon = tombstones.iter().map(|(_, version)| version.stamp).max().unwrap_or_default();
        let replica = &self.replica;
        let badge = state.badge(CatchUp::Done, replica.standing.stance());
        let me = replica.me;

        // This replica confirms like every other voter: it holds the tombstones durably, and its
        // later messages get later turns.
        let is_confirmed = horizons::reach(&self.shared, horizon).await.ok()?
            && replica.confirm(&badge, horizon).await.ok()?;
        if !is_confirmed {
            return None;
        }
        turns.insert(me, replica.standing.turn().ok()?);
        let mut confirmations = Confirmations::new(state.roster().id());
        confirmations.add(me, replica.standing.state().ledger.cleansed);

        let origin = replica.standing.freshness(None).ok()?;
        let message = Confirm {
            origin,
            keyspace: keyspace.to_owned(),
            tombstones: Named::all_of(tombstones),
            without: Vec::new(),
        };
        let others = || voters.iter().copied().filter(|id| *id != me);
        let confirmed = join_all(others().map(|id| self.confirm(id, &message, state))).await;
        for (id, freshness) in others().zip(confirmed) {
            let Freshness { turn, cleansed, .. } = freshness?;
            turns.insert(id, turn);
            confirmations.add(id, cleansed);
        }

        replica.amend(|state| state.handle_confirmations(&confirmations)).await.ok()?;
        self.forget(keyspace, tombstones, &turns, &confirmations, others().collect()).await
    }

    /// Asks the voter `node` to confirm the tombstones, retrying once if the request was stale.
    /// Returns the voter's turn (message sequence number) and generation if it confirmed under the
    /// roster of `state`.
    async fn confirm(&self, node: NodeId, message: &Confirm, state: &State) -> Option<Freshness> {
        let client = self.replica.node().ok()?.client::<StoreService>(node);
        let config = &self.replica.config;
        let client = client.timeout(config.timeout);
        let badge = state.badge(CatchUp::Done, self.replica.standing.stance());
        let mut reply = peers::send(&client, message, badge).await.ok()?;

        let ticket = reply.body.stale.as_ref().map(ArchivedTicket::check);
        if let Some(ticket) = ticket {
            // Resend the same tombstones: even one that was purged meanwhile cannot revive a key.
            let origin = self.replica.standing.freshness(Some(ticket)).ok()?;
            reply =
                peers::send(&client, &Confirm { origin, ..message.clone() }, badge).await.ok()?;
        }

        let badge = Badge::of(&reply.headers).ok()?;
        let counts = badge.votes_in(state.roster(), node);
        if counts && reply.body.is_held { reply.body.origin.check().ok() } else { None }
    }

    /// Tells the voters `others` to remove the `tombstones`, and then removes them locally.
    /// Returns `None` if any voter failed. An exchange later brings that voter's tombstones back
    /// here, and they are purged again.
    async fn forget(
        &self,
        keyspace: &str,
        tombstones: &[(Key, Version)],
        turns: &Turns,
        confirmations: &Confirmations,
        others: Vec<NodeId>,
    ) -> Option<()> {
        let message = Purge {
            keyspace: keyspace.to_owned(),
            tombstones: Named::all_of(tombstones),
            turns: turns.iter().map(|(node, turn)| (node.get(), (*turn).into())).collect(),
        };

        let header = &confirmations.to_header();
        let node = self.replica.node().ok()?;
        let notified = join_all(others.into_iter().map(|other| {
            let client = node.client::<StoreService>(other).timeout(self.replica.config.timeout);
            let message = &message;
            async move {
                let request = client.request::<Purge>(message);
                request.header(Confirmations::HEADER, header).map_err(peers::unsent)?.send().await
            }
        }));
        let are_notified = notified.await.iter().all(Result::is_ok);

        let turns = turns.iter().map(|(node, turn)| (*node, *turn)).collect();
        let purged = self.replica.purge(keyspace, tombstones.to_vec(), turns).await.ok()?;
        if purged.is_some() && are_notified { Some(()) } else { None }
    }
}
