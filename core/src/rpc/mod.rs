//! Calls, one-way messages and gossip over one byte stream (`docs/protocol.md` §5).
//!
//! ```text
//!  bytes --> receive --> dispatch, fast_path --> arrivals --> events (to the driver)
//!                                                   |
//!                                                 close
//!                                                   |
//!  bytes <-- outbox <---------------- outbound, fast_path <-- verbs (from the driver)
//!               \---- flows <----------------------/
//! ```
//!
//! [`Connection`] is the machine. Its chapters are `connection`, which a driver calls, `verbs`,
//! `one_way`, `dispatch`, `fast_path`, `arrivals`, `outbound` and `close`. They ask its parts, and
//! carry out what those decide. A part owns its state and knows no connection, so it can be read
//! and tested by itself:
//!
//! | part | what it has, and decides |
//! |---|---|
//! | `calls`, `inbound` | the open calls of either side |
//! | `shares` | what each depth may hold at the peer, and whether one more call may begin |
//! | `room`, `wait_queue` | calls that wait until they may begin, and whose turn it is |
//! | `mailbox` | one-way messages until the peer has begun them, and their window |
//! | `reports` | what each side has released, as the other is told |
//! | `deadlines` | which call runs out next |
//! | `methods`, `limits` | the names that both sides have given, and what a message may be |
//! | `stream` | the halves of streams, their windows and budgets, and which wait for room |
//! | `answers`, `charges` | the memory of large answers, the budget of large requests |
//! | `outbox`, `flows` | what is written next, and what lets small messages go before it |
//! | `pings`, `go_away`, `stamps` | whether the peer is there, who takes no new calls, the clock |
//!
//! `receive` is apart, so that reading needs no lock: it has the slab, small bodies in the `arena`,
//! large ones in buffers of the `pool`, and `lanes`, which put fragments together. `transmit` is
//! what the driver writes, long bodies in it uncopied. `hello` and `frame` are the bytes on the
//! wire; `credit` counts a window, `budget` what many hold together.
//!
//! Not here: opening and reconnecting streams, choosing a peer, retries, encoding messages. Those
//! are the driver's.

pub mod config;

mod answers;
mod app_error;
mod arena;
mod arrivals;
mod body;
mod budget;
mod calls;
mod charges;
mod close;
mod connection;
mod content;
mod credit;
mod deadlines;
mod dispatch;
mod event;
mod fast_path;
mod fingerprint;
mod flows;
mod frame;
mod go_away;
mod headers;
mod hello;
mod inbound;
mod lanes;
mod limits;
mod mailbox;
mod methods;
mod one_way;
mod outbound;
mod outbox;
mod pings;
mod pool;
mod receive;
mod reports;
mod room;
#[cfg(feature = "fuzzing")]
mod search;
mod shares;
mod stamps;
mod stats;
mod status;
mod stream;
mod transmit;
mod trash;
mod verbs;
mod wait_queue;
mod waiting_call;

pub use app_error::AppError;
pub use body::Body;
pub use budget::Budget;
pub use config::{Config, ConfigError};
pub use connection::{Connection, Side};
pub use event::{
    CallId, CloseReason, Event, Fingerprint, Flush, GossipError, InboundId, Request, RequestError,
    RespondError,
};
pub use fingerprint::{CallPart, LayoutHashes};
pub use go_away::Distrust;
pub use headers::{Headers, HeadersError};
pub use hello::{Hello, MAGIC, PeerHello, STREAM_VERSION_MAX, STREAM_VERSION_MIN, archive_format};
pub use mailbox::{Loss, MailboxProgress};
pub use methods::MethodName;
pub use receive::Receiver;
pub use stats::Stats;
pub use status::{Code, Status};
pub use stream::{Held, Shape, StreamError, StreamRef};
pub use transmit::{SLICES_MAX, Transmit};
pub use trash::Trash;

#[cfg(test)]
mod tests;
