//! The state machine that the simulated tests share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use chinwag::NodeRuntime;
use chinwag_openraft::StateMachine;
use chinwag_sim::disk::Disk;
use serde::{Deserialize, Serialize};

/// A map that the test can look into. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Map {
    values: Arc<Mutex<BTreeMap<String, String>>>,
    disk: Option<Disk>,
}

impl Map {
    /// Returns an empty map that can apply [`Command::Work`].
    pub(crate) fn working_on(disk: Disk) -> Self {
        Self { disk: Some(disk), ..Self::default() }
    }

    /// Returns this replica's value, which may be stale.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.values.lock().expect("whole").get(key).cloned()
    }

    pub(crate) fn clear(&self) {
        self.values.lock().expect("whole").clear();
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Put(String, String),
    Delete(String),
    /// Plain CBOR writes an address in a form that serde does not read inside a tagged enum.
    Route(Route),
    /// A command that is encoded without its field, and so fails to decode.
    Lossy {
        #[serde(skip_serializing)]
        field: u8,
    },
    /// A recursive command. At some depths it decodes on its own, but not inside a log entry.
    Nested(Option<Box<Command>>),
    Panic,
    /// Writes the key `odd` on the node with this id alone, which is not deterministic.
    OnlyOn(u64),
    /// Writes this many bytes to the key `filled`, so that a small entry makes a large state.
    Fill(usize),
    /// Makes this many disk operations, which block the process if the disk is slow. The key
    /// `worked` counts these commands.
    Work(u32),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(crate) enum Route {
    To { addr: SocketAddr },
}

pub(crate) fn put(key: &str, value: &str) -> Command {
    Command::Put(key.into(), value.into())
}

impl StateMachine for Map {
    const NAME: &'static str = "map";
    type Command = Command;
    type Output = Option<String>;
    type Query = String;
    type Answer = Option<String>;
    type Snapshot = BTreeMap<String, String>;

    fn apply(&mut self, command: Command) -> Option<String> {
        let map = || self.values.lock().expect("whole");
        match command {
            Command::Put(key, value) => map().insert(key, value),
            Command::Delete(key) => map().remove(&key),
            Command::Route(Route::To { addr }) => map().insert("route".into(), addr.to_string()),
            Command::Lossy { field } => Some(field.to_string()),
            Command::Nested(_) => None,
            Command::OnlyOn(id) if NodeRuntime::current().id().get() != id => None,
            Command::OnlyOn(_) => map().insert("odd".into(), String::new()).and(None),
            Command::Fill(len) => map().insert("filled".into(), "x".repeat(len)).and(None),
            Command::Work(operations) => {
                let disk = self.disk.as_ref().expect("the map has a disk");
                (0..operations).for_each(|_| _ = disk.exists(""));
                let count = self.get("worked").map_or(0_u32, |it| it.parse().expect("a number"));
                map().insert("worked".into(), (count + 1).to_string())
            }
            Command::Panic => panic!("a planted defect"),
        }
    }

    fn query(&self, key: String) -> Option<String> {
        assert!(key != "panic", "a planted defect");
        self.get(&key)
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.values.lock().expect("whole").clone()
    }

    fn restore(&mut self, snapshot: Self::Snapshot) {
        *self.values.lock().expect("whole") = snapshot;
    }
}
