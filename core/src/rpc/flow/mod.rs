//! Flow control: memory budgets, credit windows, and the reports that tell a sender of freed
//! capacity.

pub(super) mod answers;
pub(super) mod budget;
pub(super) mod credit;
pub(super) mod depth_quotas;
pub(super) mod receipts;
pub(super) mod receive_budgets;
pub(super) mod reports;
pub(super) mod window_probe;
