//! Runs concurrent operations on single keys as one batch (PROTOCOL.md §6.3.12).
//!
//! A group takes the operations that arrive before its task first runs. It never waits for an
//! earlier group, because that would add a round trip.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::{Bytes, Consistency};
use futures_lite::future::{or, yield_now};
use tokio::sync::oneshot;

use super::{Keyspace, Written};
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, BATCH_MAX, KEY_LEN_MAX};
use crate::model::lock;
use crate::replica::Failure;
use crate::replica::error::{ReadError, WriteError};

/// The most operations in a group.
const GROUP_MAX: usize = 256;

/// The longest value that is written in a group. A longer one gains little, and delays the others.
const GROUPED_LEN_MAX: usize = 4_096;

const _: () =
    assert!(GROUP_MAX <= BATCH_MAX && GROUP_MAX * (KEY_LEN_MAX + GROUPED_LEN_MAX) <= BATCH_LEN_MAX);

/// The groups of all keyspaces of a store.
#[derive(Default)]
pub(crate) struct Groups {
    puts: Mutex<Queue<Put>>,
    gets: Mutex<Queue<Get>>,
}

/// The operations of one kind.
struct Queue<O: Operation> {
    /// The number of callers that wait, in a group or not.
    callers: usize,
    /// The groups that have not begun, by their numbers.
    open: BTreeMap<u64, Group<O>>,
    next: u64,
}

impl<O: Operation> Default for Queue<O> {
    fn default() -> Self {
        Self { callers: 0, open: BTreeMap::new(), next: 0 }
    }
}

struct Group<O: Operation> {
    keyspace: Arc<str>,
    level: Consistency,
    members: Vec<(O, oneshot::Sender<Option<Outcome<O>>>)>,
}

type Outcome<O> = Result<<O as Operation>::Output, <O as Operation>::Error>;

/// A read or a write of one key.
trait Operation: Sized + Send + 'static {
    type Output: Send;
    type Error: From<Failure> + Send;

    fn queue(groups: &Groups) -> &Mutex<Queue<Self>>;

    /// Returns the outcome of each of `all`, in their order, or `None` if each must run alone.
    fn run(
        all: Vec<Self>,
        keyspace: &Keyspace,
        level: Consistency,
    ) -> impl Future<Output = Option<Vec<Outcome<Self>>>> + Send;
}

/// A key, and its new value or `None` to delete it.
type Put = (Key, Option<Bytes>);
type Get = Key;

impl Operation for Put {
    type Output = Written;
    type Error = WriteError;

    fn queue(groups: &Groups) -> &Mutex<Queue<Self>> {
        &groups.puts
    }

    async fn run(
        all: Vec<Self>,
        keyspace: &Keyspace,
        level: Consistency,
    ) -> Option<Vec<Outcome<Self>>> {
        keyspace.write_each(all, level).await
    }
}

impl Operation for Get {
    type Output = Option<Document>;
    type Error = ReadError;

    fn queue(groups: &Groups) -> &Mutex<Queue<Self>> {
        &groups.gets
    }

    async fn run(
        all: Vec<Self>,
        keyspace: &Keyspace,
        level: Consistency,
    ) -> Option<Vec<Outcome<Self>>> {
        // A failure or a delay may be due to one key, whose document is unreadable or large.
        let (runtime, patience) =
            (keyspace.shared.replica.runtime(), keyspace.shared.config.timeout / 4);
        let documents = runtime.timeout(patience, keyspace.read(all, level)).await.ok()?.ok()?;
        Some(documents.into_iter().map(Ok).collect())
    }
}

impl Keyspace {
    pub(super) async fn write_one(
        &self,
        put: Put,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let is_small = put.1.as_ref().is_none_or(|it| it.len() <= GROUPED_LEN_MAX);
        let caller =
            (level != Consistency::None && is_small).then(|| Caller::enter(&self.groups.puts));
        if caller.as_ref().is_some_and(|it| !it.is_alone)
            && let Some(outcome) = self.in_group(put.clone(), level).await
        {
            return outcome;
        }
        self.write(vec![put], level).await
    }

    pub(super) async fn read_one(
        &self,
        key: Key,
        level: Consistency,
    ) -> Result<Option<Document>, ReadError> {
        let waits = level != Consistency::None || self.shared.replica.has_storage_waited();
        let caller = waits.then(|| Caller::enter(&self.groups.gets));
        if caller.as_ref().is_some_and(|it| !it.is_alone)
            && let Some(outcome) = self.in_group(key.clone(), level).await
        {
            return outcome;
        }
        Ok(self.read(vec![key], level).await?.pop().flatten())
    }

    async fn in_group<O: Operation>(&self, operation: O, level: Consistency) -> Option<Outcome<O>> {
        let (sender, receiver) = oneshot::channel();
        let opened = lock(O::queue(&self.groups)).join(&self.name, level, (operation, sender));
        if let Some(number) = opened {
            let runner = Runner { keyspace: self.clone(), queue: O::queue, number };
            if let Ok(node) = self.shared.replica.node() {
                node.spawn(runner.run());
            }
        }
        if let Ok(outcome) = receiver.await {
            return outcome;
        }
        self.shared.replica.runtime().cooperate().await;
        Some(Err(Failure::Closed.into()))
    }
}

impl<O: Operation> Queue<O> {
    /// Adds `member` to a group. Returns the group's number if it is new, and so needs a task.
    fn join(
        &mut self,
        keyspace: &Arc<str>,
        level: Consistency,
        member: (O, oneshot::Sender<Option<Outcome<O>>>),
    ) -> Option<u64> {
        let latest =
            self.open.values_mut().rfind(|it| it.level == level && it.keyspace == *keyspace);
        if let Some(group) = latest.filter(|it| it.members.len() < GROUP_MAX) {
            group.members.push(member);
            return None;
        }
        self.next += 1;
        self.open
            .insert(self.next, Group { keyspace: keyspace.clone(), level, members: vec![member] });
        Some(self.next)
    }
}

/// A guard that counts one caller in its queue.
struct Caller<'a, O: Operation> {
    queue: &'a Mutex<Queue<O>>,
    is_alone: bool,
}

impl<'a, O: Operation> Caller<'a, O> {
    fn enter(queue: &'a Mutex<Queue<O>>) -> Self {
        let callers = &mut lock(queue).callers;
        *callers += 1;
        Self { queue, is_alone: *callers == 1 }
    }
}

impl<O: Operation> Drop for Caller<'_, O> {
    fn drop(&mut self) {
        lock(self.queue).callers -= 1;
    }
}

/// The task of one group. If it is dropped because the node has ended, the group's callers fail.
struct Runner<O: Operation> {
    keyspace: Keyspace,
    queue: fn(&Groups) -> &Mutex<Queue<O>>,
    number: u64,
}

impl<O: Operation> Runner<O> {
    async fn run(self) {
        // The callers that the previous group has woken get to join first.
        yield_now().await;
        let Some(Group { level, members, .. }) = self.take() else { return };
        let (all, mut senders): (Vec<_>, Vec<_>) =
            members.into_iter().filter(|(_, sender)| !sender.is_closed()).unzip();
        let abandoned = async {
            for sender in &mut senders {
                sender.closed().await;
            }
            None
        };
        let outcomes = or(abandoned, O::run(all, &self.keyspace, level)).await;
        let mut outcomes = outcomes.into_iter().flatten();
        for sender in senders {
            let _wanted_or_not = sender.send(outcomes.next());
        }
    }

    /// Closes the group. A read that joined later could miss a write which ended before it began.
    fn take(&self) -> Option<Group<O>> {
        lock((self.queue)(&self.keyspace.groups)).open.remove(&self.number)
    }
}

impl<O: Operation> Drop for Runner<O> {
    fn drop(&mut self) {
        drop(self.take());
    }
}
