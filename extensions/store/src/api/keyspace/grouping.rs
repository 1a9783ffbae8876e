//! Runs concurrent operations on single keys as one batch (PROTOCOL.md §6.3.12).
//!
//! A group takes the operations that arrive before its task first runs. It never waits for an
//! earlier group, because that would add a round trip.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chinwag::{Bytes, Consistency};
use futures_lite::future::{or, pending, yield_now};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tracing::{Instrument as _, Span};

use super::{Keyspace, Written};
use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::limits::{BATCH_LEN_MAX, BATCH_MAX, KEY_LEN_MAX};
use crate::model::lock;
use crate::replica::Failure;
use crate::replica::documents::batch::{Callers, WriteBatch};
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
    puts: Mutex<OpQueue<GroupedPut, Result<Written, WriteError>>>,
    gets: Mutex<OpQueue<Key, Got>>,
}

/// A key, and its new value or `None` to delete it.
type Put = (Key, Option<Bytes>);

/// A write, and a handle that lives while its caller waits.
type GroupedPut = (Put, Weak<()>);

/// The outcome of one read of a group.
enum Got {
    Found(Option<Document>),
    /// The group has failed or is slow. That may be due to another key, whose document is
    /// unreadable or large, so the caller also reads its key alone.
    Unfinished {
        /// The group's result for this key. It stays pending if the group fails.
        late: BoxFuture<'static, Option<Document>>,
        /// The time that remains of the read's `timeout`.
        left: Duration,
    },
}

impl Keyspace {
    /// Writes one key. A small write that needs other replicas joins a group, unless it is the only
    /// such write in progress.
    pub(super) async fn write_one(
        &self,
        put: Put,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let is_small = put.1.as_ref().is_none_or(|value| value.len() <= GROUPED_LEN_MAX);
        let may_group = level != Consistency::None && is_small;
        let callers = if may_group { Some(count_caller(&self.groups.puts)) } else { None };

        if callers.as_deref().is_some_and(|count| *count > 1) {
            let waiting = Arc::new(());
            let put = (put.clone(), Arc::downgrade(&waiting));
            let outcome =
                self.in_group(|groups| &groups.puts, put, level, Self::write_group).await?;
            if let Some(written) = outcome {
                return written;
            }
        }

        // This future is large, and a grouped write must not allocate room for it.
        self.write_boxed(vec![put], level).await
    }

    /// Reads one key. A read that may wait for other replicas or for the disk joins a group, unless
    /// it is the only such read in progress.
    pub(super) async fn read_one(
        &self,
        key: Key,
        level: Consistency,
    ) -> Result<Option<Document>, ReadError> {
        let waits = level != Consistency::None || self.shared.replica.disk.has_waited();
        let callers = if waits { Some(count_caller(&self.groups.gets)) } else { None };
        if callers.as_deref().is_some_and(|count| *count > 1) {
            return self.read_in_group(key, level).await;
        }

        let timeout = self.shared.config.timeout;
        if level != Consistency::None || !self.shared.readiness.has_first_copy() {
            let mut documents = self.read_boxed(vec![key], level, timeout).await?;
            return Ok(documents.pop().flatten());
        }

        // A local read needs no plan, and boxes no future if the cache has the key.
        let _node = self.shared.replica.node_for_user().await?;
        let mut documents = unconstrained(self.read_local(&[key], timeout)).await?;
        Ok(documents.pop().flatten())
    }

    #[inline(never)]
    fn read_in_group(
        &self,
        key: Key,
        level: Consistency,
    ) -> BoxFuture<'_, Result<Option<Document>, ReadError>> {
        Box::pin(async move {
            let got =
                self.in_group(|groups| &groups.gets, key.clone(), level, Self::read_group).await?;

            let alone = |timeout| async move {
                Ok(self.read_boxed(vec![key], level, timeout).await?.pop().flatten())
            };
            match got {
                Some(Got::Found(document)) => Ok(document),
                Some(Got::Unfinished { late, left }) => or(late.map(Ok), alone(left)).await,
                None => alone(self.shared.config.timeout).await,
            }
        })
    }

    /// Writes a group as one batch. Returns no results if each write must run alone.
    async fn write_group(
        self,
        all: Vec<GroupedPut>,
        level: Consistency,
    ) -> Vec<Result<Written, WriteError>> {
        let (values, callers) = all.into_iter().unzip();
        let callers = Callers::Each(callers);
        let batch = WriteBatch { values, callers, keyspaces_max: self.keyspaces_max };
        self.write_each(batch, level).await.unwrap_or_default()
    }

    /// Reads a group as one batch. If that fails or takes a quarter of the timeout, every outcome
    /// is `Got::Unfinished`.
    async fn read_group(self, keys: Vec<Key>, level: Consistency) -> Vec<Got> {
        let runtime = self.shared.replica.runtime();
        let timeout = self.shared.config.timeout;
        let begun = runtime.now().mono;
        let count = keys.len();

        let mut read = async move { self.read(keys, level, timeout).await.ok() }.boxed();
        let read = match runtime.timeout(timeout / 4, &mut read).await {
            Ok(Some(documents)) => return documents.into_iter().map(Got::Found).collect(),
            // The batch has failed, so each caller gets the result of its own read.
            Ok(None) => pending().boxed(),
            // The batch is slow, but it may still finish before a caller's own read.
            Err(_) => read,
        };

        // The callers poll the batch from now on, and each takes its own document from it.
        let left = timeout.saturating_sub(runtime.now().mono.since(begun));
        let read = async move {
            let Some(documents) = read.await else { return pending().await };
            Arc::new(documents)
        };
        let read = read.shared();
        let late = |at: usize| read.clone().map(move |documents| documents[at].clone()).boxed();
        (0..count).map(|at| Got::Unfinished { late: late(at), left }).collect()
    }

    /// Adds `operation` to a group in `queue`, and returns its outcome. `run` returns the outcomes
    /// of a whole group in order, or none if each operation must run alone.
    async fn in_group<O: Send + 'static, R: Send + 'static, F>(
        &self,
        queue: fn(&Groups) -> &Mutex<OpQueue<O, R>>,
        operation: O,
        level: Consistency,
        run: fn(Self, Vec<O>, Consistency) -> F,
    ) -> Result<Option<R>, Failure>
    where
        F: Future<Output = Vec<R>> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let member = GroupMember { operation, sender, span: Span::current() };
        let opened = lock(queue(&self.groups)).join(&self.name, level, member);

        if let Some(number) = opened {
            let runner = GroupTask { keyspace: self.clone(), queue, number };
            if let Ok(node) = self.shared.replica.node() {
                node.spawn(runner.run(run));
            }
        }

        // The receiver fails if the group's runner was dropped without an outcome.
        if let Ok(outcome) = unconstrained(receiver).await {
            return Ok(outcome);
        }
        self.shared.replica.runtime().cooperate().await;
        Err(Failure::Closed)
    }
}

/// The operations of the kind `O`, each of which has an outcome `R`.
struct OpQueue<O, R> {
    /// The number of callers that wait, in a group or not.
    callers: usize,
    /// The groups that have not begun, by their numbers.
    open: BTreeMap<u64, OpGroup<O, R>>,
    next: u64,
}

impl<O, R> Default for OpQueue<O, R> {
    fn default() -> Self {
        Self { callers: 0, open: BTreeMap::new(), next: 0 }
    }
}

struct OpGroup<O, R> {
    keyspace: Arc<str>,
    level: Consistency,
    members: Vec<GroupMember<O, R>>,
}

struct GroupMember<O, R> {
    operation: O,
    sender: oneshot::Sender<Option<R>>,
    /// The caller's tracing span.
    span: Span,
}

impl<O, R> OpQueue<O, R> {
    /// Adds `member` to a group. Returns the group's number if it is new, and so needs a task.
    fn join(
        &mut self,
        keyspace: &Arc<str>,
        level: Consistency,
        member: GroupMember<O, R>,
    ) -> Option<u64> {
        let latest = self
            .open
            .values_mut()
            .rfind(|group| group.level == level && group.keyspace == *keyspace);
        if let Some(group) = latest
            && group.members.len() < GROUP_MAX
        {
            group.members.push(member);
            return None;
        }

        let group = OpGroup { keyspace: keyspace.clone(), level, members: vec![member] };
        self.next += 1;
        self.open.insert(self.next, group);
        Some(self.next)
    }
}

/// Counts one caller in `queue`, until the result is dropped. The result has the number of callers
/// at that time, with this one.
fn count_caller<O, R>(queue: &Mutex<OpQueue<O, R>>) -> DropGuard<usize, impl FnOnce(usize)> {
    let callers = &mut lock(queue).callers;
    *callers += 1;
    DropGuard::new(*callers, |_| lock(queue).callers -= 1)
}

/// The task of one group. If it is dropped because the node has ended, the group's callers fail.
struct GroupTask<O, R> {
    keyspace: Keyspace,
    queue: fn(&Groups) -> &Mutex<OpQueue<O, R>>,
    number: u64,
}

impl<O, R> GroupTask<O, R> {
    async fn run<F: Future<Output = Vec<R>>>(self, run: fn(Keyspace, Vec<O>, Consistency) -> F) {
        // The callers that the previous group has woken get to join first.
        yield_now().await;
        let Some(OpGroup { level, mut members, .. }) = self.take() else { return };

        members.retain(|member| !member.sender.is_closed());
        let span = span_of_group(members.iter().map(|member| &member.span));
        let (all, mut senders): (Vec<_>, Vec<_>) =
            members.into_iter().map(|member| (member.operation, member.sender)).unzip();

        // The group stops as soon as all of its callers have stopped waiting.
        let abandoned = async {
            for sender in &mut senders {
                sender.closed().await;
            }
            Vec::new()
        };
        let running = run(self.keyspace.clone(), all, level).instrument(span);
        let mut outcomes = or(abandoned, running).await.into_iter();

        for sender in senders {
            let _wanted_or_not = sender.send(outcomes.next());
        }
    }

    /// Closes the group. A read that joined later could miss a write which ended before it began.
    fn take(&self) -> Option<OpGroup<O, R>> {
        lock((self.queue)(&self.keyspace.groups)).open.remove(&self.number)
    }
}

impl<O, R> Drop for GroupTask<O, R> {
    fn drop(&mut self) {
        drop(self.take());
    }
}

/// Returns the span in which a group runs. A span has only one parent, so that is the first of the
/// `callers` that is enabled. The others are linked to it.
fn span_of_group<'a>(callers: impl Iterator<Item = &'a Span>) -> Span {
    let mut callers = callers.filter(|span| !span.is_disabled());
    let Some(first) = callers.next() else { return Span::none() };

    let group = tracing::info_span!(target: "chinwag::store", parent: first, "group");
    if group.is_disabled() {
        return first.clone();
    }

    for other in callers.filter(|other| *other != first) {
        group.follows_from(other);
    }
    group
}
