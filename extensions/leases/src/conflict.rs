//! [`Conflicts`]: the competitors that get the same slots from other voters than this node does.
//!
//! Nodes whose settings differ are safe together if one list of voters is in force for both, as in
//! a rolling change of the voters. That lasts only if their own lists have a voter in common, which
//! tells each side of the other's list. Otherwise each side could hold every slot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chinwag::{NodeId, Status};
use tracing::error;

use crate::marks::Competitors;
use crate::service::{AskSettings, Settings};
use crate::set::Set;
use crate::shared::{LOG, lock};

/// The settings that conflict with this node's for one lease name.
#[derive(Default)]
pub(crate) struct Conflicts {
    /// A description of each conflict, by the hash of the other side's settings.
    found: BTreeMap<u64, String>,
    /// Whether the task [`check`] runs.
    is_checked: bool,
}

impl Conflicts {
    pub(crate) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub(crate) fn hashes(&self) -> BTreeSet<u64> {
        self.found.keys().copied().collect()
    }

    /// Returns the description of one conflict, if there is any.
    pub(crate) fn first(&self) -> Option<String> {
        self.found.values().next().cloned()
    }

    /// Forgets the conflicts whose members are all gone. Returns whether the caller must start the
    /// task [`check`].
    pub(crate) fn follow(&mut self, others: &Competitors) -> bool {
        self.found.retain(|hash, _| others.foreign.contains_key(hash));
        if others.foreign.is_empty() || self.is_checked {
            return false;
        }

        self.is_checked = true;
        true
    }
}

/// Compares this node's settings with those of the foreign competitors of `set`, once per window,
/// until none is left or the set is closed.
pub(crate) async fn check(set: Arc<Set>) {
    let shared = &set.shared;
    // Nodes start with different members, and go on to the next one after a failure.
    let mut turn = shared.runtime.rng().index(1 << 16);
    loop {
        let foreign = set.read(|state, _| {
            // The task decides under the lock, so `Conflicts::follow` knows when to start another.
            let goes_on = !state.others.foreign.is_empty() && state.users > 0;
            state.conflicts.is_checked = goes_on;
            if goes_on { Some(state.others.foreign.clone()) } else { None }
        });
        let Some(foreign) = foreign else { return };
        if shared.is_leaving() {
            return;
        }

        for (hash, members) in foreign {
            let member = members[turn % members.len()];
            match settings_of(&set, member).await {
                Ok(theirs) => compare(&set, (hash, member), &theirs),
                Err(_) => turn += 1,
            }
        }
        shared.runtime.sleep(shared.term.window()).await;
    }
}

async fn settings_of(set: &Set, member: NodeId) -> Result<Settings, Status> {
    Ok(set.shared.urgent(member, 2)?.call(&AskSettings).await?.into_owned()?)
}

/// Records whether the settings with `hash`, which `member` has, conflict with this node's.
fn compare(set: &Arc<Set>, (hash, member): (u64, NodeId), theirs: &Settings) {
    let shared = &set.shared;
    let has_contact = lock(&shared.quorum).has_contact(shared.runtime.now().mono);
    let own = shared.settings_in_force();

    let is_listed = |id| shared.voters.0.contains(id);
    let has_common_voter = theirs.lists.first().is_some_and(|list| list.0.iter().any(is_listed));
    let is_shared = has_common_voter
        && own.term_nanos == theirs.term_nanos
        && own.lists.iter().any(|list| theirs.lists.contains(list));

    let has_changed = if is_shared {
        set.state().conflicts.found.remove(&hash).is_some()
    } else if (has_contact || !has_common_voter) && theirs.is_stable {
        // A node without a quorum may just not have heard of the other's list yet.
        let name = &set.name;
        let term = Duration::from_nanos(theirs.term_nanos);
        let text = format!(
            "lease settings differ: node {member} competes for {name:?} with the voters {:?} and \
             the term {term:?}, and this node with {:?} and {:?}; nodes need the same term, and a \
             voter in common",
            theirs.lists, own.lists, shared.term.0
        );

        let is_new = set.state().conflicts.found.insert(hash, text.clone()).is_none();
        if is_new {
            error!(target: LOG, local = %shared.runtime.id(), name, "{text}");
        }
        is_new
    } else {
        false
    };

    if has_changed && let Some(node) = shared.node.upgrade() {
        set.follow(&node);
        shared.recheck.notify_one();
    }
}
