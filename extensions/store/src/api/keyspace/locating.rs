//! Lists a few keys on a quorum, and reads them where they were found (PROTOCOL.md §6.3.15).
//!
//! The checkpoints of `chinwag-leases` need this. Their keys are not known in advance, and a load
//! must not wait for other documents, as it would with [`Store::catch_up`].

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::cluster::State;
use chinwag::protocol::time::Instant;
use chinwag::{Bytes, Code, Consistency, Node, NodeId, Status};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use super::Keyspace;
use crate::api::store::Store;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, EXCHANGE_TIMEOUTS_MAX};
use crate::replica::error::{ReadError, TooFew};
use crate::replica::wire::{self, List};
use crate::roster::summary::ReplicaSummary;
use crate::sync::gather::Quota;
use crate::sync::peers;
use crate::sync::selection::{Access, AccessPlan};

/// The time for which the other live voters may still answer after a quorum has. One of them may
/// be the only replica with a write that has missed its level.
const STRAGGLER_WAIT: Duration = Duration::from_millis(500);

/// The time after its start in which a live voter is awaited for the whole `timeout`. It may have
/// saved such a write as it stopped, and its link is busy with exchanges.
const YOUTH: Duration = Duration::from_mins(1);

/// The keys that one replica lists.
struct KeyList {
    replica: NodeId,
    /// The keys, each with the version of its value.
    keys: Vec<(Key, Version)>,
    /// Whether the replica may be unable to read the values.
    is_sick: bool,
}

/// A key that has a value on some replicas.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Located {
    /// The key.
    pub key: Key,
    /// The newest version that was listed.
    version: Version,
    /// The replicas that have listed that version.
    replicas: Vec<NodeId>,
}

impl Store {
    /// Returns the first `max` keys of `keyspace` that begin with `prefix`, in ascending order. It
    /// sees every `Quorum` write that ended before the call, but can return a deleted key.
    ///
    /// It is for `chinwag-leases`, and not covered by semantic versioning.
    ///
    /// # Errors
    /// As [`Store::catch_up`].
    #[doc(hidden)]
    pub fn locate<'a>(
        &'a self,
        keyspace: &'a Keyspace,
        prefix: &'a [u8],
        max: usize,
    ) -> BoxFuture<'a, Result<Vec<Located>, ReadError>> {
        Box::pin(async move {
            let replica = &self.shared.replica;
            let dropped = replica.counters().dropped;
            self.check_voter(dropped)?;

            let mut lists = match keyspace.list_on_quorum(prefix, max).await {
                Err(ReadError::Replicas(few)) if has_older_release(&few.failures) => {
                    self.catch_up().await?;
                    Vec::new()
                }
                lists => lists?,
            };
            let keys = replica.documents.versions(&keyspace.name, prefix, None, max).await?;
            lists.push(KeyList { replica: replica.me, keys, is_sick: false });

            self.check_voter(dropped)?;
            Ok(newest(lists).take(max).collect())
        })
    }
}

impl Keyspace {
    /// Returns the value of a key from [`Store::locate`], in the version that was found or a newer
    /// one. Returns `None` if the key was deleted.
    ///
    /// It is for `chinwag-leases`, and not covered by semantic versioning.
    ///
    /// # Errors
    /// As [`Keyspace::get`].
    #[doc(hidden)]
    pub fn get_located<'a>(
        &'a self,
        located: &'a Located,
    ) -> BoxFuture<'a, Result<Option<Bytes>, ReadError>> {
        Box::pin(async move {
            let replica = &self.shared.replica;
            if located.replicas.contains(&replica.me) {
                return self.get(located.key.clone(), Consistency::None).await;
            }

            let node = replica.node_for_user().await?;
            let timeout = self.shared.config.timeout;
            let mut plan = self.plan_quorum_read(&node, node.now().mono + timeout).await?;
            let order = located.replicas.iter().map(|id| (*id, 0)).collect();
            plan.quota = Quota { needs: vec![1], order, backs_up_everywhere: false };

            // The value shares the link with exchanges. A read that gave up would waste its bytes.
            let until = node.now().mono + timeout.saturating_mul(EXCHANGE_TIMEOUTS_MAX);
            let keys = std::slice::from_ref(&located.key);
            let read = self.read_by(&node, &plan, keys, until, timeout).await?;
            let document = read.map_err(ReadError::Replicas)?.pop().flatten();
            Ok(document.and_then(|document| document.value))
        })
    }

    async fn plan_quorum_read(&self, node: &Node, until: Instant) -> Result<AccessPlan, ReadError> {
        let plan = self.shared.plan(node, (Consistency::Quorum, Access::Read), until);
        plan.await.map_err(ReadError::Select)
    }

    /// Returns the lists of other voters, which are a quorum together with the local replica.
    async fn list_on_quorum(&self, prefix: &[u8], max: usize) -> Result<Vec<KeyList>, ReadError> {
        let replica = &self.shared.replica;
        let node = replica.node_for_user().await?;
        let until = node.now().mono + self.shared.config.timeout;

        loop {
            let plan = self.plan_quorum_read(&node, until).await?;
            let few = match self.list_by(&node, &plan, (prefix, max), until).await {
                Ok(lists) => return Ok(lists),
                Err(few) => few,
            };

            if !plan.is_worth_repeating(replica, &few.failures) || node.now().mono >= until {
                return Err(ReadError::Replicas(few));
            }
        }
    }

    /// Asks all voters of `plan` at once, and waits for as many as it needs, and briefly for more.
    async fn list_by(
        &self,
        node: &Node,
        plan: &AccessPlan,
        (prefix, max): (&[u8], usize),
        until: Instant,
    ) -> Result<Vec<KeyList>, TooFew> {
        let ask = |peer| async move {
            (peer, self.list_on(node, plan, peer, (prefix, max), until).await)
        };
        let mut awaited = Vec::from_iter(plan.quota.order.iter().map(|(id, _)| *id));
        let mut asking: FuturesUnordered<_> = awaited.iter().copied().map(ask).collect();

        let needed = plan.quota.needed();
        let mut lists = Vec::new();
        let mut failures = Vec::new();
        let mut deadline = Instant::FAR_FUTURE;
        while let Ok(Some((peer, list))) = node.runtime().timeout_at(deadline, asking.next()).await
        {
            awaited.retain(|id| *id != peer);
            match list {
                Ok(list) => lists.push(list),
                Err(status) => failures.push((peer, status)),
            }

            if lists.len() < needed {
                // The caller catches up instead, so it need not wait for a silent voter.
                if has_older_release(&failures) {
                    break;
                }
                continue;
            }

            let mut alive = awaited.iter().filter_map(|id| uptime_if_alive(node, *id)).peekable();
            if alive.peek().is_none() {
                break;
            }
            if alive.all(|uptime| uptime > YOUTH) {
                deadline = deadline.min(node.now().mono + STRAGGLER_WAIT);
            }
        }

        if lists.len() < needed || plan.is_void(&self.shared.replica) {
            // Both numbers include the local replica.
            return Err(TooFew { answered: lists.len() + 1, needed: needed + 1, failures });
        }

        // A write that only a sick replica has must not keep the older value from being read.
        if lists.iter().filter(|list| !list.is_sick).count() >= needed {
            lists.retain(|list| !list.is_sick);
        }
        Ok(lists)
    }

    /// Returns the first `max` keys with `prefix` that have a value on `peer`.
    async fn list_on(
        &self,
        node: &Node,
        plan: &AccessPlan,
        peer: NodeId,
        (prefix, max): (&[u8], usize),
        until: Instant,
    ) -> Result<KeyList, Status> {
        let replica = &self.shared.replica;
        let client = peers::client(node, peer, until);

        let mut keys = Vec::<(Key, Version)>::new();
        loop {
            let page_max = BATCH_MAX.min(max - keys.len());
            let question = List {
                keyspace: self.name.to_string(),
                prefix: prefix.to_vec(),
                after: keys.last().map(|(key, _)| key.as_bytes().to_vec()),
                max: page_max as u64,
            };
            let ask = || client.request::<List>(&question).send();
            let reply = peers::until_admitted(replica, ask).await?;

            let summary = replica.checked(ReplicaSummary::of(&reply.headers))?;
            plan.check(replica, (peer, summary), until).await?;
            let page = replica.checked(wire::entries(&reply.body.keys, &replica.bounds()?))?;

            let is_last = page.len() < page_max;
            keys.extend(page);
            if is_last || keys.len() >= max {
                return Ok(KeyList { replica: peer, keys, is_sick: reply.body.is_sick });
            }
        }
    }
}

/// Returns the time since the start of `peer`, unless it is suspect or gone.
fn uptime_if_alive(node: &Node, peer: NodeId) -> Option<Duration> {
    let members = node.members();
    let member = members.get(peer).filter(|member| member.state == State::Alive)?;
    Some(Duration::from_millis(node.now().wall.as_millis().saturating_sub(member.epoch.get())))
}

/// Returns whether a replica has failed because it does not know the request.
fn has_older_release(failures: &[(NodeId, Status)]) -> bool {
    failures.iter().any(|(_, status)| status.code == Code::UnknownMethod)
}

/// Returns each key of the replicas' `lists` once, in ascending order.
fn newest(lists: Vec<KeyList>) -> impl Iterator<Item = Located> {
    let mut found = BTreeMap::new();
    for KeyList { replica, keys, .. } in lists {
        for (key, version) in keys {
            let new = Located { key: key.clone(), version, replicas: Vec::new() };
            let located = found.entry(key).or_insert(new);
            if version > located.version {
                located.version = version;
                located.replicas.clear();
            }
            if version == located.version {
                located.replicas.push(replica);
            }
        }
    }
    found.into_values()
}
