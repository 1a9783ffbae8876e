//! Calls, one-way messages and gossip over one byte stream (`docs/protocol.md` §5).
//!
//! ```text
//!  bytes --> receive --> dispatch, fast_path --> arrivals --> events (to the driver)
//!                                                   |
//!                                                 close
//!                                                   |
//!  bytes <-- frame_buffer <---------- outbound, fast_path <-- verbs (from the driver)
//!               \---- scheduler <------------------/
//! ```
//!
//! [`Connection`] is the state machine. Its parts own their state and do not refer to it, so each
//! can be read and tested alone. Every folder imports only those above it in this table:
//!
//! | folder | contents |
//! |---|---|
//! | `types` | ids, requests, statuses, headers, errors and [`config`] |
//! | `wire` | the hello, frames, names of methods, and the buffer of encoded frames |
//! | `flow` | budgets, windows, the quota of each nesting depth, and capacity reports |
//! | `send` | this side's open calls, its one-way messages, its capacity, and the scheduler |
//! | `recv` | the [`Receiver`], which reads without a lock, and the peer's open calls |
//! | `stream` | the halves of streams, their windows, and [`Event`] |
//! | `connection` | the state machine, its timers, and its queues of calls that wait for capacity |
//! | `channel` | one-way messages that outlive connections |
//!
//! The driver does the rest: opening and reconnecting streams, choosing a peer, retries, and
//! encoding messages.

pub(crate) mod channel;

mod connection;
mod flow;
mod recv;
mod send;
mod stream;
mod types;
mod wire;

pub use channel::{Lost, MailboxId};
pub(crate) use connection::guest::GuestBudget;
pub use connection::{Connection, Side};
pub use flow::budget::Budget;
pub(crate) use flow::receive_budgets::RequestCharge;
pub use recv::receive::Receiver;
pub(crate) use recv::refusals::RefusedCalls;
pub use stream::Held;
pub use stream::event::Event;
pub(crate) use stream::event::Flush;
pub use types::body::Body;
pub use types::config::{self, Config, ConfigError};
pub use types::errors::{
    CloseReason, Distrust, GossipError, RequestError, RespondError, StreamError,
};
pub use types::fingerprint::{CallPart, Fingerprint, LayoutHashes};
pub use types::headers::{Headers, HeadersError};
pub use types::ids::{CallId, InboundId, StreamRef};
pub use types::loss::Loss;
pub use types::priority::{Priority, Sharing};
pub use types::request::{Request, Shape};
pub use types::sizes::STREAM_VERSION_MAX;
pub use types::stats::Stats;
pub use types::status::{Code, Status};
pub use types::trash::Trash;
pub use wire::app_error::AppError;
pub use wire::hello::{Hello, PeerHello};
pub(crate) use wire::methods::Method;
pub use wire::methods::MethodName;
pub use wire::transmit::{SLICES_MAX, Transmit};

/// The items that only chinwag's own crates use, through [`crate::__driver`].
pub(crate) mod internal {
    pub use super::connection::guest::{GUEST_SHARE_DIVISOR, GuestBudget};
    pub use super::flow::receive_budgets::RequestCharge;
    pub use super::recv::handler_queue::{HandlerQueue, HandlerState};
    pub use super::recv::refusals::RefusedCalls;
    pub use super::stream::event::Flush;
    pub use super::wire::hello::{MAGIC, archive_format};
}

#[cfg(test)]
mod tests;
