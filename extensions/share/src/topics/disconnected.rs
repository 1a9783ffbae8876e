//! [`Disconnected`]: the publishers whose stream has failed, and that have not come back.

use std::collections::BTreeMap;

use chinwag::NodeId;

/// The most ids that are remembered. Members that crash and never return would otherwise add up.
const IDS_MAX: usize = 4_096;

/// The ids of the publishers that may have published since their subscribers got a gap. The ids
/// outlast a restart, because the new process does not know what the old one has published.
#[derive(Default)]
pub(super) struct Disconnected {
    /// The sequence number of each id's latest failure.
    ids: BTreeMap<NodeId, u64>,
    failures: u64,
}

impl Disconnected {
    /// Adds `id`. Beyond [`IDS_MAX`], forgets the id whose failure is the oldest.
    pub(super) fn insert(&mut self, id: NodeId) {
        self.failures += 1;
        self.ids.insert(id, self.failures);
        if self.ids.len() > IDS_MAX {
            let oldest = self.ids.values().min().copied();
            self.ids.retain(|_, failure| Some(*failure) != oldest);
        }
    }

    /// Removes `id`, and returns whether it was there.
    pub(super) fn remove(&mut self, id: NodeId) -> bool {
        self.ids.remove(&id).is_some()
    }

    pub(super) fn contains(&self, id: NodeId) -> bool {
        self.ids.contains_key(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_failure_is_forgotten_at_the_limit() {
        let mut disconnected = Disconnected::default();
        let last = IDS_MAX as u64;
        (0..last).chain([0, last]).for_each(|id| disconnected.insert(NodeId::new(id)));
        let kept = [0, 1, 2, last].map(|id| disconnected.contains(NodeId::new(id)));
        assert_eq!((kept, disconnected.ids.len()), ([true, false, true, true], IDS_MAX));
    }
}
