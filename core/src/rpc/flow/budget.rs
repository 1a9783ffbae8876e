//! [`Budget`]: a shared memory limit, and [`Charge`]: one reservation in it (`docs/protocol.md`
//! §5.12.3, §5.12.9).
//!
//! No task waits on a budget: a reservation that does not fit is refused, and a blocked sender
//! polls. So releasing bytes wakes no task and takes no lock. It is safe anywhere, also in the drop
//! of a user's value.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

/// The `quarters` argument that lets a reservation use the whole budget.
pub(crate) const ALL_OF_IT: usize = 4;

/// The `quarters` argument that lets a reservation use half of the budget.
pub(crate) const HALF_OF_IT: usize = 2;

/// Returns `max * quarters / 4`, computed without overflow.
pub(crate) fn share(max: usize, quarters: usize) -> usize {
    max / 4 * quarters + max % 4 * quarters / 4
}

/// A memory limit in bytes, shared by all connections of a node or by the messages of one
/// connection.
///
/// `Relaxed` ordering is enough for its counter, which guards no other data.
#[derive(Debug)]
pub struct Budget {
    held: AtomicUsize,
    max: usize,
    /// The enclosing budget. Every reservation in this budget is also made in the parent.
    parent: Option<Arc<Self>>,
    /// Whether every reservation may use this whole budget. The fraction (`quarters`) that a
    /// reservation is limited to then applies only to the parent.
    is_undivided: bool,
    /// A second budget, for connections that exceed an [`Allowance`]. Only the budgets of a node
    /// and of its guests have one.
    overflow: Option<Arc<Self>>,
}

/// A memory limit of one connection. Reservations that exceed it go to the overflow budget, which
/// all connections of the node share (`docs/protocol.md` §5.12.9).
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

    pub(crate) fn try_reserve(&self, amount: usize) -> Option<Charge> {
        let beyond = || self.overflow.as_ref()?.try_reserve(amount, ALL_OF_IT);
        self.own.try_reserve(amount, ALL_OF_IT).or_else(beyond)
    }

    /// Returns the bytes reserved within the connection's own limit, without those in the budget
    /// that all connections share.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn held(&self) -> usize {
        self.own.held()
    }
}

impl Budget {
    /// Returns a node's budget of `max` bytes. Pass it to
    /// [`Connection::draw_on`](crate::rpc::Connection::draw_on) for each connection of the node.
    ///
    /// It includes an overflow budget of another `max` bytes, for queued responses and calls.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { overflow: Some(Self::within(max, None)), ..Self::bare(max, None) })
    }

    pub(crate) fn within(max: usize, parent: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self::bare(max, parent))
    }

    /// Returns a budget of `max` bytes within `parent`. Every reservation may use all of it, even
    /// one that is limited to a fraction (`quarters`) of the parent.
    pub(crate) fn undivided(max: usize, parent: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self { is_undivided: true, ..Self::bare(max, parent) })
    }

    /// Returns a budget that connections can draw on in place of a node's. Every reservation may
    /// use all of its `max` bytes, and its overflow budget has `overflow_max` more.
    pub(crate) fn apart(max: usize, overflow_max: usize) -> Arc<Self> {
        let overflow = Some(Self::within(overflow_max, None));
        Arc::new(Self { is_undivided: true, overflow, ..Self::bare(max, None) })
    }

    fn bare(max: usize, parent: Option<Arc<Self>>) -> Self {
        Self { held: AtomicUsize::new(0), max, parent, is_undivided: false, overflow: None }
    }

    pub(crate) fn overflow(&self) -> Option<&Arc<Self>> {
        self.overflow.as_ref()
    }

    /// Returns whether `amount` more bytes fit within `quarters` fourths of this budget, or within
    /// all of it if `is_undivided` is set. Ignores the parent.
    pub(crate) fn has_room(&self, amount: usize, quarters: usize) -> bool {
        self.held().checked_add(amount).is_some_and(|sum| sum <= self.limit(quarters))
    }

    fn limit(&self, quarters: usize) -> usize {
        if self.is_undivided { self.max } else { share(self.max, quarters) }
    }

    /// Returns the number of bytes that are currently reserved.
    pub fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    /// Returns the size of the budget in bytes.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Reserves `amount` bytes here and in every parent. Returns `None` if any would become more
    /// than `quarters` fourths full (or overfull, if it has `is_undivided` set).
    pub(crate) fn try_reserve(self: &Arc<Self>, amount: usize, quarters: usize) -> Option<Charge> {
        self.add(amount, quarters)
            .then(|| Charge { budget: self.clone(), amount: AtomicUsize::new(amount) })
    }

    fn add(&self, amount: usize, quarters: usize) -> bool {
        let limit = self.limit(quarters);
        let more = |held: usize| held.checked_add(amount).filter(|&sum| sum <= limit);
        if self.held.try_update(Relaxed, Relaxed, more).is_err() {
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
        debug_assert!(before >= amount, "what is given back was reserved");
        if let Some(parent) = &self.parent {
            parent.give_back(amount);
        }
    }
}

/// A reservation of bytes in a budget. Dropping it releases them.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    amount: AtomicUsize,
}

impl Charge {
    /// Returns the number of reserved bytes.
    pub(crate) fn amount(&self) -> usize {
        self.amount.load(Relaxed)
    }

    /// Grows the reservation by `more` bytes. Returns `false`, and changes nothing, if the budget
    /// or a parent would exceed its usable part (normally `quarters` fourths of it).
    pub(crate) fn add(&self, more: usize, quarters: usize) -> bool {
        let has_room = self.budget.add(more, quarters);
        if has_room {
            self.amount.fetch_add(more, Relaxed);
        }
        has_room
    }

    /// Sets the reservation to `amount` bytes. Returns `false`, and changes nothing, if the budget
    /// cannot cover an increase.
    pub(crate) fn resize(&mut self, amount: usize) -> bool {
        self.shrink(amount);
        let more = amount - *self.amount.get_mut();
        more == 0 || self.add(more, ALL_OF_IT)
    }

    /// Reduces the reservation to at most `amount` bytes.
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

/// A message's bytes together with their budget reservation, so that both are dropped at once.
struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Ties `charge` to `bytes` (a message with its attachments). The reservation is released when the
/// last clone or slice of the result is dropped (§5.12.4).
pub(crate) fn charged(bytes: Bytes, charge: Option<Charge>) -> Bytes {
    match charge {
        Some(charge) => Bytes::from_owner(Charged { bytes, _charge: charge }),
        None => bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §5.12.9.
    #[test]
    fn what_is_reserved_counts_in_every_budget_above_until_it_is_dropped() {
        let node = Budget::new(1_000);
        let [one, other] = [(); 2].map(|()| Budget::within(800, Some(node.clone())));
        let first = one.try_reserve(700, ALL_OF_IT).expect("room in both");
        assert!(one.try_reserve(200, ALL_OF_IT).is_none(), "the connection's own has no room");
        assert!(other.try_reserve(400, ALL_OF_IT).is_none(), "the node's has no room");
        assert_eq!(
            (one.held(), other.held(), node.held()),
            (700, 0, 700),
            "a refusal changes nothing"
        );
        assert!(first.add(100, ALL_OF_IT) && !first.add(1, ALL_OF_IT));
        assert_eq!((one.held(), node.held()), (800, 800));
        drop(first);
        assert_eq!((one.held(), node.held()), (0, 0));
    }

    /// §5.12.3.
    #[test]
    fn shallower_calls_may_use_less_of_a_budget() {
        let budget = Budget::new(100);
        let half = budget.try_reserve(50, 2).expect("half");
        assert!(budget.try_reserve(1, 2).is_none() && budget.try_reserve(26, 3).is_none());
        let quarter = budget.try_reserve(25, 3).expect("three quarters");
        let rest = budget.try_reserve(25, ALL_OF_IT).expect("all");
        assert!(budget.try_reserve(1, ALL_OF_IT).is_none());
        drop((half, quarter, rest));
        assert_eq!(budget.held(), 0);
    }

    /// §5.12.4.
    #[test]
    fn bytes_are_charged_until_their_last_view_is_dropped() {
        let budget = Budget::new(100);
        let mut body =
            charged(Bytes::from_static(b"body, beside"), budget.try_reserve(60, ALL_OF_IT));
        let beside = body.split_off(6);
        assert!(body == b"body, "[..] && beside == b"beside"[..]);
        let view = beside.slice(2..3);
        drop((body, beside));
        assert_eq!(budget.held(), 60);
        drop(view);
        assert_eq!(budget.held(), 0);
    }
}
