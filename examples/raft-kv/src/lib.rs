//! A linearizable key/value service on Raft (`docs/raft.md`): its state machine.
//!
//! To try moving a shard (`docs/raft-operations.md`), run this example with `--shards 16`. To
//! change a shard's voters from the command line, run `chinwag raft` with the cluster name
//! `raft-kv` and the group name `kv.raft`.
#![forbid(unsafe_code)]

use std::collections::BTreeMap;

use chinwag::raft::StateMachine;
use serde::{Deserialize, Serialize};

/// The map that every replica holds.
#[derive(Debug, Default)]
pub struct Kv(BTreeMap<String, String>);

/// A write. Its output is the key's earlier value.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)] // a rollback must not replay a later field as absent
pub struct Command {
    /// The key that is written.
    pub key: String,
    /// The new value, or `None` to delete the key.
    pub value: Option<String>,
}

impl StateMachine for Kv {
    const NAME: &'static str = "kv.raft";
    type Command = Command;
    type Output = Option<String>;
    type Query = String;
    type Answer = Option<String>;
    type Snapshot = BTreeMap<String, String>;

    fn apply(&mut self, Command { key, value }: Command) -> Option<String> {
        match value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(&key),
        }
    }

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Self::Snapshot) {
        self.0 = snapshot;
    }
}
