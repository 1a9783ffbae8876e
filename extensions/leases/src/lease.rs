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

/// One node's exclusive right to act for one slot. [`Slots::next`] returns it.
///
/// The node renews the lease in the background. Work on the slot until [`Lease::ending`] returns.
/// Then drop the lease, or [hand it over](Lease::hand_over) together with the slot's state. If
/// serde can encode that state, [`Slots::keep`] does all of this for you.
///
/// # Faults of the network and of clocks
///
/// Suppose that a node can no longer reach a majority of the voters, but still reaches some other
/// nodes. Its leases then begin to end, and it can still hand its slots and their states over to
/// those nodes.
///
/// While the whole network stalls, or most voters do, the leases expire and the slots have no
/// holder. A state that is being handed over stays on its node until the stall ends. But if that
/// node reconnects more than half a term later than the others, another node can take the slot
/// without the state.
///
/// New leases can be delayed if the voters' wall clocks differ by more than half a term.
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

    /// Returns the fencing token, which is higher than the token of every earlier lease of the
    /// slot.
    ///
    /// A paused holder may write to a database after its lease has expired. To make that harmless,
    /// send the token with each write. Let the database keep the highest token of each slot, and
    /// refuse lower ones.
    pub fn token(&self) -> u64 {
        self.lease_id.token
    }

    /// Returns the [token](Lease::token) of the previous lease, if that lease passed the slot
    /// directly to this one. No program has held the slot between the two leases, so the previous
    /// holder's state is still current.
    ///
    /// Returns `None` if the slot had no holder: this is its first lease, or the previous lease was
    /// lost, or it was dropped and no node took it over. A state that you have from an earlier
    /// lease may then be out of date, so load the state again.
    pub fn predecessor(&self) -> Option<u64> {
        self.predecessor
    }

    /// Returns whether the lease is held now, according to this node's clock. This is never true
    /// for two leases of one slot at once. Once it is false, it stays false.
    ///
    /// The process can be paused just after this check, so protect writes to other systems with the
    /// [token](Lease::token).
    pub fn is_held(&self) -> bool {
        self.slots.set().held(self.lease_id.slot) == Some(self.lease_id)
    }

    /// Waits until the program should stop working on the slot and give the lease up. Returns the
    /// node that should hold the slot next, or `None` if no other node should.
    ///
    /// The time that the program then has depends on why the lease is ending:
    ///
    /// - If another node should hold the slot, or this node has [withdrawn](Slots::withdraw), the
    ///   lease is renewed for at most 5 s more, or for 1.25 terms if that is longer.
    /// - If renewals fail, the lease expires within a quarter of the term, which is 1 s by default.
    ///   After a pause of the process, it may have expired already.
    /// - If this node is leaving, the lease is renewed for as long as any handler runs or any work
    ///   guard is held, because they may still use the slot. If this future has returned, the lease
    ///   is renewed even after that, until you give it up. The node's `drain_timeout` limits both
    ///   waits.
    ///
    /// If this future has returned a node, dropping the lease offers the slot to that node first.
    /// So you can send that node a state of any size yourself, before you drop the lease.
    ///
    /// You can drop the future and call this method again, without missing the end of the lease.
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

    /// Takes the state that the slot's previous holder has [handed over](Lease::hand_over). Returns
    /// `None` if no state was handed over, as after a crash, or if it was already taken.
    ///
    /// `B` must have the same layout as the type that was handed over, and any change of a
    /// message's fields changes its layout. So a release that only adds a field cannot read the
    /// states of the release before it. To be able to add fields, use [`Slots::keep`], or hand over
    /// a [`Cbor`](chinwag::messages::Cbor).
    ///
    /// # Errors
    /// [`InheritError`] if the state is not a valid `B`. The lease keeps the state, so you can try
    /// another type.
    pub fn inherit<B: Described>(&mut self) -> Result<Option<Received<B>>, InheritError> {
        let state = self.handed.decode::<B>();
        match state {
            Ok(_) => self.handed = HandedState::Nothing,
            Err(InheritError::Layout(wanted)) => _ = self.mismatch.get_or_insert(wanted),
            Err(InheritError::Malformed(_)) => {}
        }
        state
    }

    /// Stops holding the slot, and gives it to its next holder together with `state`. Returns the
    /// node that then holds the slot, and which gets the state from [`Lease::inherit`].
    ///
    /// No other lease comes between this lease and the next holder's, so the state is current when
    /// it arrives. You can even hand over a lease that has expired, as long as no later lease has
    /// begun.
    ///
    /// The slot is first offered to the node that should hold it. That offer fails if the node is
    /// down or leaving, if the state exceeds one message, or if it travels at less than 100 kB/s.
    /// The other competing nodes are then tried in turn, including this node.
    ///
    /// If no node has taken the slot after 5 s, or after 1.25 terms if that is longer, this method
    /// returns [`HandOverError::Failed`]. The node then keeps the state, and goes on offering it in
    /// the background until the slot has a new holder. While the node is leaving, this time limit
    /// does not apply, and the leave waits for the hand-over.
    ///
    /// The slot has no holder while its state travels. On the slowest permitted link, that takes
    /// 10 s for each megabyte that this node is handing over at the time. If you drop the future,
    /// the slot is released, and the state may not arrive.
    ///
    /// # A state that is too large
    ///
    /// If the state is too large or the link too slow, do not call this method. Send the state and
    /// this lease's token yourself, to the node that [`Lease::ending`] has returned, and then drop
    /// the lease. The receiver may use the state if that token is the [`Lease::predecessor`] of its
    /// own lease. A state that can reach no other node is lost when its node leaves.
    ///
    /// # Errors
    /// See [`HandOverError`]. If the hand-over fails for good, the metric
    /// `chinwag_leases_hand_overs_failed_total` rises. The failure is also logged, unless its cause
    /// is that no other node competes.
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
