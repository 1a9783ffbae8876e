//! The types of the Raft group.

use std::fmt;

use chinwag_openraft::{OnNode, RaftGroup};
use openraft::EmptyNode;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The group of the key/value service.
    pub Types: D = Command, R = Option<String>, Node = EmptyNode, AsyncRuntime = OnNode
);

impl RaftGroup for Types {
    const SERVICE: &'static str = "kv.raft";
}

/// A write, as it is sent and as it stands in the log. Its result is the key's earlier value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    /// The key that is written.
    pub key: String,
    /// The new value, or `None` to delete the key.
    pub value: Option<String>,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "write {:?}", self.key)
    }
}
