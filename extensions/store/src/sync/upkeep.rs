//! The maintenance task, which reacts to changes of the saved state and of the live replicas
//! (PROTOCOL.md §6.8.1).
//!
//! Suppose that C was cut off while A and B changed the roster, and no user calls C after its
//! return. C must still learn the new roster, and join again if it was removed. A and B must have
//! saved since when C was absent, or each of their restarts would put off its removal.
//!
//! The task keeps no list of pending work. Each round derives the work from the present state, so a
//! step that fails is tried again in a later round. A round runs after each change, and at least
//! every `UPKEEP_EVERY`. It does the following:
//!
//! - It contacts each peer that is *out of touch*: either side may not know the other's roster,
//!   list of purge participants or phase.
//! - It *reviews* the saved state: it saves which replicas are absent, and which ones purges no
//!   longer wait for.
//! - It lets the replica vote or become ready if it may, and requests the exchanges that are still
//!   missing for that, for a ballot or for a purge.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::extension::NodeExt;
use chinwag::{NodeId, Timestamp};

use super::horizons::Horizons;
use super::peers;
use super::shared::{Shared, UPKEEP_EVERY};
use crate::model::lock;
use crate::replica::Failure;
use crate::roster::state::SavedState;

/// The first delay before retrying to exchange rosters with a peer. It doubles up to
/// [`UPKEEP_EVERY`].
const PAUSE_FIRST: Duration = Duration::from_millis(50);

/// Runs the maintenance loop on every state change and at least every `UPKEEP_EVERY`, until the
/// store is closed.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<(), Failure> {
    let replica = &shared.replica;
    let greeting = Arc::new(Mutex::new(BTreeSet::new()));
    let mut has_warned = false;
    let mut horizons = Horizons::default();
    loop {
        let changed = replica.standing.changed();
        replica.standing.keep_advertised();

        // The warning that the replica waits for an operator's permit to found a store comes only
        // after the startup period. Until then, the replicas of an existing store may only be slow
        // to start.
        if !has_warned
            && !shared.is_starting(replica.node()?.now().mono)
            && let Some(reason) = replica.standing.missing_permit()
        {
            has_warned = true;
            let local = replica.me;
            tracing::warn!(target: "chinwag::store", %local, "the replica waits: {reason}");
        }

        contact_peers(&shared, &greeting)?;

        let wall = replica.node()?.now().wall;
        let resume = |state: &mut SavedState| {
            // A `retire` was cancelled after its last hand-over. The replica takes writes at any
            // level again, so it needs a new session for which purges wait.
            if state.own_record().has_handed_over() && !shared.is_sealed() {
                state.begin_session(Timestamp::at(wall));
            }
        };
        // A failure of the storage is counted and logged, and the next round tries again.
        let _reviewed = replica.review_after(resume).await;

        let sick = shared.sick_peers();
        let _advanced = shared.readiness.advance(&sick).await;
        if !replica.standing.is_ready() {
            replica.standing.set_awaited(shared.readiness.awaited(&sick)?);
        } else if replica.standing.state().is_voting() {
            // The replica is a ready voter, which uses up an operator's permit to found a store.
            replica.standing.permit.note_founded();
        }
        for peer in shared.readiness.wanted() {
            shared.spread.request_exchange(peer);
        }
        horizons.keep_ahead(&shared)?;
        let _named = replica.save_cluster_name().await;

        let now = replica.node()?.now().mono;
        shared.pause(changed, now + UPKEEP_EVERY).await?;
    }
}

/// Spawns [`stay_in_touch`] for each peer that is out of touch. `greeting` has the peers for which
/// such a task is running, so that each has at most one.
fn contact_peers(
    shared: &Arc<Shared>,
    greeting: &Arc<Mutex<BTreeSet<NodeId>>>,
) -> Result<(), Failure> {
    let replica = &shared.replica;
    for peer in replica.standing.replicas(|replicas| replicas.out_of_touch())? {
        if !lock(greeting).insert(peer) {
            continue;
        }

        let shared = shared.clone();
        let greeting = greeting.clone();
        replica.node()?.spawn(async move {
            let _closed = stay_in_touch(&shared, peer).await;
            lock(&greeting).remove(&peer);
            shared.replica.standing.notify_change();
        });
    }
    Ok(())
}

/// Samples the connections to the other replicas until the store is closed. Unlike [`run`], it
/// never waits for the disk.
pub(crate) async fn watch_connections(shared: Arc<Shared>) -> Result<(), Failure> {
    loop {
        shared.replica.runtime().sleep(UPKEEP_EVERY).await;
        let node = shared.replica.node()?;
        let peers = shared.replica.standing.peers().into_iter();
        let sample = Vec::from_iter(peers.map(|peer| (peer, node.probe_reach(peer))));
        lock(&shared.cuts).handle_sample(node.now().mono, &sample);
    }
}

/// Contacts `peer`, with back-off, until each side knows the other's roster and phase. Also stops
/// if the peer is no longer a live replica, or the local roster or phase changes.
async fn stay_in_touch(shared: &Shared, peer: NodeId) -> Result<(), Failure> {
    let replica = &shared.replica;
    let mut pause = PAUSE_FIRST;
    loop {
        let state = replica.standing.state();
        let until = replica.node()?.now().mono + shared.config.timeout;
        let is_known = replica.standing.replicas(|replicas| replicas.has_ledger_of(peer))?;
        // A greeting is enough once the peer has sent its ledger, which only a hail asks for.
        let _failed = if is_known {
            peers::greet(replica, peer, until).await
        } else {
            peers::hail(replica, peer, until).await
        };

        // The peer's gossiped metadata may lag behind its reply, so the task waits before it asks
        // again.
        let until = replica.node()?.now().mono + pause;
        let outcome = shared.wait_for(until, |replicas| {
            let has_news = replicas.roster().id() != state.roster().id()
                || replicas.state.join.is_joining != state.join.is_joining;
            if has_news || !replicas.out_of_touch().contains(&peer) { Some(()) } else { None }
        });
        if outcome.await?.is_some() {
            return Ok(());
        }
        pause = UPKEEP_EVERY.min(2 * pause);
    }
}
