//! The state of the leases for `chinwag status`.

use chinwag::extension::{Part, PartStatus};

use crate::shared::{Shared, lock};

impl Part for Shared {
    fn status(&self) -> Option<PartStatus> {
        let lists = lock(&self.quorum).lists().clone();
        let mut status = PartStatus::default();
        status.voters =
            lists.iter().map(|list| list.0.iter().map(|id| id.get()).collect()).collect();
        let granting = lock(&self.granting);
        let voters = lists.iter().flat_map(|list| &list.0);
        status.missing = voters.filter(|id| !granting.contains(id)).map(|id| id.get()).collect();
        Some(status)
    }
}
