//! [`RetryBudget`]: limits retries to a share of all calls.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::base::limits::{RETRIES_PERCENT, RETRIES_SAVED};

/// A token bucket that limits retries. Each call adds [`RETRIES_PERCENT`] tokens, and each retry
/// costs 100. The bucket starts full, and holds enough for [`RETRIES_SAVED`] retries.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    balance: AtomicU32,
}

const RETRY_COST: u32 = 100;
const BALANCE_MAX: u32 = RETRIES_SAVED * RETRY_COST;

impl Default for RetryBudget {
    fn default() -> Self {
        Self { balance: AtomicU32::new(BALANCE_MAX) }
    }
}

impl RetryBudget {
    pub(crate) fn deposit(&self) {
        // The budget is usually full, and then needs no write.
        if self.balance.load(Ordering::Relaxed) < BALANCE_MAX {
            self.update(|balance| Some((balance + RETRIES_PERCENT).min(BALANCE_MAX)));
        }
    }

    pub(crate) fn withdraw(&self) -> bool {
        self.update(|balance| balance.checked_sub(RETRY_COST))
    }

    fn update(&self, change: impl Fn(u32) -> Option<u32>) -> bool {
        self.balance.try_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_begins_full_and_lets_a_share_of_calls_be_retried() {
        let budget = RetryBudget::default();
        assert_eq!((0..1_000).filter(|_| budget.withdraw()).count(), RETRIES_SAVED as usize);
        // With the saved retries spent, only `RETRIES_PERCENT` of the calls get a retry.
        let retries = (0..1_000).filter(|_| {
            budget.deposit();
            budget.withdraw()
        });
        assert_eq!(retries.count(), 1_000 * RETRIES_PERCENT as usize / 100);
        (0..10_000).for_each(|_| budget.deposit());
        assert_eq!(
            (0..1_000).filter(|_| budget.withdraw()).count(),
            RETRIES_SAVED as usize,
            "no more is kept"
        );
    }
}
