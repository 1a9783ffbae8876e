//! The state machine of all Raft groups. A release compiles openraft again for each further type.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use chinwag_openraft::StateMachine;
use serde::{Deserialize, Deserializer, Serialize};

/// Whether this process decodes commands as a program without the field [`Add::alias`] does.
pub static LACKS_ALIAS: AtomicBool = AtomicBool::new(false);

/// All keys that were written. `IS_SECOND` gives another state machine, with its own name.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Keys<const IS_SECOND: bool = false> {
    pub keys: BTreeSet<String>,
    /// Whether this replica has restored a snapshot since its start.
    pub is_restored: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Add {
    pub key: String,
    /// A second key to add.
    #[serde(default, deserialize_with = "read_alias", skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Text that only makes the entry large.
    pub padding: String,
}

fn read_alias<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let alias = Option::deserialize(from)?;
    Ok(if LACKS_ALIAS.load(Ordering::Relaxed) { None } else { alias })
}

impl<const IS_SECOND: bool> StateMachine for Keys<IS_SECOND> {
    const NAME: &'static str = if IS_SECOND { "second keys" } else { "keys" };
    type Command = Add;
    /// Whether the key is new.
    type Output = bool;
    type Query = ();
    type Answer = Keys;
    type Snapshot = BTreeSet<String>;

    fn apply(&mut self, add: Add) -> bool {
        self.keys.extend(add.alias);
        self.keys.insert(add.key)
    }

    fn query(&self, (): ()) -> Keys {
        Keys { keys: self.keys.clone(), is_restored: self.is_restored }
    }

    fn snapshot(&self) -> BTreeSet<String> {
        self.keys.clone()
    }

    fn restore(&mut self, keys: BTreeSet<String>) {
        *self = Self { keys, is_restored: true };
    }
}
