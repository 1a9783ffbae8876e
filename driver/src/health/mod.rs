//! A node's health and readiness: its own state, the conditions that extensions and the program
//! report, and the outages in which the calls that need a condition are refused.

pub(crate) mod condition;
pub(crate) mod node_health;
pub(crate) mod outage;
pub(crate) mod part;
pub(crate) mod refusal;
