//! [`Part`]: how an extension that needs a majority reports to `chinwag-admin`.
//!
//! The two meet in the node's memory, so neither crate depends on the other, and no caller on the
//! network reaches a command without passing `Admin`.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::rpc::{Code, Status};

use crate::base::sync::lock;

/// The future of a command to a [`Part`].
pub type Command<'a, T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send + 'a>>;

/// One node's share of an extension that needs a majority, such as a Raft group, the store or the
/// leases. Register it with [`Parts::add`].
pub trait Part: Send + Sync {
    /// Returns the state that this node knows without asking others, or `None` after the end.
    fn status(&self) -> Option<PartStatus>;

    /// Returns whether the part exists, as far as this node knows. It is `None` after the end, and
    /// for a part that keeps no data.
    fn existence(&self) -> Option<Existence> {
        None
    }

    /// Gives or withdraws an operator's [permit](crate::extension::Permit) to found the part.
    fn set_founding_permitted(&self, _is_permitted: bool) {}

    /// Makes exactly these nodes the voters.
    fn set_voters(&self, _voters: BTreeSet<u64>, _timeout: Duration) -> Command<'_, ()> {
        unsupported()
    }

    /// Returns a backup of this node's replica.
    fn backup(&self) -> Command<'_, Backup> {
        unsupported()
    }
}

fn unsupported<'a, T: Send + 'a>() -> Command<'a, T> {
    Box::pin(ready(Err(Status::new(Code::AppError, "this part has no such command"))))
}

/// The result of [`Part::existence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existence {
    /// The replica has no data, and has found no replica that has any.
    Missing,
    /// The replica has founded the part since it started.
    Founded,
    /// The replica has found the part, on its disk or on other nodes.
    Found,
}

/// A [`Part`] as one node sees it. Nodes are given by their ids.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PartStatus {
    /// The sets of voters: one, or several during a change. The part needs a majority of each.
    pub voters: Vec<BTreeSet<u64>>,
    /// The size that a smaller set counts as.
    pub voters_min: u64,
    /// A value that is greater on a node with newer knowledge of the voters and the leader.
    pub version: (u64, u64),
    /// The voters that this node cannot count on, which can include itself.
    pub missing: BTreeSet<u64>,
    /// Whether a voter that leaves gives up its vote if the others need that.
    pub shrinks: bool,
    /// Whether the part serves only through a leader.
    pub needs_leader: bool,
    /// The leader that this node is or hears.
    pub leader: Option<u64>,
    /// The entries or keys that the slowest replica lacks, if this node knows that.
    pub lag: Option<u64>,
    /// Faults that do not stop the part: the start of a sentence, and the nodes that end it.
    pub warnings: Vec<(String, Vec<u64>)>,
}

/// The result of [`Part::backup`].
#[derive(Default)]
#[non_exhaustive]
pub struct Backup {
    /// The contents of the backup's file.
    pub file: Bytes,
    /// The index of the last entry in it.
    pub index: u64,
}

/// The parts of one node, by name.
#[derive(Default)]
pub struct Parts {
    by_name: Mutex<BTreeMap<String, Weak<dyn Part>>>,
    shared: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    /// This lock is held while permits are given, so that no part misses or keeps one by a race.
    set_up: Mutex<SetUp>,
}

/// The set-up of [`Node::run`](crate::Node::run), in which further parts may start.
#[derive(Default)]
enum SetUp {
    #[default]
    NotRunning,
    Running,
    /// An operator has permitted the founding of all parts but these.
    Permitted {
        except: BTreeSet<String>,
    },
}

impl Parts {
    /// Lists `part` until it is dropped or replaced. `name` is that of its condition.
    pub fn add(&self, name: impl Into<String>, part: &Arc<impl Part + 'static>) {
        let name = name.into();
        let set_up = lock(&self.set_up);
        if let SetUp::Permitted { except } = &*set_up {
            part.set_founding_permitted(!except.contains(&name));
        }

        let mut all = lock(&self.by_name);
        all.retain(|_, part| part.strong_count() > 0);
        all.insert(name, Arc::downgrade(part) as _);
    }

    /// Permits the founding of the present parts, and of those that start before the set-up ends.
    /// The parts `except` exist already, and lose any permit that they have.
    pub fn permit_founding(&self, except: BTreeSet<String>) {
        let mut set_up = lock(&self.set_up);
        let parts = self.all();
        for (name, part) in &parts {
            part.set_founding_permitted(!except.contains(name));
        }

        if !matches!(*set_up, SetUp::NotRunning) {
            *set_up = SetUp::Permitted { except };
        }
        // `parts` may hold the last reference to a part, which must not be dropped under the lock.
        drop(set_up);
    }

    /// Returns whether the set-up of [`Node::run`](crate::Node::run) may yet start further parts.
    pub fn is_setting_up(&self) -> bool {
        !matches!(*lock(&self.set_up), SetUp::NotRunning)
    }

    pub(crate) fn begin_set_up(&self) {
        *lock(&self.set_up) = SetUp::Running;
    }

    pub(crate) fn end_set_up(&self) {
        *lock(&self.set_up) = SetUp::NotRunning;
    }

    /// Returns the one value of the type `T` that all parts of this node share.
    pub fn shared<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let new = Arc::new(T::default());
        let mut shared = lock(&self.shared);
        if let Some(found) = shared.iter().find_map(|value| value.clone().downcast().ok()) {
            return found;
        }
        shared.push(new.clone());
        new
    }

    /// Returns the parts that exist now.
    pub fn all(&self) -> BTreeMap<String, Arc<dyn Part>> {
        let all = lock(&self.by_name);
        all.iter().filter_map(|(name, part)| Some((name.clone(), part.upgrade()?))).collect()
    }
}
