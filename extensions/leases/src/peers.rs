//! [`Peers`]: whether other competitors can take over slots, according to their own recent answers.
//!
//! The member list does not show whether this node can reach a member, or that member the voters.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Status};
use futures_lite::future::or;
use tokio::sync::Notify;

use crate::service::{AskCandidacy, Candidacy};
use crate::set::Set;
use crate::shared::{ended, lock};

/// The recent answers of other competitors, which all slots of one name share.
#[derive(Default)]
pub(crate) struct Peers {
    answers: Mutex<BTreeMap<NodeId, CachedAnswer>>,
    arrivals: Notify,
}

/// A peer's answer and the time until which it is used, or `None` while the call is open.
type CachedAnswer = Option<(Result<Candidacy, Status>, Instant)>;

/// Returns the answer of `peer`, if it is less than half a window old. Otherwise asks the peer, and
/// wakes the background task of `set` when the call has ended.
pub(crate) fn poll(set: &Arc<Set>, peer: NodeId) -> Option<Result<Candidacy, Status>> {
    let runtime = &set.shared.runtime;
    if runtime.has_ended() {
        return Some(Err(ended()));
    }

    let now = runtime.now().mono;
    let mut answers = lock(&set.peers.answers);
    let is_fresh = |answer: &CachedAnswer| answer.as_ref().is_none_or(|(_, until)| now < *until);
    if let Some(known) = answers.get(&peer)
        && is_fresh(known)
    {
        return known.as_ref().map(|(answer, _)| answer.clone());
    }

    answers.retain(|_, answer| is_fresh(answer));
    // The empty entry keeps other callers from asking the peer while the call is open.
    answers.insert(peer, None);
    drop(answers);

    let set = set.clone();
    runtime.spawn(async move {
        let answer = call(&set, peer).await;
        let until = set.shared.runtime.now().mono + set.shared.term.window() / 2;
        lock(&set.peers.answers).insert(peer, Some((answer, until)));

        set.peers.arrivals.notify_waiters();
        set.task_waker.notify_one();
    });
    None
}

/// Waits for a recent answer of `peer`.
pub(crate) async fn ask(set: &Arc<Set>, peer: NodeId) -> Result<Candidacy, Status> {
    loop {
        let arrival = set.peers.arrivals.notified();
        if let Some(answer) = poll(set, peer) {
            return answer;
        }
        // The timer ends the wait if the node ends, and with it the call.
        or(arrival, set.shared.runtime.sleep(set.shared.term.0)).await;
    }
}

async fn call(set: &Set, peer: NodeId) -> Result<Candidacy, Status> {
    let client = set.shared.urgent(peer, 2)?;
    let ask = AskCandidacy { name: set.name.clone(), count: set.count };
    Ok(client.call(&ask).await?.into_owned()?)
}
