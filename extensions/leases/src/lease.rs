//! [`Lease`]: the right to act for one slot.

use std::fmt;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::messages::{Described, Received};
use chinwag::{NodeId, body};

use crate::error::{HandOverError, InheritError};
use crate::hand_over::{PendingHandOver, report};
use crate::machine::LeaseId;
use crate::service::{HandedState, Inheritance};
use crate::set::Signal;
use crate::slots::Slots;
use crate::warnings::{self, Warning};

/// The exclusive right to act for one slot. It is renewed until it is dropped or handed over.
///
/// # Faults of the network and of clocks
///
/// A node that reaches some nodes, but no majority of the voters, hands its slots and their state
/// to those nodes.
///
/// While the whole network or most voters stall, slots have no holder. Nodes keep their state, but
/// a node can lose it if it reconnects more than half a term later than the others.
///
/// New leases can be delayed if the voters' wall clocks differ by over half a term.
#[must_use = "dropping a lease releases it"]
pub struct Lease {
    slots: Slots,
    lease_id: LeaseId,
    predecessor: Option<u64>,
    handed: HandedState,
    /// The name of the first type for which `inherit` has failed, because the layouts differ.
    mismatch: Option<&'static str>,
    signal: Arc<Signal>,
    is_handed_over: bool,
}

impl Lease {
    pub(crate) fn new(
        slots: Slots,
        lease_id: LeaseId,
        Inheritance { predecessor, handed }: Inheritance,
        signal: Arc<Signal>,
    ) -> Self {
        Self { slots, lease_id, predecessor, handed, mismatch: None, signal, is_handed_over: false }
    }

    /// Returns the number of the slot.
    pub fn slot(&self) -> u32 {
        self.lease_id.slot
    }

    /// Returns the fencing token, which is higher than that of every earlier lease of the slot. A
    /// resource is safe from a paused holder if it refuses tokens below the highest one it has
    /// seen.
    pub fn token(&self) -> u64 {
        self.lease_id.token
    }

    /// Returns the [token](Lease::token) of the lease that has passed the slot on to this one. No
    /// program has had the slot between the two.
    ///
    /// Returns `None` if the slot was vacant: this is its first lease, or the last one was lost, or
    /// was dropped and no other node took it over. Any earlier state must then be loaded anew.
    pub fn predecessor(&self) -> Option<u64> {
        self.predecessor
    }

    /// Returns whether the lease is held now, according to the local clock. This is never true for
    /// two leases of one slot at once. Once it is false, it stays false.
    pub fn is_held(&self) -> bool {
        self.slots.set().held(self.lease_id.slot) == Some(self.lease_id)
    }

    /// Waits until the lease should be given up: another node should hold the slot, this node
    /// leaves or withdraws, or renewals fail and less than a quarter of the term remains.
    ///
    /// Returns the next owner, if that is another node. Dropping the lease then offers the slot to
    /// that node first, so you can send it state of any size beforehand.
    ///
    /// If renewals fail, the lease is held for at most a quarter of the term more, which is 1 s by
    /// default, and after a pause it may be over already. Otherwise it is renewed for at most 5 s
    /// more, or for 1.25 terms if that is longer. Within the `drain_timeout` of a leave, it is
    /// renewed while handlers or work guards run, and until you give it up if this has returned.
    ///
    /// Dropping the future loses nothing.
    pub fn ending(&self) -> impl Future<Output = Option<NodeId>> + Send + use<> {
        let signal = self.signal.clone();
        async move {
            let raised = signal.notify.notified();
            if signal.next.get().is_none() {
                raised.await;
            }
            signal.is_seen.store(true, Relaxed);
            signal.next.get().copied().flatten()
        }
    }

    /// Takes the state that the slot's previous holder has handed over. Returns `None` if there is
    /// no state, as after a crash, or if it was already taken.
    ///
    /// Any change of a message's fields changes its layout, so a rollout would lose the state. To
    /// add fields later, use [`Slots::keep`], or hand over a [`Cbor`](chinwag::messages::Cbor).
    ///
    /// # Errors
    /// [`InheritError`] if the state is not a valid `B`.
    pub fn inherit<B: Described>(&mut self) -> Result<Option<Received<B>>, InheritError> {
        let state = self.handed.decode::<B>();
        match state {
            Ok(_) => self.handed = HandedState::Nothing,
            Err(InheritError::Layout(wanted)) => _ = self.mismatch.get_or_insert(wanted),
            Err(InheritError::Malformed(_)) => {}
        }
        state
    }

    /// Stops holding the slot, and gives it to the next owner with `state`. Returns the node that
    /// then holds it. No other lease comes between the two.
    ///
    /// If that node fails or is leaving, or the state exceeds one message or travels at under
    /// 100 kB/s, the following owners are tried, also this node. It works for a lease that has
    /// lapsed too, as long as no later lease has begun.
    ///
    /// If no node has taken the slot after 5 s, or 1.25 terms if that is longer, this returns
    /// [`HandOverError::Failed`]. The node then keeps the state, and offers it until the slot has a
    /// new holder. A leave waits for the hand-over, and lifts that limit. Dropping the future
    /// releases the slot, and the state may then not arrive.
    ///
    /// The slot is vacant while its state travels. That can take up to 10 s for each megabyte that
    /// this node is handing over at the time.
    ///
    /// If the state is too large or the link too slow, do not call this method. Send the state and
    /// this lease's token yourself to the node that [`Lease::ending`] returns, and then drop the
    /// lease. The receiver may use the state if that token is its [`Lease::predecessor`]. A state
    /// that can reach no other node is lost when its node leaves.
    ///
    /// # Errors
    /// See [`HandOverError`]. A final failure is also counted, and logged if another node competes.
    pub async fn hand_over<B: Described>(mut self, state: &B) -> Result<NodeId, HandOverError> {
        let fingerprint = body::fingerprint::<B>();
        match body::encode(state) {
            Ok(bytes) => {
                self.pass(HandedState::State { fingerprint, bytes }).hand_over_boxed().await
            }
            Err(error) => {
                // This is a release, so that the next holder sees the loss.
                drop(self.pass(HandedState::Nothing));
                report(self.slots.set(), self.lease_id, Err(error.into()))
            }
        }
    }

    fn warn_of_lost_state(&self) {
        let set = self.slots.set();
        if set.shared.runtime.has_ended() {
            return;
        }

        let cause = self.mismatch.map_or_else(String::new, |wanted| {
            format!(": it has another layout than `{wanted}`, so inherit the old type too")
        });
        let message = format!("inherited state was never taken{cause}");
        warnings::warn(set, self.lease_id.slot, Warning::NeverTaken, message);
    }

    pub(crate) fn lease_id(&self) -> LeaseId {
        self.lease_id
    }

    /// Removes and returns the inherited state as it has arrived.
    pub(crate) fn take_handed_state(&mut self) -> HandedState {
        match mem::replace(&mut self.handed, HandedState::Nothing) {
            state @ HandedState::State { .. } => state,
            HandedState::Nothing | HandedState::Pushed => HandedState::Nothing,
        }
    }

    /// Stops holding the slot, and returns its hand-over with `handed`.
    pub(crate) fn pass(&mut self, handed: HandedState) -> PendingHandOver {
        self.is_handed_over = true;
        let inheritance = Inheritance { predecessor: Some(self.lease_id.token), handed };
        PendingHandOver::new(self.slots.set().clone(), self.lease_id, inheritance)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if matches!(self.handed, HandedState::State { .. }) {
            self.warn_of_lost_state();
        }

        if !self.is_handed_over {
            let next = match self.signal.next.get() {
                Some(next) if self.signal.is_seen.load(Relaxed) => *next,
                _ => None,
            };
            // A program that knows the next holder may have sent the state there itself.
            let handed = if next.is_some() { HandedState::Pushed } else { HandedState::Nothing };
            self.pass(handed).finish(next);
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.slots.set().name;
        let LeaseId { slot, token, .. } = &self.lease_id;
        f.debug_struct("Lease")
            .field("name", name)
            .field("slot", slot)
            .field("token", token)
            .finish()
    }
}
