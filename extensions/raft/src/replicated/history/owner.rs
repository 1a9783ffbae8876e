//! [`Owner`]: the replica that a file belongs to, and whether its group runs [`Once`](crate::Once).

use std::io;

use chinwag::NodeId;
use openraft::type_config::alias::VoteOf;
use serde::{Deserialize, Serialize};

use crate::RedbLog;
use crate::log::MetadataKey;
use crate::replicated::name::GroupName;
use crate::replicated::state::{AnyTypes, Vtable};

/// The end of the saved name of a group that runs `Once`. It is part of the name, because
/// release 0.1.7 would open a file with a further metadata record.
const ONCE_SUFFIX: &str = " in Once (v1)";

/// The value of [`MetadataKey::Owner`]: the saved name of the group, and the id of the node.
#[derive(Serialize, Deserialize)]
pub(crate) struct Owner(String, u64);

impl Owner {
    pub(crate) fn new(vtable: &Vtable, name: GroupName, node: NodeId) -> Self {
        let suffix = if vtable.is_in_once { ONCE_SUFFIX } else { "" };
        Self(format!("{name}{suffix}"), node.get())
    }

    /// Returns the name of the group, as [`GroupName`] writes it.
    pub(crate) fn group(&self) -> &str {
        self.0.strip_suffix(ONCE_SUFFIX).unwrap_or(&self.0)
    }

    pub(crate) fn node(&self) -> u64 {
        self.1
    }
}

/// Returns whether `log` was written with `Once` and the state machine lacks it, or the reverse.
pub(crate) fn is_other_kind(vtable: &Vtable, log: &RedbLog) -> io::Result<bool> {
    Ok(match log.metadata::<Owner>(MetadataKey::Owner)? {
        Some(Owner(name, _)) => name.ends_with(ONCE_SUFFIX) != vtable.is_in_once,
        // A log with a vote and no owner was written under `crate::start`, which has no sessions.
        None => vtable.is_in_once && log.metadata::<VoteOf<AnyTypes>>(MetadataKey::Vote)?.is_some(),
    })
}

/// Returns the message of the error for such a log.
pub(crate) fn other_kind(needs_once: bool) -> &'static str {
    if needs_once {
        "the file was written with `chinwag::raft::Once`, which a group cannot drop; the file \
         is unchanged; pass the state as `Once::new(state)`"
    } else {
        "the file was written without `chinwag::raft::Once`, which a group cannot gain; the \
         file is unchanged; pass the state as before"
    }
}
