//! The protocols between replicas. These modules send the messages and run the tasks. Most of the
//! rules that they apply are functions of `roster`.
//!
//! - A read or write: `selection` plans which replicas to ask, with the help of `nearest`, `cuts`
//!   and `misses`. `gather` collects the answers, and `spread` sends a write to the remaining
//!   replicas. `clock_refresh` runs before a write is refused for a wrong clock.
//! - Anti-entropy: `exchanger` schedules the exchanges, `exchange` runs one, and `setbacks` records
//!   the failed ones.
//! - Changes of the roster: `proposer` and `acceptor` run Paxos, and `evidence` records the
//!   comparisons that an acceptor needs.
//! - A replica's life: `discovery` finds the other replicas, `greetings` and `readiness` decide
//!   when the replica may join and vote, and `departure` takes it out again.
//! - Purges of tombstones: `coordinator` runs them, `collector` collects confirmations in advance,
//!   and `horizons` requests the exchanges that must come first.
//! - Plumbing: `service` answers peers, `peers` calls them, `shared` has the common state, `upkeep`
//!   reacts to its changes, and `metrics` exports it.
//!
//! The [glossary](crate::glossary) defines the terms.

mod acceptor;
mod clock_refresh;
pub(crate) mod collector;
pub(crate) mod coordinator;
mod cuts;
pub(crate) mod departure;
pub(crate) mod discovery;
mod evidence;
pub(crate) mod exchange;
pub(crate) mod exchanger;
pub(crate) mod gather;
mod greetings;
mod horizons;
pub(crate) mod metrics;
mod misses;
mod nearest;
pub(crate) mod peers;
pub(crate) mod proposer;
mod readiness;
pub(crate) mod selection;
pub(crate) mod service;
mod setbacks;
pub(crate) mod shared;
pub(crate) mod spread;
pub(crate) mod upkeep;
