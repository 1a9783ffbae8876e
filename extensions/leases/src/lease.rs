//! [`Lease`]: the right to act for one slot.

use std::any::type_name;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chinwag::{Described, NodeId, Received, body};

use crate::error::{HandOverError, InheritError};
use crate::hand_over::Passing;
use crate::machine::Ticket;
use crate::service::Cargo;
use crate::set::Signal;
use crate::shared::LOG;
use crate::slots::Slots;

/// The exclusive right to act for one slot. It is renewed until it is dropped or handed over.
#[must_use = "dropping a lease releases it"]
pub struct Lease {
    slots: Slots,
    ticket: Ticket,
    cargo: Cargo,
    signal: Arc<Signal>,
    /// Whether a future from `ending` has completed, so that the application knows the next holder.
    is_told: Arc<AtomicBool>,
    is_handed_over: bool,
}

impl Lease {
    pub(crate) fn new(slots: Slots, ticket: Ticket, cargo: Cargo, signal: Arc<Signal>) -> Self {
        Self { slots, ticket, cargo, signal, is_told: Arc::default(), is_handed_over: false }
    }

    /// Returns the number of the slot.
    pub fn slot(&self) -> u32 {
        self.ticket.slot
    }

    /// Returns the fencing token, which is higher than that of every earlier lease of the slot. A
    /// resource is safe from a paused holder if it refuses tokens below the highest one it has
    /// seen.
    pub fn token(&self) -> u64 {
        self.ticket.token
    }

    /// Returns whether the lease is held now, according to the local clock. This is never true for
    /// two leases of one slot at once. Once it is false, it stays false.
    pub fn is_held(&self) -> bool {
        self.slots.set().held(self.ticket.slot) == Some(self.ticket)
    }

    /// Waits until the lease should be given up: another node should hold the slot, this node
    /// leaves or withdraws, or renewals fail and less than a quarter of the term remains.
    ///
    /// Returns the next owner, if that is another node. Dropping the lease then offers the slot to
    /// that node first, so you can send it state of any size beforehand. The lease is renewed for
    /// at most 5 s more, or for 1.25 terms if that is longer. While the node leaves, a lease for
    /// which this has returned is renewed until you give it up, within the node's `drain_timeout`.
    pub fn ending(&self) -> impl Future<Output = Option<NodeId>> + Send + use<> {
        let (signal, is_told) = (self.signal.clone(), self.is_told.clone());
        let (set, ticket) = (self.slots.set().clone(), self.ticket);
        async move {
            let raised = signal.notify.notified();
            if signal.next.get().is_none() {
                raised.await;
            }
            is_told.store(true, Relaxed);
            set.read(|state, now| {
                // This future may outlive its lease.
                let is_held = state.holder.held(now, ticket.slot) == Some(ticket);
                state.seen_ending.extend(is_held.then_some(ticket));
            });
            signal.next.get().copied().flatten()
        }
    }

    /// Takes the state that the slot's previous holder has handed over. Returns `None` if there is
    /// no state, as after a crash, or if it was already taken.
    ///
    /// # Errors
    /// [`InheritError`] if the state is not a valid `B`.
    pub fn inherit<B: Described>(&mut self) -> Result<Option<Received<B>>, InheritError> {
        let Cargo::State { fingerprint, bytes } = &self.cargo else { return Ok(None) };
        if *fingerprint != body::fingerprint::<B>() {
            return Err(InheritError::Layout(type_name::<B>()));
        }
        let state = body::decode::<B>(bytes.clone())?;
        self.cargo = Cargo::Nothing;
        Ok(Some(state))
    }

    /// Stops holding the slot, and gives it to the next owner with `state`, which must fit into one
    /// message. Returns the node that then holds it. No other lease comes between the two.
    ///
    /// If that node fails or is leaving, the following owners are tried, also this node. New offers
    /// stop after 5 s, or 1.25 terms if that is longer. A leave waits for the hand-over, and lifts
    /// that limit. Dropping the future releases the slot, and the state may then not arrive.
    ///
    /// # Errors
    /// See [`HandOverError`]. A failure is also counted, and logged if another node competes.
    pub async fn hand_over<B: Described>(mut self, state: &B) -> Result<NodeId, HandOverError> {
        let (set, fingerprint) = (self.slots.set().clone(), body::fingerprint::<B>());
        self.is_handed_over = true;
        let passing = Passing::new(set.clone(), self.ticket);
        let result = match body::encode(state) {
            Ok(bytes) => passing.offer(None, Cargo::State { fingerprint, bytes }).await,
            Err(error) => Err(error.into()),
        };
        let (local, name, slot) = (set.shared.runtime.id(), &set.name, self.ticket.slot);
        result.inspect(|_| set.shared.handed_over.add(1)).inspect_err(|error| {
            set.shared.hand_overs_failed.add(1);
            if !matches!(error, HandOverError::NoSuccessor) {
                tracing::warn!(target: LOG, %local, name, slot, "{error}");
            }
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let (set, slot) = (self.slots.set(), self.ticket.slot);
        if matches!(self.cargo, Cargo::State { .. }) && !set.shared.runtime.has_ended() {
            let (local, name) = (set.shared.runtime.id(), &set.name);
            tracing::warn!(target: LOG, %local, name, slot, "inherited state was never taken");
        }
        if !self.is_handed_over {
            let told = self.signal.next.get().filter(|_| self.is_told.load(Relaxed));
            Passing::new(set.clone(), self.ticket).finish(told.copied().flatten());
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, Ticket { slot, token, .. }) = (&self.slots.set().name, &self.ticket);
        f.debug_struct("Lease")
            .field("name", name)
            .field("slot", slot)
            .field("token", token)
            .finish()
    }
}
