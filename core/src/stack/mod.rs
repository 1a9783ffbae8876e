//! A whole node as one state machine, whose driver only moves bytes.
//!
//! ```text
//!   datagrams, stream bytes,     +--------- Stack ---------+     Output: send, dial, write,
//!   dials, seeds, the time  ---> |  Endpoint  Connections  | --> close, events, exit
//!   call, respond, leave    ---> +-------------------------+     and one deadline
//! ```
//!
//! A [`Stack`] does every duty that needs no decision of its user. It carries gossip, detects
//! crashes, returns credit, repeats one-way messages, replaces silent connections, closes idle
//! ones, and leaves without losing an answer. The [crate]'s page has an example, and [the guide] a
//! driver on sockets.
//!
//! It has no services, retries or balancing, and logs nothing. It seals datagrams, but the driver
//! wraps the streams in TLS. Guests can call it, but cannot use it as a seed.
//!
//! A `Stack` and the async driver leave their decisions to the same state machines: `Table`,
//! `Drain`, `Silence`, `Channel`, `Intake` and `Connection`.
//!
//! [the guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/embedding.md#driving-the-core

// Each file imports only those above it in this list, and no part knows the `Stack`:
//
//   ids, output   the public types
//   socket        one stream: dial, write, linger, close
//   peer_check    holds a connection's events back until its peer is the right node
//   requests      the peer's open calls on one connection
//   link          one connection with those three parts, and its timers
//   links         all links, and which of them need attention
//   test_dials    the dials that only test a port
//   calls         the handles of calls that move between connections
//   mailboxes     the numbers of the peers' one-way messages
//   credit        the capacity that an event holds until it is taken
//   readers       the streams that the user reads, and their pauses
//   backpressure  the requests of peers that do not read their answers
//   inbox         the user's events
//   sender        one channel of this node's one-way messages, and its link
//   outboxes      all senders, with their flushes and losses
//   leave         the work that a leave waits for
//   router        passes events between the endpoint and the links
//   machine       `Stack`
mod backpressure;
mod calls;
mod credit;
mod ids;
mod inbox;
mod leave;
mod link;
mod links;
mod machine;
mod mailboxes;
mod outboxes;
mod output;
mod peer_check;
mod readers;
mod requests;
mod router;
mod sender;
mod socket;
mod test_dials;

#[cfg(test)]
mod tests;

pub use ids::{Call, FlushId, SocketId};
pub use machine::Stack;
pub use output::{Event, Output, PeerRequest};
