//! [`Slots`]: a program's handle for the slots of one name.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use chinwag::protocol::id::fnv1a;
use chinwag::protocol::rng::mix;
use chinwag::protocol::time::Now;
use chinwag::{NodeId, Service};

use crate::batch::Batch;
use crate::client::SlotClient;
use crate::error::{LeasesError, NotHolder};
use crate::lease::Lease;
use crate::route::Router;
use crate::set::{Set, State};

/// A handle for the slots of one name, from [`Leases::spread`](crate::Leases::spread),
/// [`Leases::elect`](crate::Leases::elect) or [`Leases::observe`](crate::Leases::observe).
///
/// Each key belongs to one slot, and each slot has at most one *holder*: the node that has its
/// [`Lease`]. To work on this node's slots, take their leases from [`Slots::next`], or let
/// [`Slots::keep`] manage the leases and a state for each slot. To call the holder of a key, use
/// [`Slots::client`].
///
/// The handle is cheap to clone, and does not keep the node alive. The node stops competing for the
/// slots when all clones of the handle and all its leases are dropped.
#[derive(Clone)]
pub struct Slots {
    user: Arc<User>,
}

struct User(Arc<Set>);

/// A slot that this node held when [`Slots::check`] was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Held {
    /// The number of the slot.
    pub slot: u32,
    /// The [token](Lease::token) of its lease.
    pub token: u64,
}

impl Slots {
    pub(crate) fn new(set: Arc<Set>) -> Self {
        set.state().users += 1;
        Self { user: Arc::new(User(set)) }
    }

    pub(crate) fn set(&self) -> &Arc<Set> {
        &self.user.0
    }

    /// Makes this node compete for the slots only while it meets the readiness `conditions`, and
    /// returns the handle. Use this if the work on a slot needs another part of the node, such as a
    /// Raft group:
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # fn example(leases: chinwag::leases::Leases) -> Result<(), chinwag::leases::LeasesError> {
    /// let slots = leases.spread("jobs", 8)?.needs(["raft jobs"])?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The conditions are added to those of earlier calls, and apply to all of this node's handles
    /// for the name.
    ///
    /// They work like the [needs](Service::NEEDS) of a service, so a brief lapse is tolerated. When
    /// such a service would refuse calls, this node's leases end, and [`Slots::next`] waits. When
    /// the service would accept calls again, the node competes again, unless the program has
    /// [withdrawn](Slots::withdraw).
    ///
    /// If a condition is unmet on all nodes, as when Raft has no majority, no node holds the slots.
    /// A node that has a state to hand over then keeps that slot reserved. It gives the state to
    /// the first node that competes again, which can be the same node.
    ///
    /// # Errors
    /// The node has no condition with one of these names, or the node has ended.
    pub fn needs(
        self,
        conditions: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, LeasesError> {
        self.add_needs(conditions.into_iter().map(Into::into).collect())?;
        Ok(self)
    }

    fn add_needs(&self, conditions: Vec<String>) -> Result<(), LeasesError> {
        let node = self.set().shared.node.upgrade().ok_or(LeasesError::Leaving)?;
        let known =
            Vec::from_iter(node.stats().conditions.into_iter().map(|condition| condition.name));

        // The condition of a set-up that has ended is met, but no longer listed.
        let is_unknown = |name: &&String| !known.contains(name) && node.check_need(name).is_err();
        if let Some(name) = conditions.iter().find(is_unknown) {
            return Err(LeasesError::UnknownCondition { name: name.clone(), known });
        }

        self.set().update(|state, _| state.needs.conditions.extend(conditions));
        Ok(())
    }

    /// Waits until this node wins a slot, and returns the slot's lease.
    ///
    /// Returns `None` once no lease is waiting and the node does not compete: it is leaving, has
    /// withdrawn, has ended, or only observes the slots. Keep calling until you get `None`, because
    /// a waiting lease may carry a state that was handed over. Dropping the future loses no lease.
    ///
    /// The node wins and renews leases even while no task waits here, except in an
    /// [election](crate::Leases::elect). Nobody works on such a slot, so the node logs a warning if
    /// a lease is waiting and this method has not been called for a term.
    ///
    /// This method returns a new lease for the same slot only after you have given up the previous
    /// one, or after that lease has been [ending](Lease::ending) for longer than its time limit.
    pub async fn next(&self) -> Option<Lease> {
        self.next_boxed().await
    }

    #[inline(never)]
    fn next_boxed(&self) -> Pin<Box<dyn Future<Output = Option<Lease>> + Send + Sync + '_>> {
        Box::pin(async move {
            let set = self.set();
            let lease = set.wait_for(|state, now| {
                let was_inactive = state.active_until.is_none();
                state.active_until = Some(now.mono + set.shared.term.0);
                if was_inactive {
                    set.task_waker.notify_one();
                }

                match self.take_lease(state, now) {
                    Some(lease) => Some(Some(lease)),
                    // The wait goes on only while further leases can come.
                    None if state.is_open => None,
                    None => Some(None),
                }
            });

            let lease = lease.await;
            if lease.is_none() {
                set.shared.runtime.cooperate().await;
            }
            lease
        })
    }

    /// Removes the first queued lease, if any, and returns it for the program.
    fn take_lease(&self, state: &mut State, now: Now) -> Option<Lease> {
        let (lease_id, inheritance) = state.untaken.pop_first()?;

        // A lease that began to end in the queue had no signal to raise then.
        let signal = state.signals.entry(lease_id).or_default().clone();
        if state.holder.is_ending(now, lease_id) {
            signal.raise(self.set().next_owner(state, lease_id.slot));
        }
        Some(Lease::new(self.clone(), lease_id, inheritance, signal))
    }

    /// Returns the number of slots. They are numbered from 0.
    pub fn count(&self) -> u32 {
        self.set().count
    }

    /// Returns the slot that `key` belongs to. The result depends only on the key and the number of
    /// slots, and is the same in every version of chinwag.
    pub fn slot_of(&self, key: impl AsRef<[u8]>) -> u32 {
        slot_of(key.as_ref(), self.count())
    }

    /// Returns the node that should hold `slot`, according to this node's member list. Returns
    /// `None` if no node competes, or if there is no such slot.
    ///
    /// This is only a hint for routing, because the slot may have no holder yet, or may still be
    /// moving to that node. To learn whether this node holds a slot, use [`Slots::check`].
    pub fn holder(&self, slot: u32) -> Option<NodeId> {
        let set = self.set();
        if slot >= set.count {
            return None;
        }
        set.owners(&set.state(), slot, 1).pop()
    }

    /// Checks that this node holds the slot of `key`, and returns the slot and its [fencing
    /// token](Lease::token). Call it with `?` at the start of a handler, before the handler changes
    /// anything.
    ///
    /// # Errors
    /// [`NotHolder`] if this node does not hold the slot. If the handler returns this error, a
    /// [`SlotClient`] repeats the call at the slot's holder.
    pub fn check(&self, key: impl AsRef<[u8]>) -> Result<Held, NotHolder> {
        let set = self.set();
        let slot = self.slot_of(key);
        if let Some(lease_id) = set.held(slot) {
            return Ok(Held { slot, token: lease_id.token });
        }
        Err(NotHolder { hint: set.hint(slot) })
    }

    /// Returns a client for the service `S` of whichever node holds the slot of `key`.
    ///
    /// If the slot moves during a call, the client [follows it](SlotClient#calls-follow-the-lease).
    /// With the default term, the client notices the move within half a second, or in about a
    /// second if the former holder is silent.
    pub fn client<S: Service>(&self, key: impl AsRef<[u8]>) -> SlotClient<S> {
        SlotClient::new(Router::Node(self.clone()), self.slot_of(key))
    }

    /// Prepares to send `items` to the holders of their keys, in one message for each holder.
    /// `key_of` returns the key of an item. [`Batch::call`] sends the items.
    ///
    /// If a slot has no holder, its items wait for one, up to the batch's
    /// [timeout](Batch::timeout). Unlike a [`SlotClient`], a batch does not watch whether a slot
    /// moves during a call. So a call to a silent holder lasts until that node is declared dead, or
    /// until the timeout.
    pub fn batch<I, K: AsRef<[u8]> + ?Sized>(
        &self,
        items: impl IntoIterator<Item = I>,
        key_of: impl Fn(&I) -> &K,
    ) -> Batch<I> {
        Batch::new(Router::Node(self.clone()), items, key_of)
    }

    /// Stops competing for these slots, as a node does when it leaves the cluster. All of this
    /// node's leases of the name begin to [end](Lease::ending). To compete again, call
    /// [`Leases::spread`](crate::Leases::spread) or [`Leases::elect`](crate::Leases::elect) again.
    pub fn withdraw(&self) {
        self.set().withdraw_if(|_| true);
    }
}

impl Drop for User {
    fn drop(&mut self) {
        self.0.withdraw_if(|state| {
            state.users -= 1;
            if state.users == 0 {
                state.needs.conditions.clear();
            }
            state.users == 0
        });
    }
}

impl fmt::Debug for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Set { name, count, .. } = &**self.set();
        f.debug_struct("Slots").field("name", name).field("count", count).finish()
    }
}

/// Returns the slot of `key` among `count` slots.
pub(crate) fn slot_of(key: &[u8], count: u32) -> u32 {
    let hash = mix(fnv1a(key));
    u32::try_from(hash % u64::from(count)).expect("below the count")
}
