//! Who is in the cluster, and who of them is alive.
//!
//! ```text
//!   datagrams, gossip frames, time            verbs: join, leave, set_metadata, broadcast, send
//!             |                                              |
//!         handle_*                                           v
//!             v      +------------------------------- Membership -------------------------------+
//!             +----->| Claims { Table, Rumors, Suspicions }   Checks   Addresses   Broadcasts   |
//!                    | Prober   Relays   Watch { Refusals }   Sync   Join   Reconnect   Leave   |
//!                    | Fitness { LinkCheck }   Contact   Ticks                                  |
//!                    +----------------------------------v---------------------------------------+
//!                                                    Outbox
//!                               v                        v                         v
//!                      poll_transmit(&mut buf)      poll_event()            poll_timeout()
//! ```
//!
//! Each of these parts owns its state and its rules, and can be read and tested alone: it is given
//! the time, the table and what else it needs with each input, and writes into the outbox.
//! [`Membership`] hands each input to its part, and does what the part leaves to others.
//!
//! [`Membership`] is SWIM with all of Lifeguard: probes on a wall-clock schedule with indirect and
//! stream-plane pings, suspicions that shrink with independent confirmations, refutation, rumours
//! on every datagram, and anti-entropy by digest. `docs/protocol.md` §4 is its specification; code
//! cites the rule it implements.
//!
//! It is a function of its inputs: no socket, clock, thread or chance but the seed. The driver's
//! loop is
//!
//! ```text
//! loop {
//!     wait until a datagram, a gossip frame, a command, or the instant of poll_timeout()
//!     handle_*(now, …)
//!     while let Some(transmit) = poll_transmit(now, &mut buf) { send buf }
//!     while let Some(event) = poll_event() { publish }
//!     if poll_lookup() { look the seeds up, then handle_seeds(now, addresses) }
//!     while let Some(addr) = poll_dial() { dial it, then handle_dialed(now, addr, outcome) }
//!     keep connections to lifelines(), and handle_lost(now, peer) when one breaks
//! }
//! ```
//!
//! It is not a consensus protocol: views of different members differ for moments, and two sides of
//! a partition both go on. Ownership of anything belongs to something that agrees.

mod addresses;
mod admit;
mod apply;
mod broadcast;
mod certified;
mod claims;
mod contact;
mod join;
mod leave;
mod machine;
mod probe;
mod quarantine;
mod receive;
mod refusal;
mod refuse;
mod relay;
mod reports;
mod state;
mod sync;
mod timers;
mod transmit;

#[cfg(test)]
mod tests;

pub use certified::Certified;
#[cfg(feature = "fuzzing")]
pub use claims::fuzzing;
pub use leave::EvictError;
pub use machine::Membership;
pub use refusal::Dialed;
pub use state::broadcasts::{BroadcastError, SendError};
pub use state::config::*;
pub use state::death::{Cause, Death};
pub use state::due::TimeoutReason;
pub use state::event::{Event, GoneMember, Snapshot};
pub use state::local::{AdvertiseError, Local, StreamPeer};
pub use state::member::Member;
pub use state::metadata::{DATA_CENTER_KEY, Metadata, MetadataError, NAME_KEY};
pub use state::outbox::{Destination, Plane, Transmit};
pub use state::stats::{Sizes, Stats};

pub use crate::wire::update::{ACCUSERS_MAX, METADATA_LEN_MAX, State};
