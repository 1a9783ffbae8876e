//! Flow control: budgets, windows, and the reports that free them.

pub(super) mod answers;
pub(super) mod budget;
pub(super) mod charges;
pub(super) mod credit;
pub(super) mod receipts;
pub(super) mod reports;
pub(super) mod shares;
