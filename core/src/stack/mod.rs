//! A whole node as one state machine, whose driver only moves bytes.
//!
//! ```text
//!   datagrams, stream bytes,     +--------- Stack ---------+     Output: send, dial, write,
//!   dials, seeds, the time  ---> |  Endpoint  Connections  | --> close, events, exit
//!   call, respond, leave    ---> +-------------------------+     and one deadline
//! ```
//!
//! A [`Stack`] does every duty that needs no decision of its user. It carries gossip, detects
//! crashes, returns credit, replaces silent connections, closes idle ones, and leaves without
//! losing an answer. The [crate]'s page has an example, and [the guide] a driver on sockets.
//!
//! It has no services, retries or balancing, and logs nothing. It seals datagrams, but the driver
//! wraps the streams in TLS. Guests can call it, but cannot use it as a seed.
//!
//! A `Stack` and the async driver leave their decisions to the same state machines: `Table`,
//! `Drain`, `Silence` and `Connection`.
//!
//! [the guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/embedding.md#driving-the-core

// Each file imports only those above it in this list, and no part knows the `Stack`:
//
//   ids, output   the public types
//   socket        one stream: dial, write, linger, close
//   admission     holds a connection's events back until its peer is the right node
//   requests      the peer's open calls on one connection
//   link          one connection with those three parts, and its timers
//   links         all links, and which of them need attention
//   test_dials    the dials that only test a port
//   calls         the handles of calls that move between connections
//   inbox         the user's events, and their credit
//   leave         the work that a leave waits for
//   router        passes events between the endpoint and the links
//   machine       `Stack`
mod admission;
mod calls;
mod ids;
mod inbox;
mod leave;
mod link;
mod links;
mod machine;
mod output;
mod requests;
mod router;
mod socket;
mod test_dials;

#[cfg(test)]
mod tests;

pub use ids::{Call, SocketId};
pub use machine::Stack;
pub use output::{Event, Output, PeerRequest};
