//! [`Ledger`]: the story's record of what the service has promised, and its checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::NodeId;

use super::Prices;

#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    last_price: u64,
    confirmed: Prices,
    /// For each shop, the highest prices whose evictions it has carried out.
    evicted: BTreeMap<NodeId, Prices>,
    /// The shops that have begun to move their shelf, and have not finished.
    moving: BTreeSet<NodeId>,
}

impl Ledger {
    /// Returns a price above all earlier ones.
    pub(super) fn next_price(&self) -> u64 {
        let mut records = self.records();
        records.last_price += 1;
        records.last_price
    }

    pub(super) fn confirm(&self, item: usize, price: u64) {
        let confirmed = &mut self.records().confirmed[item];
        *confirmed = price.max(*confirmed);
    }

    /// Returns whether a price of at least `price` is confirmed.
    pub(super) fn has_confirmed(&self, price: u64) -> bool {
        self.records().confirmed.iter().any(|confirmed| *confirmed >= price)
    }

    /// Checks the prices that the origin has loaded.
    pub(super) fn verify_loaded(&self, loaded: Prices) {
        let confirmed = self.records().confirmed;
        for (loaded, confirmed) in loaded.into_iter().zip(confirmed) {
            assert!(loaded >= confirmed, "the price {confirmed} was confirmed and lost");
        }
    }

    pub(super) fn record_eviction(&self, shop: NodeId, item: usize, price: u64) {
        let mut records = self.records();
        let evicted = &mut records.evicted.entry(shop).or_default()[item];
        *evicted = price.max(*evicted);
    }

    /// Checks a `price` that `shop` has found in its cache.
    pub(super) fn verify_cached(&self, shop: NodeId, item: usize, price: u64) {
        let evicted = self.records().evicted.entry(shop).or_default()[item];
        assert!(price >= evicted, "a stale price is cached: {price}, after {evicted}");
    }

    pub(super) fn begin_move(&self, shop: NodeId) {
        self.records().moving.insert(shop);
    }

    pub(super) fn end_move(&self, shop: NodeId) {
        self.records().moving.remove(&shop);
    }

    pub(super) fn has_unfinished_move(&self) -> bool {
        !self.records().moving.is_empty()
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().expect("no check panics with the lock")
    }
}
