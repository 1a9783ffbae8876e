//! [`Budget`]: bytes that many may hold together, and [`Charge`]: what one of them holds
//! (`docs/protocol.md` §5.12.3, §5.12.9).
//!
//! Nobody waits on a budget: what does not fit is refused, and a sender that wants to know asks.
//! So giving back notifies nobody, takes no lock, and may happen anywhere, in the drop of a user's
//! value too.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

/// Quarters of a budget that may be used: all of it.
pub(crate) const ALL_OF_IT: usize = 4;

/// Half of a budget, in quarters.
pub(crate) const HALF_OF_IT: usize = 2;

/// So many quarters of a number of bytes.
pub(crate) fn share(max: usize, quarters: usize) -> usize {
    max / 4 * quarters + max % 4 * quarters / 4
}

/// A number of bytes that is drawn on by many: by all connections of a node, or by the messages of
/// one connection. `Relaxed` is enough: nothing but the number itself is read because of it.
#[derive(Debug)]
pub struct Budget {
    held: AtomicUsize,
    max: usize,
    /// What is drawn here is drawn there, too.
    parent: Option<Arc<Self>>,
    /// Whether a draw may use all of it, whatever share of its parent it may use.
    is_undivided: bool,
    /// Of a node: as many bytes again, for what exceeds the [`Allowance`] of a connection.
    overflow: Option<Arc<Self>>,
}

/// Bytes that a connection may hold by itself. Beyond them it draws on the overflow of its node
/// (`docs/protocol.md` §5.12.9).
#[derive(Debug)]
pub(crate) struct Allowance {
    own: Arc<Budget>,
    overflow: Option<Arc<Budget>>,
}

impl Allowance {
    pub(crate) fn new(max: usize, node: Option<&Arc<Budget>>) -> Self {
        let overflow = node.and_then(|node| node.overflow().cloned());
        Self { own: Budget::within(max, None), overflow }
    }

    pub(crate) fn draw(&self, amount: usize) -> Option<Charge> {
        let beyond = || self.overflow.as_ref()?.draw(amount, ALL_OF_IT);
        self.own.draw(amount, ALL_OF_IT).or_else(beyond)
    }

    /// Bytes that are held, without those of the overflow.
    #[cfg(test)]
    pub(crate) fn held(&self) -> usize {
        self.own.held()
    }
}

impl Budget {
    /// A budget of `max` bytes. One of a node is handed to
    /// [`Connection::draw_on`](crate::rpc::Connection::draw_on) of each of its connections. It comes
    /// with an overflow of as many bytes again, for answers and calls that wait.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { overflow: Some(Self::within(max, None)), ..Self::bare(max, None) })
    }

    pub(crate) fn within(max: usize, parent: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self::bare(max, parent))
    }

    /// A budget of `max` bytes with the same parent, all of which every draw may use.
    pub(crate) fn undivided(&self, max: usize) -> Arc<Self> {
        Arc::new(Self { is_undivided: true, ..Self::bare(max, self.parent.clone()) })
    }

    fn bare(max: usize, parent: Option<Arc<Self>>) -> Self {
        Self { held: AtomicUsize::new(0), max, parent, is_undivided: false, overflow: None }
    }

    pub(crate) fn overflow(&self) -> Option<&Arc<Self>> {
        self.overflow.as_ref()
    }

    /// Whether so many quarters of this budget have room for `amount`, whatever its parent has.
    pub(crate) fn has_room(&self, amount: usize, quarters: usize) -> bool {
        self.held().checked_add(amount).is_some_and(|sum| sum <= self.limit(quarters))
    }

    fn limit(&self, quarters: usize) -> usize {
        if self.is_undivided { self.max } else { share(self.max, quarters) }
    }

    /// Bytes that are held now.
    pub fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    /// Bytes that may be held.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Draws `amount`, if so many quarters of the budget, and of those above it, have room for it.
    pub(crate) fn draw(self: &Arc<Self>, amount: usize, quarters: usize) -> Option<Charge> {
        self.add(amount, quarters)
            .then(|| Charge { budget: self.clone(), amount: AtomicUsize::new(amount) })
    }

    fn add(&self, amount: usize, quarters: usize) -> bool {
        let limit = self.limit(quarters);
        let more = |held: usize| held.checked_add(amount).filter(|&sum| sum <= limit);
        if self.held.fetch_update(Relaxed, Relaxed, more).is_err() {
            return false;
        }
        let has_room = self.parent.as_ref().is_none_or(|parent| parent.add(amount, quarters));
        if !has_room {
            self.held.fetch_sub(amount, Relaxed);
        }
        has_room
    }

    fn give_back(&self, amount: usize) {
        let before = self.held.fetch_sub(amount, Relaxed);
        debug_assert!(before >= amount, "what is given back was drawn");
        if let Some(parent) = &self.parent {
            parent.give_back(amount);
        }
    }
}

/// Bytes drawn on a budget. Dropping it gives them back.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    amount: AtomicUsize,
}

impl Charge {
    /// Draws as much more, if so many quarters of the budget have room for it.
    pub(crate) fn add(&self, more: usize, quarters: usize) -> bool {
        let has_room = self.budget.add(more, quarters);
        if has_room {
            self.amount.fetch_add(more, Relaxed);
        }
        has_room
    }

    /// Holds `amount` from now on, if the budget has room for it.
    pub(crate) fn resize(&mut self, amount: usize) -> bool {
        self.shrink(amount);
        let more = amount - *self.amount.get_mut();
        more == 0 || self.add(more, ALL_OF_IT)
    }

    /// Gives back what it holds beyond `amount`.
    #[inline]
    pub(crate) fn shrink(&mut self, amount: usize) {
        let held = self.amount.get_mut();
        if *held > amount {
            self.budget.give_back(core::mem::replace(held, amount) - amount);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.give_back(*self.amount.get_mut());
    }
}

/// Bytes of a message with what they are charged.
struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The bytes of a message, attachments included, that hold what they are charged until the last
/// view of them is dropped (§5.12.4).
pub(crate) fn charged(bytes: Bytes, charge: Option<Charge>) -> Bytes {
    match charge {
        Some(charge) => Bytes::from_owner(Charged { bytes, _charge: charge }),
        None => bytes,
    }
}

#[cfg(test)]
mod tests;
