//! [`Ledger`]: a state machine that lists its commands, in two versions of a program, and the
//! [`Oracle`] that checks every state it reaches.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag_openraft::StateMachine;
use chinwag_sim::disk::Disk;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::machine::Map;

/// The command of one version of the program. Each write has an id of its own.
pub(crate) trait Version:
    Clone + Serialize + DeserializeOwned + Send + Sync + 'static
{
    fn new(id: u64) -> Self;
    /// Returns the id, and the field that only the new version knows.
    fn fields(&self) -> (u64, Option<bool>);
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Old {
    id: u64,
    /// The old program reads this field and drops it. So only the saved bytes preserve it.
    #[serde(default, rename = "is_flagged", skip_serializing)]
    _dropped: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct New {
    id: u64,
    #[serde(default)]
    is_flagged: bool,
    /// A field that the old program ignores. It always has its default, and so is harmless.
    #[serde(default)]
    fee: u8,
}

impl Version for Old {
    fn new(id: u64) -> Self {
        Self { id, _dropped: false }
    }

    fn fields(&self) -> (u64, Option<bool>) {
        (self.id, None)
    }
}

impl Version for New {
    fn new(id: u64) -> Self {
        Self { id, is_flagged: true, fee: 0 }
    }

    fn fields(&self) -> (u64, Option<bool>) {
        (self.id, Some(self.is_flagged))
    }
}

/// The ids of the applied commands, on one host. The output of a command is its position.
pub(crate) struct Ledger<V> {
    ids: Vec<u64>,
    host: u32,
    oracle: Option<Oracle>,
    disk: Option<Disk>,
    version: PhantomData<V>,
}

impl<V> Ledger<V> {
    pub(crate) fn new(host: u32, oracle: &Oracle) -> Self {
        oracle.facts().applied.remove(&host);
        Self { host, oracle: Some(oracle.clone()), ..Self::unchecked() }
    }

    /// Returns a ledger without an oracle.
    pub(crate) fn unchecked() -> Self {
        Self { ids: Vec::new(), host: 0, oracle: None, disk: None, version: PhantomData }
    }

    /// Returns a ledger without an oracle, which makes 50 disk operations for each command.
    pub(crate) fn working_on(disk: Disk) -> Self {
        Self { disk: Some(disk), ..Self::unchecked() }
    }
}

impl<V: Version> StateMachine for Ledger<V> {
    /// With one name, `Map` and `Once<Ledger>` stand for a program without and with the wrapper.
    const NAME: &'static str = Map::NAME;
    type Command = V;
    type Output = usize;
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<u64>;

    fn apply(&mut self, command: V) -> usize {
        let (id, flag) = command.fields();
        self.ids.push(id);
        if let Some(disk) = &self.disk {
            (0..50).for_each(|_| _ = disk.exists(""));
        }
        if let Some(oracle) = &self.oracle {
            let mut facts = oracle.facts();
            if let Some(flag) = flag {
                let first = *facts.flags.entry(id).or_insert(flag);
                assert_eq!(flag, first, "host {} has lost a field of command {id}", self.host);
            }
            facts.check(self.host, &self.ids);
        }
        self.ids.len() - 1
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.ids.clone()
    }

    fn snapshot(&self) -> Vec<u64> {
        self.ids.clone()
    }

    fn restore(&mut self, ids: Vec<u64>) {
        if let Some(oracle) = &self.oracle {
            oracle.facts().check(self.host, &ids);
        }
        self.ids = ids;
    }
}

/// The [`Facts`] of one run. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Oracle(Arc<Mutex<Facts>>);

impl Oracle {
    pub(crate) fn facts(&self) -> MutexGuard<'_, Facts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The states that the replicas have reached since the group was founded or recovered.
#[derive(Default)]
pub(crate) struct Facts {
    /// Whether most files were lost, which allows a second group and the loss of writes.
    pub(crate) may_have_split: bool,
    /// The longest state of any replica, until the group may have split.
    pub(crate) history: Vec<u64>,
    /// The command before each command.
    predecessors: BTreeMap<u64, Option<u64>>,
    /// The new field of each command, as the first replica of the new version has read it.
    pub(crate) flags: BTreeMap<u64, bool>,
    /// The state of the latest process on each host.
    pub(crate) applied: BTreeMap<u32, Vec<u64>>,
    /// The longest state that any process has reached with the present file of each host.
    pub(crate) on_file: BTreeMap<u32, Vec<u64>>,
    /// The position of each acknowledged command.
    pub(crate) acknowledged: BTreeMap<u64, usize>,
}

impl Facts {
    /// Checks that the state `ids` of `host` is a prefix of one group's history, and that the
    /// host's file has never held a different history.
    fn check(&mut self, host: u32, ids: &[u64]) {
        for (at, &id) in ids.iter().enumerate() {
            let before = at.checked_sub(1).map(|at| ids[at]);
            let known = *self.predecessors.entry(id).or_insert(before);
            assert_eq!(before, known, "host {host} mixes two histories at command {id}: {ids:?}");
        }
        let on_file = self.on_file.entry(host).or_default();
        assert!(extend(on_file, ids), "host {host} has replaced {on_file:?} by {ids:?}");
        let history = &mut self.history;
        let is_same = self.may_have_split || extend(history, ids);
        assert!(is_same, "a write is lost: host {host} has {ids:?} instead of {history:?}");
        self.applied.insert(host, ids.to_vec());
    }
}

/// Makes `longest` the longer of the two lists. Returns `false` if neither begins with the other.
fn extend(longest: &mut Vec<u64>, ids: &[u64]) -> bool {
    if ids.starts_with(longest) {
        *longest = ids.to_vec();
    }
    longest.starts_with(ids)
}
