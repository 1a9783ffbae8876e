//! [`Passing`]: the hand-over of a lease to the next holder.

use std::sync::Arc;
use std::time::Duration;

use chinwag::{Code, NodeId};

use crate::error::HandOverError;
use crate::machine::Ticket;
use crate::service::{Cargo, Offer, Voting};
use crate::set::{Set, State};

/// A lease that is being handed over. It is no longer held, but its slot stays reserved for the
/// next holder until this value is dropped.
pub(crate) struct Passing {
    set: Arc<Set>,
    ticket: Ticket,
}

impl Passing {
    pub(crate) fn new(set: Arc<Set>, ticket: Ticket) -> Self {
        let signal = set.update(|state, _| {
            state.holder.pass(ticket);
            state.seen_ending.remove(&ticket);
            state.signals.remove(&ticket)
        });
        signal.inspect(|signal| signal.raise(None));
        Self { set, ticket }
    }

    /// Gives up the slot without state, and offers it to the next holder in a background task. That
    /// is faster than waiting for that node to request it.
    ///
    /// `told` is the next holder that `Lease::ending` reported to the application. Without it, the
    /// offer goes to the highest-ranked node, unless that is this node.
    pub(crate) fn finish(self, told: Option<NodeId>) {
        let next = told.or_else(|| self.set.next_owner(&self.set.state(), self.ticket.slot));
        let cargo = if told.is_some() { Cargo::Pushed } else { Cargo::Nothing };
        if next.is_some() {
            self.set.shared.runtime.clone().spawn(async move { _ = self.offer(next, cargo).await });
        }
    }

    /// Offers the slot with `cargo` to `first`, then to the competing nodes by rank, including this
    /// node. Returns the node that took it. Failed calls are retried until the lease expires or
    /// `Term::ending_max` has passed.
    pub(crate) async fn offer(
        &self,
        mut first: Option<NodeId>,
        cargo: Cargo,
    ) -> Result<NodeId, HandOverError> {
        let (Self { set, ticket }, shared) = (self, &*self.set.shared);
        let len = if let Cargo::State { bytes, .. } = &cargo { bytes.len() as u64 } else { 0 };
        let has_state = matches!(cargo, Cargo::State { .. });
        // The next holder tries for two windows.
        let patience = (shared.term.window() * 4).max(Duration::from_secs(2));
        let mut deadline = shared.runtime.now().mono + shared.term.ending_max();
        let offer =
            Offer { name: set.name.clone(), mark: set.mark.clone(), ticket: *ticket, cargo };
        // Skip unreachable voters at first: an offer to one would use up the lease's remaining
        // time.
        let silent =
            |state: &State| state.holder.silent_voters().map(|at| shared.voters[at]).collect();
        let (mut declined, mut failed, mut error): (_, Vec<_>, _) =
            (Vec::new(), silent(&set.state()), None);
        while shared.runtime.now().mono < deadline || has_state && shared.is_leaving() {
            let (is_granted, mut owners) = set.read(|state, now| {
                let mut owners = set.owners(state, ticket.slot, usize::MAX);
                owners.extend(state.holder.is_stalled().then(|| shared.runtime.id()));
                (state.holder.is_granted(now, *ticket), owners)
            });
            if !is_granted {
                break;
            }
            owners.retain(|id| !declined.contains(id));
            let Some(heir) = first.take().or(owners.into_iter().find(|id| !failed.contains(id)))
            else {
                if failed.is_empty() {
                    return Err(error.unwrap_or(HandOverError::NoSuccessor));
                }
                failed.clear();
                shared.runtime.sleep(shared.term.window() / 8).await;
                continue;
            };
            let queued_at = shared.runtime.now().mono;
            let place = shared.lanes.enter(heir, len).await;
            deadline = deadline + shared.runtime.now().mono.since(queued_at);
            let Some(place) = place else {
                failed.push(heir);
                continue;
            };
            if !set.read(|state, now| state.holder.is_granted(now, *ticket)) {
                break;
            }
            // The link gets a second for each megabyte.
            let timeout = patience + Duration::from_micros(place.len_under_way());
            let client = shared.node.upgrade().map(|node| node.client::<Voting>(heir));
            match client.ok_or(HandOverError::Lapsed)?.timeout(timeout).call(&offer).await {
                Ok(is_taken) if *is_taken => return Ok(heir),
                Ok(_) => declined.push(heir),
                Err(status) if status.code == Code::TooLarge => {
                    return Err(HandOverError::Failed(heir, status));
                }
                Err(status) => {
                    if status.code == Code::DeadlineExceeded {
                        place.note_timeout();
                    }
                    failed.push(heir);
                    error = Some(HandOverError::Failed(heir, status));
                }
            }
        }
        Err(error.unwrap_or(HandOverError::Lapsed))
    }
}

impl Drop for Passing {
    fn drop(&mut self) {
        self.set.update(|state, now| state.holder.release(now, self.ticket));
    }
}
