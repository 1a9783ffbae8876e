//! Whether a majority of the voters grants leases, for `Leases::ready` and the node's readiness.

use std::sync::Arc;

use chinwag::{Code, Condition, Epoch, Node, Status, Watch};
use futures_lite::future::or;

use crate::machine::majority;
use crate::service::{Vote, vote};
use crate::shared::{Shared, lock};

/// Keeps `condition` up to date until the node leaves. Once a majority has answered, the voters are
/// asked again only when one of them has come or gone, a name is opened, or a holder has stalled.
pub(crate) async fn report(shared: Arc<Shared>, condition: Condition, mut watch: Watch) {
    while let Some(runs) = voter_runs(&shared) {
        let missing = ask_voters(&shared).await.unwrap_or_else(|status| Some(status.message));
        if let Some(missing) = missing {
            condition.set_waiting(missing);
            shared.runtime.sleep(shared.term.window() / 2).await;
            continue;
        }
        condition.set_ready();
        let change_of_voters = async {
            while voter_runs(&shared).as_ref() == Some(&runs) && watch.next().await.is_some() {}
        };
        or(change_of_voters, shared.recheck.notified()).await;
    }
}

/// Returns the run of each other voter that is live, or `None` once this node leaves.
fn voter_runs(shared: &Shared) -> Option<Vec<Option<Epoch>>> {
    let view = shared.node.upgrade().filter(|node| !node.is_leaving())?.members();
    Some(shared.voters.iter().map(|id| view.get(*id).map(|voter| voter.epoch)).collect())
}

/// Asks every voter once. Returns `None` if a majority grants new leases, with this node among them
/// if it is a voter. Otherwise it returns the state of each voter that does not.
///
/// # Errors
/// A voter has other settings, or the node has ended.
pub(crate) async fn ask_voters(shared: &Shared) -> Result<Option<String>, Status> {
    let Shared { runtime, voters, term, settings, .. } = shared;
    let ended = || Status::never_ran(Code::Unavailable, "the node has ended");
    let sets = lock(&shared.sets).clone().into_values();
    let sets = sets.filter(|set| set.state().is_competing);
    let mut votes: Vec<_> = sets.map(|set| set.vote(Vec::new())).collect();
    let last = votes.pop().unwrap_or(Vote { settings: *settings, ..Vote::default() });
    let ask = |node: Node| {
        let ask = |&id| {
            let (voter, votes, last, term) = (node.client(id), votes.clone(), last.clone(), *term);
            runtime.spawn(async move {
                for each in votes {
                    vote(voter.clone(), term, each).await?;
                }
                vote(voter, term, last).await
            })
        };
        voters.iter().map(ask).collect::<Vec<_>>()
    };
    let calls = shared.node.upgrade().map(ask).ok_or_else(ended)?;
    let (mut missing, mut is_own_missing) = (Vec::new(), false);
    for (id, call) in voters.iter().zip(calls) {
        missing.push(match call.await.map_err(|_| ended())? {
            Ok(answer) if answer.is_ready => continue,
            Ok(_) => format!("voter {id} has just started"),
            Err(status) if status.code == Code::AppError => return Err(status),
            Err(status) => format!("voter {id}: {status}"),
        });
        is_own_missing |= *id == runtime.id();
    }
    let is_ready = voters.len() - missing.len() >= majority(voters.len()) && !is_own_missing;
    Ok((!is_ready).then(|| missing.join("; ")))
}
