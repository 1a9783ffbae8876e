//! [`Condition`]: a part of a node's readiness that an extension or the program reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag_core::rpc::Status;
use chinwag_core::time::Instant;

use super::outage::{Grace, Outage};
use super::refusal;
use crate::base::runtime::Runtime;
use crate::base::sync::{WaitList, lock};

/// The name of the condition that waits during the set-up of [`Node::run`](crate::Node::run).
const SET_UP: &str = "set-up";

/// The state of a [`Condition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum ConditionState {
    /// The part works.
    Ready,
    /// The part waits, usually for other nodes. This does not change the node's
    /// [health](crate::Node::health).
    Waiting,
    /// The part is broken on this node, so the node's health is
    /// [`Failed`](crate::monitoring::Health::Failed).
    Failed,
}

/// One [`Condition`] at the moment when it was read. Its `Display` is one line for people.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ConditionStatus {
    /// The name that [`Node::condition`](crate::Node::condition) was given.
    pub name: String,
    /// Whether the condition is met.
    pub state: ConditionState,
    /// The reason why the condition is not met. It is empty if the condition is ready.
    pub reason: String,
}

impl ConditionStatus {
    /// Returns whether the condition is met.
    pub fn is_ready(&self) -> bool {
        self.state == ConditionState::Ready
    }
}

impl fmt::Display for ConditionStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, state, reason } = self;
        match state {
            ConditionState::Ready => write!(f, "{name} is ready"),
            ConditionState::Waiting => write!(f, "{name} is waiting: {reason}"),
            ConditionState::Failed => write!(f, "{name} has failed: {reason}"),
        }
    }
}

/// A condition that a service [needs](crate::Service::NEEDS), or that
/// [`Node::check_need`](crate::Node::check_need) has checked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct NeedStatus {
    /// The name of the condition.
    pub condition: String,
    /// Whether the calls that need the condition are refused. They are also refused for 5 s after
    /// it has recovered, and while the node lacks it.
    pub is_refusing: bool,
}

/// The handle through which one part of a node reports whether it works; see
/// [`Node::condition`](crate::Node::condition).
///
/// It is cheap to clone, and does not keep the node alive. The condition keeps its last state when
/// the handle is dropped. A handle does nothing once its condition was removed or replaced.
#[derive(Clone)]
pub struct Condition {
    all: Arc<Conditions>,
    name: Arc<str>,
    /// The number that distinguishes this condition from others that had or get the same name.
    number: u64,
}

impl Condition {
    /// Reports that the part works.
    pub fn set_ready(&self) {
        self.set(ConditionState::Ready, String::new());
    }

    /// Reports that the part waits. Use this whenever the cause may be on another node.
    pub fn set_waiting(&self, reason: impl Into<String>) {
        self.set(ConditionState::Waiting, reason.into());
    }

    /// Reports that the part is broken on this node, as after a failure of its disk.
    pub fn set_failed(&self, reason: impl Into<String>) {
        self.set(ConditionState::Failed, reason.into());
    }

    /// Removes the condition, because the node no longer has the part.
    pub fn remove(&self) {
        let is_own = |entry: &Entry| entry.number == self.number;
        self.all.lock_to_change().entries.retain(|_, entry| !is_own(entry));
        self.all.waiters.wake_all();
    }

    /// Removes the condition of a set-up that has succeeded. Work that needs it is accepted from
    /// now on.
    pub(crate) fn end_set_up(&self) {
        lock(&self.all.table).has_set_up_ended = true;
        self.remove();
    }

    fn set(&self, state: ConditionState, reason: String) {
        let has_changed = {
            let mut table = self.all.lock_to_change();
            let now = table.runtime.now().mono;
            let own = table.entries.get_mut(&self.name).filter(|entry| entry.number == self.number);
            let Some(Entry { status, outage, .. }) = own else { return };
            outage.handle_state(now, state == ConditionState::Ready);
            status.reason = reason;
            std::mem::replace(&mut status.state, state) != state
        };
        if has_changed {
            self.all.waiters.wake_all();
        }
    }
}

/// The methods of a [`Condition`] that only extensions need.
pub trait ConditionExt {
    /// Reports a failure that only a restart repairs, which ends [`Node::run`](crate::Node::run).
    fn set_failed_fatally(&self, reason: String);

    /// Reports that the node's leave has lost work, so that [`Node::run`](crate::Node::run) fails
    /// when it ends. It works until the node has shut down, even if the condition was removed.
    fn fail_leave(&self, reason: String);

    /// Sets how the calls that need this condition are treated until it is next met. A new
    /// condition has [`Grace::None`]. Does nothing while the condition is met.
    fn set_grace(&self, grace: Grace);
}

impl ConditionExt for Condition {
    fn set_failed_fatally(&self, reason: String) {
        self.set_failed(reason.clone());
        let mut table = lock(&self.all.table);
        if table.entries.get(&self.name).is_some_and(|entry| entry.number == self.number) {
            let name = self.name.to_string();
            let status = ConditionStatus { name, state: ConditionState::Failed, reason };
            table.fatal_failure.get_or_insert(status);
        }
        drop(table);
        self.all.waiters.wake_all();
    }

    fn fail_leave(&self, reason: String) {
        let name = self.name.to_string();
        let status = ConditionStatus { name, state: ConditionState::Failed, reason };
        lock(&self.all.table).task_failure.get_or_insert(status);
    }

    fn set_grace(&self, grace: Grace) {
        let mut table = lock(&self.all.table);
        let own = table.entries.get_mut(&self.name).filter(|entry| entry.number == self.number);
        if let Some(entry) = own {
            entry.outage.set_grace(grace);
        }
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Condition").field(&self.name).finish()
    }
}

/// The conditions of one node.
pub(crate) struct Conditions {
    table: Mutex<Table>,
    /// A number that rises, under the lock, whenever a condition is added, set or removed.
    version: AtomicU64,
    /// The futures that wait for a change of any state.
    pub(crate) waiters: WaitList,
}

/// The version of the [`Conditions`] in which one list of them was found to admit all work.
/// While that version lasts, a check needs neither the lock nor the clock.
#[derive(Default)]
pub(crate) struct Clearance(AtomicU64);

struct Table {
    /// The clock. It is read under the lock, so that changes are recorded in the order of time.
    runtime: Arc<dyn Runtime>,
    entries: BTreeMap<Arc<str>, Entry>,
    added: u64,
    /// The number of the set-up's condition. A program's own condition may have the same name.
    set_up: Option<u64>,
    /// The first failure that only a restart repairs.
    fatal_failure: Option<ConditionStatus>,
    has_set_up_ended: bool,
    /// The first failure of a critical task, or the first loss of work in the leave.
    task_failure: Option<ConditionStatus>,
    /// Whether `Node::run` has begun the node's leave. Otherwise a leave is an operator's.
    is_run_leaving: bool,
}

impl Table {
    /// Returns whether `name` is that of a set-up that has ended, and so has left the list.
    fn is_ended_set_up(&self, name: &str) -> bool {
        self.has_set_up_ended && name == SET_UP
    }

    /// Returns whether the work that needs the condition `name` is refused.
    fn refuses(&self, now: Instant, name: &str) -> bool {
        match self.entries.get(name) {
            None => !self.is_ended_set_up(name),
            Some(entry) => entry.outage.refuses_calls(now),
        }
    }

    /// Returns whether the condition `name` admits all work until it changes. One that is unmet
    /// does not, because its grace period runs out.
    fn is_clear(&self, now: Instant, name: &str) -> bool {
        let is_met = self.entries.get(name).is_none_or(|entry| entry.status.is_ready());
        is_met && !self.refuses(now, name)
    }

    /// Returns whether the condition `name` admits one-way messages although it refuses calls. One
    /// that has failed does not, so that their senders learn of the loss.
    fn spares_one_way(&self, name: &str) -> bool {
        let Some(Entry { status, outage, .. }) = self.entries.get(name) else { return false };
        outage.grace() == Grace::OneWay && status.state != ConditionState::Failed
    }

    /// Returns the first of the refusals that the conditions `names` give.
    fn check<'a>(&self, names: impl Iterator<Item = &'a str>) -> Result<(), Status> {
        let now = self.runtime.now().mono;
        let refusing = names.filter(|name| self.refuses(now, name));
        let refusals = refusing.map(|name| self.refusal(name));
        refusals.min_by_key(refusal::Cause::of).map_or(Ok(()), Err)
    }

    /// Returns the status that refuses the work which needs the condition `name`.
    fn refusal(&self, name: &str) -> Status {
        let Some(Entry { number, status, outage, .. }) = self.entries.get(name) else {
            return refusal::of_outage(format_args!("it has no condition {name:?}"));
        };

        if Some(*number) == self.set_up {
            refusal::of_set_up()
        } else if outage.grace() != Grace::Usual {
            refusal::of_start(status)
        } else if status.is_ready() {
            refusal::of_outage(format_args!("{name} has only just recovered"))
        } else {
            refusal::of_outage(status)
        }
    }
}

struct Entry {
    number: u64,
    status: ConditionStatus,
    outage: Outage,
    /// Whether work other than calls needs the condition.
    is_needed: bool,
}

impl Conditions {
    pub(crate) fn new(runtime: Arc<dyn Runtime>) -> Self {
        let table = Table {
            runtime,
            entries: BTreeMap::new(),
            added: 0,
            set_up: None,
            fatal_failure: None,
            has_set_up_ended: false,
            task_failure: None,
            is_run_leaving: false,
        };
        // A new `Clearance` has version 0, and must not match.
        let version = AtomicU64::new(1);
        Self { table: Mutex::new(table), version, waiters: WaitList::default() }
    }

    /// Locks the table, and voids every [`Clearance`].
    fn lock_to_change(&self) -> MutexGuard<'_, Table> {
        let table = lock(&self.table);
        self.version.fetch_add(1, SeqCst);
        table
    }

    /// Adds a condition in the state `Waiting`. It replaces any earlier condition of this name.
    pub(crate) fn add(self: &Arc<Self>, name: String) -> Condition {
        let key = Arc::<str>::from(&*name);
        let state = ConditionState::Waiting;
        let reason = "it is starting".to_owned();

        let mut table = self.lock_to_change();
        table.added += 1;
        let number = table.added;
        let status = ConditionStatus { name, state, reason };

        // A condition that is replaced passes on its outage, so that replacing does not restart it.
        let now = table.runtime.now().mono;
        let mut outage = table.entries.remove(&key).map_or(Outage::new(now), |entry| entry.outage);
        outage.handle_replaced(now);

        table.entries.insert(key.clone(), Entry { number, status, outage, is_needed: false });
        Condition { all: self.clone(), name: key, number }
    }

    pub(crate) fn add_set_up(self: &Arc<Self>) -> Condition {
        let condition = self.add(SET_UP.to_owned());
        // It may have replaced a program's condition of the same name, which was met.
        condition.set_grace(Grace::None);
        lock(&self.table).set_up = Some(condition.number);
        condition
    }

    /// Returns the unmet conditions other than the set-up's, in the order of their names.
    pub(crate) fn unmet_beside_set_up(&self) -> Vec<ConditionStatus> {
        let table = lock(&self.table);
        let others = table.entries.values().filter(|entry| Some(entry.number) != table.set_up);
        others.map(|entry| &entry.status).filter(|status| !status.is_ready()).cloned().collect()
    }

    pub(crate) fn fatal_failure(&self) -> Option<ConditionStatus> {
        lock(&self.table).fatal_failure.clone()
    }

    /// Adds the condition of the critical task `name`, as one that has failed fatally.
    pub(crate) fn fail_task(self: &Arc<Self>, name: &str, reason: String) {
        let name = format!("task {name}");
        self.add(name.clone()).set_failed_fatally(reason.clone());
        let status = ConditionStatus { name, state: ConditionState::Failed, reason };
        lock(&self.table).task_failure.get_or_insert(status);
    }

    pub(crate) fn task_failure(&self) -> Option<ConditionStatus> {
        lock(&self.table).task_failure.clone()
    }

    pub(crate) fn begin_leave_of_run(&self) {
        lock(&self.table).is_run_leaving = true;
    }

    pub(crate) fn is_run_leaving(&self) -> bool {
        lock(&self.table).is_run_leaving
    }

    /// Returns all conditions, in the order of their names.
    pub(crate) fn read(&self) -> Vec<ConditionStatus> {
        lock(&self.table).entries.values().map(|entry| entry.status.clone()).collect()
    }

    /// Returns the conditions that are needed, by `services` or by other work, in the order of
    /// their names.
    pub(crate) fn read_needs(&self, services: &[&str]) -> Vec<NeedStatus> {
        let table = lock(&self.table);
        let now = table.runtime.now().mono;
        let others =
            table.entries.iter().filter(|(_, entry)| entry.is_needed).map(|(name, _)| &**name);
        let names: BTreeSet<&str> = others.chain(services.iter().copied()).collect();
        let status = |name: &str| NeedStatus {
            condition: name.to_owned(),
            is_refusing: table.refuses(now, name),
        };
        names.into_iter().map(status).collect()
    }

    /// Records that work other than calls needs the condition `name`, if there is one.
    pub(crate) fn mark_needed(&self, name: &str) {
        if let Some(entry) = lock(&self.table).entries.get_mut(name) {
            entry.is_needed = true;
        }
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        let table = lock(&self.table);
        table.entries.contains_key(name) || table.is_ended_set_up(name)
    }

    /// Checks a call that needs the conditions `names`. Fails with `Unavailable` if one of them is
    /// missing, has never been met, or has been unmet for too long in its current outage.
    pub(crate) fn check(&self, names: &[&str]) -> Result<(), Status> {
        lock(&self.table).check(names.iter().copied())
    }

    /// Returns whether the conditions `names` admit all work until one of them changes. If not,
    /// [`check`](Self::check) must decide. Always pass the same `clearance` with the same `names`.
    #[inline]
    pub(crate) fn are_clear(&self, names: &[&str], clearance: &Clearance) -> bool {
        clearance.0.load(SeqCst) == self.version.load(SeqCst) || self.renew(names, clearance)
    }

    #[cold]
    fn renew(&self, names: &[&str], clearance: &Clearance) -> bool {
        let table = lock(&self.table);
        let now = table.runtime.now().mono;
        let are_clear = names.iter().all(|name| table.is_clear(now, name));
        if are_clear {
            clearance.0.store(self.version.load(SeqCst), SeqCst);
        }
        are_clear
    }

    /// Checks a one-way message like a call, but ignores the conditions with [`Grace::OneWay`].
    pub(crate) fn check_one_way(&self, names: &[&str]) -> Result<(), Status> {
        let table = lock(&self.table);
        table.check(names.iter().copied().filter(|name| !table.spares_one_way(name)))
    }

    pub(crate) fn has_failed(&self) -> bool {
        lock(&self.table).entries.values().any(|entry| entry.status.state == ConditionState::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::runtime::fake::FakeRuntime;

    #[test]
    fn a_clearance_ends_when_its_condition_is_unmet_removed_or_replaced() {
        let changes: [fn(&Condition); 3] = [
            |disk| disk.set_waiting("it is slow"),
            Condition::remove,
            |disk| drop(disk.all.add("disk".into())),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let conditions = Arc::new(Conditions::new(Arc::<FakeRuntime>::default()));
            let clearance = Clearance::default();
            assert!(!conditions.are_clear(&["disk"], &clearance), "it is missing");

            let disk = conditions.add("disk".into());
            disk.set_ready();
            assert!(conditions.are_clear(&["disk"], &clearance));

            change(&disk);
            assert!(!conditions.are_clear(&["disk"], &clearance), "change {at}");
        }
    }
}
