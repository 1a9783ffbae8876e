//! The life of a node from its start to its end, as all its tasks share it.
//!
//! | subject | modules |
//! |---|---|
//! | the shared state, and the phase that the node is in | [`state`], [`lifecycle`], [`inbox`] |
//! | joining, and the members that the node has found | [`seeds`], [`own_addresses`], [`watch`] |
//! | tasks that end with the node | [`scope`], [`owned_task`], [`node_runtime`] |
//! | values that end with the node | [`resident`] |
//! | the leave, and what delays it | [`leave`], [`guards`], [`task_guard`], [`unfinished`] |
//! | one-way messages that may never have been handled | [`losses`] |

pub(crate) mod guards;
pub(crate) mod inbox;
pub(crate) mod leave;
pub(crate) mod lifecycle;
pub(crate) mod losses;
pub mod node_runtime;
pub(crate) mod own_addresses;
pub(crate) mod owned_task;
pub(crate) mod resident;
pub(crate) mod scope;
pub(crate) mod seeds;
pub(crate) mod state;
pub(crate) mod task_guard;
pub(crate) mod unfinished;
pub(crate) mod watch;
