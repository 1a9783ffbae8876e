//! [`Cuts`]: the pairs of live voters that cannot call each other.
//!
//! No report shows a cut between two followers, because they do not call each other until their
//! leader stops.

use std::collections::{BTreeMap, BTreeSet};

use chinwag_admin::wire::CheckLinks;
use chinwag_tokio::NodeId;

use super::part::{Ids, Part};
use crate::session::Session;

/// The most voters of a part whose links are checked. The calls grow with the square of that
/// number, and so does the number of cuts that a majority survives.
const VOTERS_MAX: usize = 9;

/// Pairs of node ids, the lower id first.
#[derive(Default)]
pub(crate) struct Cuts(BTreeSet<(u64, u64)>);

impl Cuts {
    /// Asks each voter that has reported to call the others of its parts. The links of a node that
    /// cannot tell count as working.
    pub(super) async fn find(session: &Session, parts: &[Part]) -> Self {
        let mut peers = BTreeMap::<u64, Ids>::new();
        let groups = parts.iter().map(|part| &part.voters() & &part.hosts);
        for group in groups.filter(|group| (2..=VOTERS_MAX).contains(&group.len())) {
            for &id in &group {
                peers.entry(id).or_default().extend(group.iter().filter(|peer| **peer != id));
            }
        }
        let ask = async |id: NodeId| {
            let check = CheckLinks { ids: peers[&id.get()].iter().copied().collect() };
            session.ask(id, &check).await
        };
        let mut cuts = Self::default();
        for answer in session.visit(|id| peers.contains_key(&id.get()), ask).await {
            for peer in answer.result.unwrap_or_default() {
                cuts.insert(answer.member.id.get(), peer);
            }
        }
        cuts
    }

    pub(super) fn insert(&mut self, one: u64, other: u64) {
        self.0.insert(pair(one, other));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().copied()
    }

    /// Returns the cuts between two of the nodes `ids`.
    pub(super) fn among(&self, ids: &Ids) -> Self {
        Self(self.pairs().filter(|(one, other)| ids.contains(one) && ids.contains(other)).collect())
    }

    /// Returns those of `ids` that `caller` reaches.
    pub(super) fn reached(&self, caller: u64, ids: &Ids) -> Ids {
        ids.iter().copied().filter(|&id| self.are_linked(caller, id)).collect()
    }

    /// Returns `first` and some of `ids`, so that all reach each other. A larger set may exist.
    pub(super) fn fully_linked(&self, first: u64, ids: &Ids) -> Ids {
        let mut linked = Ids::from([first]);
        for &id in ids {
            if linked.iter().all(|&other| self.are_linked(id, other)) {
                linked.insert(id);
            }
        }
        linked
    }

    fn are_linked(&self, one: u64, other: u64) -> bool {
        !self.0.contains(&pair(one, other))
    }
}

fn pair(one: u64, other: u64) -> (u64, u64) {
    (one.min(other), one.max(other))
}
