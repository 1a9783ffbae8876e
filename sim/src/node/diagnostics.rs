//! [`Diagnostics`]: the findings of a run that wait for the cluster or the story to report them.

use std::collections::{BTreeMap, BTreeSet};

use super::activity::ActivityLog;
use crate::base::host::HostId;
use crate::base::panics::Panic;
use crate::checker::finding::Finding;
use crate::fault::Concern;

/// The findings that have not been reported yet.
#[derive(Default)]
pub(crate) struct Diagnostics {
    /// The findings that the story causes on purpose.
    pub(crate) tolerated: BTreeSet<Finding>,
    pub(crate) warnings: BTreeMap<Concern, String>,
    /// The host and the message of each task that has panicked.
    pub(super) panics: Vec<(HostId, String)>,
    /// A panic of user code that chinwag has caught, and its host. `None` means the test itself.
    pub(crate) caught_panic: Option<(Option<HostId>, Panic)>,
    /// Descriptions of the data lost in power cuts.
    pub(super) disk_losses: Vec<String>,
    pub(super) activity: ActivityLog,
}
