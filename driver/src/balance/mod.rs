//! The memory of balanced calls: which members fail or are busy, whose turn it is, and how many
//! retries are left. The calls that use it are in `call::balanced`.

pub(crate) mod balancer;
pub(crate) mod balancers;
pub(crate) mod owner_checks;
pub(crate) mod retries;
pub(crate) mod rotation;

use self::balancer::Lacking;
use self::retries::RetryBudget;

/// The state that all balanced calls of a node to one service share.
#[derive(Debug, Default)]
pub(crate) struct ServiceCalls {
    pub(crate) lacking: Lacking,
    pub(crate) retries: RetryBudget,
}
