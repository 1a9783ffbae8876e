//! [`Registry`]: key-value entries that exist as long as the member that set them.

pub(crate) mod changes;
pub(crate) mod entry;
mod last_values;
mod mirrors;
mod own_entries;
mod table;
mod watchers;
mod wire;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::Snapshot;
use chinwag::extension::{ConditionExt, Grace};
use chinwag::messages::{Described, Payload};
use chinwag::{Bytes, ClusterExtension, Node, NodeId, View};
use futures_util::future::BoxFuture;

use self::changes::Changes;
use self::entry::Entry;
use self::mirrors::Mirrors;
use self::own_entries::OwnEntries;
use self::table::{Gauges, Table};
use crate::error::{InitError, SetError, SyncError};
use crate::limits::{MEMBER_LEN_DEFAULT, TIMEOUT_DEFAULT};
use crate::mesh::protocol::{Protocol, Run, Source};
use crate::mesh::{Mesh, Probing, State};

/// The settings of a [`Registry`], for [`Node::add_extension`].
#[derive(Clone, Copy, Debug)]
#[must_use = "pass it to `Node::add_extension`"]
pub struct RegistryExtension {
    member_len_max: usize,
    timeout: Duration,
}

impl RegistryExtension {
    /// Returns the default settings.
    pub const fn new() -> Self {
        Self { member_len_max: MEMBER_LEN_DEFAULT, timeout: TIMEOUT_DEFAULT }
    }

    /// Sets the limit on the total size of one member's keys and values, in bytes. The default is
    /// [`MEMBER_LEN_DEFAULT`]. This node reports a member that exceeds it as stale, and applies
    /// none of that member's changes, so give all members the same limit.
    pub const fn member_len_max(self, member_len_max: usize) -> Self {
        Self { member_len_max, ..self }
    }

    /// Sets the time for which `ready` and `flush` wait. The default is [`TIMEOUT_DEFAULT`].
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Logs a warning for each setting that is zero, and so probably a mistake.
    fn warn_of_zeros(&self, node: &Node) {
        let settings = [
            ("member_len_max", self.member_len_max == 0, "the registry accepts no entry"),
            ("timeout", self.timeout.is_zero(), "the registry's `ready` and `flush` cannot wait"),
        ];
        for warning in chinwag::extension::zero_warnings(&settings) {
            tracing::warn!(target: "chinwag::share", local = %node.id(), "{warning}");
        }
    }
}

impl Default for RegistryExtension {
    fn default() -> Self {
        Self::new()
    }
}

impl ClusterExtension for RegistryExtension {
    type Output = Registry;
    type Error = InitError;

    async fn init(self, node: &Node) -> Result<Registry, InitError> {
        self.start(node)
    }
}

impl RegistryExtension {
    /// The body of `init`. In an `async fn`, each crate that awaits it would compile it again.
    #[inline(never)]
    fn start(self, node: &Node) -> Result<Registry, InitError> {
        self.warn_of_zeros(node);

        let gauges = Gauges {
            entries: node.gauge("chinwag_registry_entries", "Entries of all members.")?,
            stale: node.gauge("chinwag_registry_stale_members", "Members that cannot be read.")?,
        };
        let broken =
            node.counter("chinwag_registry_broken_streams_total", "Streams that have broken.")?;

        let sink = Mirrors::new(Table::new(gauges), self.member_len_max);
        let mesh = Mesh::start(node, OwnEntries::new(self.member_len_max), sink, broken)?;

        let condition = node.condition("registry");
        condition.set_grace(Grace::Usual);
        node.spawn(mesh.clone().report_first_sync(condition, Probing::Never, is_ready));

        let own = Run { id: node.id(), epoch: node.epoch() };
        Ok(Registry { mesh, own, timeout: self.timeout })
    }
}

/// The key-value entries of all members that run the extension. Each member writes only its own
/// entries, and every node holds a copy of all entries.
///
/// The handle is cheap to clone, and does not keep the node alive. Dropping it removes no entry. A
/// member's entries are removed when it leaves, dies or restarts. The copy of a leaving node stays
/// current until its handlers have ended.
///
/// A copy of a member's entries always shows a state that the member has had, and never returns to
/// an older state. While a live member cannot be reached, its entries are marked `is_stale`, and
/// watches get `Change::Stale`.
///
/// A leave waits up to 2 s until the connected members have applied the changes that were made
/// before it began. A slow watch reports those last values before their removal, up to
/// [`LAST_VALUES_LEN_MAX`](crate::limits::LAST_VALUES_LEN_MAX). It skips a value that the member
/// sets anew after a restart, and the unread values of a member that has died.
///
/// The condition `registry` of [`Node::readiness`] waits until this node has heard from every
/// member once. After 15 s, it keeps waiting only if there are several members and the node hears
/// none of them. Members that it does not hear are reported as stale.
///
/// Each entry of the cluster costs every node about 250 bytes. The metrics `chinwag_registry_*`
/// count entries, stale members and broken streams.
#[derive(Clone)]
pub struct Registry {
    mesh: Arc<Mesh<Entries>>,
    /// This node, with the epoch that it had when it added the extension.
    own: Run,
    timeout: Duration,
}

impl Registry {
    /// Sets this node's value of `key`. This node sees it at once, and the others soon.
    ///
    /// # Errors
    /// See [`SetError`].
    pub fn set(&self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Result<(), SetError> {
        let key = Arc::from(key.as_ref());
        let value = Bytes::copy_from_slice(value.as_ref());
        self.mesh.with(|state, effects| {
            if state.is_closed {
                return Err(SetError::Closed);
            }

            let has_changed = state.sessions.source.set(&key, &value, effects)?;
            if has_changed {
                state.feeds.sink.table.put(key, self.own, Some(value), effects);
            }
            Ok(())
        })
    }

    /// Sets this node's value of `key` to `view`, with the fingerprint of its type. [`Entry::view`]
    /// reads it. For [`Registry::apply`], `Bytes::from(&view)` gives the same value.
    ///
    /// # Errors
    /// See [`SetError`].
    pub fn set_view<T: Payload + Described>(
        &self,
        key: impl AsRef<str>,
        view: &View<T>,
    ) -> Result<(), SetError> {
        self.set(key, Bytes::from(view))
    }

    /// Removes this node's value of `key`, and returns whether there was one. Always returns
    /// `false` after the node has left.
    pub fn remove(&self, key: impl AsRef<str>) -> bool {
        let key = key.as_ref();
        self.mesh.with(|state, effects| {
            if state.is_closed {
                return false;
            }

            let Some(key) = state.sessions.source.remove(key, effects) else { return false };
            state.feeds.sink.table.put(key, self.own, None, effects);
            true
        })
    }

    /// Changes several entries of this node together: `Some` sets a value, and `None` removes it.
    /// Of several changes to one key, the last counts.
    ///
    /// One call of [`Registry::list`] or [`Registry::list_member`], on any node, shows all of the
    /// changes or none. Watches still report them key by key.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # fn example(registry: &chinwag::share::Registry) -> Result<(), chinwag::share::SetError> {
    /// registry.apply([("shard/7", None), ("shard/8", Some("ready"))])
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`SetError`]; nothing has changed then. Only the final size counts for `member_len_max`.
    pub fn apply<K: AsRef<str>, V: AsRef<[u8]>>(
        &self,
        changes: impl IntoIterator<Item = (K, Option<V>)>,
    ) -> Result<(), SetError> {
        let mut by_key = BTreeMap::new();
        for (key, value) in changes {
            let value = value.map(|value| Bytes::copy_from_slice(value.as_ref()));
            by_key.insert(Arc::<str>::from(key.as_ref()), value);
        }

        // All changes are made under one lock, so that no cut has only some of them.
        self.mesh.with(|state, effects| {
            if state.is_closed {
                return Err(SetError::Closed);
            }

            let own_entries = &mut state.sessions.source;
            own_entries.check(by_key.iter().map(|(key, value)| (key, value.as_ref())))?;

            for (key, value) in by_key {
                let has_changed = match &value {
                    Some(value) => own_entries.store(&key, value, effects),
                    None => own_entries.remove(&key, effects).is_some(),
                };
                if has_changed {
                    state.feeds.sink.table.put(key, self.own, value, effects);
                }
            }
            Ok(())
        })
    }

    /// Returns each member's value of `key`, in the order of their ids, from this node's copy.
    pub fn get(&self, key: impl AsRef<str>) -> Vec<Entry> {
        let key = key.as_ref();
        self.read(|table| table.get(key).collect())
    }

    /// Returns the entries whose keys begin with `prefix`, in the order of keys and then members,
    /// from this node's copy.
    pub fn list(&self, prefix: impl AsRef<str>) -> Vec<Entry> {
        let prefix = prefix.as_ref();
        self.read(|table| table.list(prefix).collect())
    }

    /// Returns the entries of one member, which may be this node, in the order of their keys. Its
    /// cost does not depend on the other members' entries.
    pub fn list_member(&self, member: impl Into<NodeId>) -> Vec<Entry> {
        let view = self.mesh.node.upgrade().map(|node| node.members());
        let Some(run) = view.and_then(|view| view.get(member.into()).map(Run::of)) else {
            return Vec::new();
        };

        self.mesh.with(|state, _| {
            let mirrors = &state.feeds.sink;
            let entry = |key| Some(Entry { epoch: run.epoch, ..mirrors.table.entry(key, run.id)? });
            if state.is_finished {
                Vec::new()
            } else if run.id == self.own.id {
                state.sessions.source.keys().filter_map(entry).collect()
            } else {
                mirrors.keys(run).filter_map(entry).collect()
            }
        })
    }

    /// Returns a stream of the current entries whose keys begin with `prefix`, followed by the
    /// changes under that prefix.
    pub fn watch(&self, prefix: impl AsRef<str>) -> Changes {
        Changes::new(self.mesh.clone(), prefix.as_ref())
    }

    /// Waits until this node has joined, and has the entries of every known member that runs the
    /// registry. A node that reaches none of its seeds times out.
    ///
    /// # Errors
    /// See [`SyncError`].
    pub async fn ready(&self) -> Result<(), SyncError> {
        self.ready_boxed().await
    }

    #[inline(never)]
    fn ready_boxed(&self) -> BoxFuture<'_, Result<(), SyncError>> {
        Box::pin(self.mesh.ready(self.timeout, is_ready))
    }

    /// Waits until every known member that announces the registry has applied this node's changes
    /// so far. Without this wait, an RPC can reach a member before an earlier change does.
    ///
    /// # Errors
    /// See [`SyncError`].
    pub async fn flush(&self) -> Result<(), SyncError> {
        self.flush_boxed().await
    }

    #[inline(never)]
    fn flush_boxed(&self) -> BoxFuture<'_, Result<(), SyncError>> {
        Box::pin(async move {
            let version = self.mesh.with(|state, _| state.sessions.source.version());
            let is_done =
                |state: &State<Entries>, run| state.sessions.source.is_acked(run, version);
            self.mesh.sync(Probing::WhileStarting, self.timeout, version, is_done).await
        })
    }

    /// Returns the entries that `select` picks from the table, or none if this node has left or
    /// ended. Omits entries of members that are gone or have restarted, because the table lags
    /// briefly behind the member list.
    fn read(&self, select: impl FnOnce(&Table) -> Vec<Entry>) -> Vec<Entry> {
        let Some(view) = self.mesh.node.upgrade().map(|node| node.members()) else {
            return Vec::new();
        };

        self.mesh.with(|state, _| {
            let mirrors = &state.feeds.sink;
            let mut entries = if state.is_finished { Vec::new() } else { select(&mirrors.table) };
            entries.retain_mut(|entry| {
                let Some(run) = view.get(entry.member).map(Run::of) else { return false };
                // This node's epoch can change once, after it has set entries.
                entry.epoch = run.epoch;
                run.id == self.own.id || mirrors.has(run)
            });
            entries
        })
    }
}

/// Returns whether this node has the entries of `run`.
fn is_ready(state: &State<Entries>, run: Run) -> bool {
    state.feeds.sink.is_current(run)
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("node", &self.mesh.runtime.id()).finish_non_exhaustive()
    }
}

/// The marker type that selects the stream messages and state machines of the registry extension.
pub(crate) struct Entries;

impl Protocol for Entries {
    const NAME: &'static str = "chinwag.registry";
    const READS_LEAVERS: bool = false;
    type Request = wire::Ack;
    type Update = wire::Update;
    type Source = OwnEntries;
    type Sink = Mirrors;

    /// Waits until the connected readers have applied the changes so far, because they drop this
    /// node's stream when they hear of the leave.
    async fn prepare_leave(mesh: &Mesh<Self>, timeout: Duration) {
        let version = mesh.with(|state, _| state.sessions.source.version());
        if version == 0 {
            return;
        }

        let behind = |state: &State<Self>, view: &Snapshot| {
            let own_entries = &state.sessions.source;
            let runs = view.members().iter().map(Run::of);
            runs.filter(|run| own_entries.has_begun(*run) && !own_entries.is_acked(*run, version))
                .collect()
        };
        mesh.wait_for_none(mesh.runtime.now().mono + timeout, version, behind).await;
    }
}

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests;
