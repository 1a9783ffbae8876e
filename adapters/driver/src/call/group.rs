//! [`Group`]: the members that a condition chooses.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use chinwag_core::membership::Member;
use chinwag_core::select::{Consistency, Picks, Rendezvous, SelectError, Topology};

use crate::serve::shared::Shared;

/// The members of the cluster that satisfy a condition: those with a role, or with a tag; see
/// [`Node::group`](crate::Node::group).
///
/// It follows the view, and selects as the node does. Keep it: members take turns within a group,
/// and a new one repeats the same first turn. Clones are one group. It does not keep the node alive.
#[derive(Clone)]
pub struct Group {
    shared: Arc<Shared>,
    parts: Arc<Parts>,
}

struct Parts {
    is_in: Box<dyn Fn(&Member) -> bool + Send + Sync>,
    /// Of the latest view that somebody selected from. Whoever finds it out of date replaces it; of
    /// two who do so at once the later one wins, and if its view was the older, the next selection
    /// replaces it again. So the condition, which is the user's, never runs under a lock.
    topology: ArcSwapOption<Topology>,
}

impl Group {
    pub(crate) fn new(
        shared: Arc<Shared>,
        is_in: impl Fn(&Member) -> bool + Send + Sync + 'static,
    ) -> Self {
        let (is_in, topology) = (Box::new(is_in), ArcSwapOption::empty());
        Self { shared, parts: Arc::new(Parts { is_in, topology }) }
    }

    /// The members of the group at present, by data centre. [`Topology::has_local`] says whether
    /// this node is one of them.
    pub fn topology(&self) -> Arc<Topology> {
        let all = self.shared.board.topology();
        let latest = self.parts.topology.load_full();
        if let Some(latest) = &latest
            && latest.version() == all.version()
        {
            return latest.clone();
        }
        let members = self.shared.board.members();
        let is_in = |id| members.get(id).is_some_and(&self.parts.is_in);
        let next = Arc::new(all.part(latest.as_deref(), is_in));
        self.parts.topology.store(Some(next.clone()));
        next
    }

    /// Chooses members of the group by the node's selector, never this node itself. Majorities are
    /// those of the group.
    ///
    /// # Errors
    /// [`SelectError`] when there are not enough.
    pub fn select(&self, level: Consistency) -> Result<Picks, SelectError> {
        let mut picks = Picks::new();
        self.shared.selector.load().select(&self.topology(), level, &mut picks)?;
        Ok(picks)
    }

    /// The `count` members of the group that own `key`, the first owner first; this node may be one
    /// of them. Otherwise as [`Node::owners`](crate::Node::owners).
    ///
    /// # Errors
    /// [`SelectError`] when the group has fewer members.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Result<Picks, SelectError> {
        owners(&self.topology(), key.as_ref(), count)
    }

    /// [`Node::owners_across_data_centers`](crate::Node::owners_across_data_centers) among the
    /// members of the group.
    ///
    /// # Errors
    /// [`SelectError`] when the group has fewer members.
    pub fn owners_across_data_centers(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Picks, SelectError> {
        owners_across(&self.topology(), key.as_ref(), count)
    }
}

pub(crate) fn owners(on: &Topology, key: &[u8], count: usize) -> Result<Picks, SelectError> {
    let mut picks = Picks::new();
    Rendezvous::new(key).owners(on, count, &mut picks)?;
    Ok(picks)
}

pub(crate) fn owners_across(on: &Topology, key: &[u8], count: usize) -> Result<Picks, SelectError> {
    let mut picks = Picks::new();
    Rendezvous::new(key).owners_across_data_centers(on, count, &mut picks)?;
    Ok(picks)
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("members", &self.topology().len()).finish_non_exhaustive()
    }
}
