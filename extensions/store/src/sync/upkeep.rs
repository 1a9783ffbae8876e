//! The maintenance task. Whenever the saved state or the live replicas change, it saves which
//! voters are absent, contacts replicas that may hold another roster, and requests the exchanges
//! needed to catch up (PROTOCOL.md §6.8.1).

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

        // Other replicas may only be slow to start.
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
            // A `retire` was cancelled after its last hand-over.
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
        let _failed = if is_known {
            peers::greet(replica, peer, until).await
        } else {
            peers::hail(replica, peer, until).await
        };

        // The peer's gossiped metadata may lag behind its reply.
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
