//! The driver's end of each connection, called a *link*. Each module imports only the modules
//! before it in this list:
//!
//! | module | holds |
//! |---|---|
//! | `state` | the data under the lock of a link |
//! | `backlog_gate`, `handle` | the link that callers and its task share |
//! | `replaced` | the future that is ready once a link takes no new calls |
//! | `call`, `one_way` | calls and one-way messages |
//! | `local`, `streams`, `stream_halves` | calls to this node, and streams |
//! | `subscriptions` | the open subscriptions of this node |
//! | `serve`, `table` | the receiver of a peer's calls, and all links of a node |
//! | `task` | the task that reads and writes |

pub(crate) mod backlog_gate;
pub(crate) mod call;
pub(crate) mod handle;
mod leaving;
pub(crate) mod local;
pub(crate) mod one_way;
pub(crate) mod replaced;
pub(crate) mod routes;
pub(crate) mod serve;
pub(crate) mod state;
pub(crate) mod stream_halves;
pub(crate) mod streams;
pub(crate) mod subscriptions;
pub(crate) mod table;
pub(crate) mod task;

#[cfg(test)]
pub(crate) mod tests;
