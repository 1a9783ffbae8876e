//! One-way messages that outlive connections (`docs/protocol.md` §5.6).
//!
//! ```text
//!  sender                                              receiver
//!  Channel --numbered messages--> Connection ... Connection --labels--> Intake --> handlers
//!     ^------------------------------- receipts --------------------------/
//! ```
//!
//! A [`Channel`] holds one node's messages to one mailbox of one run (process lifetime) of a peer.
//! It stores each message until it is *settled*: the receiver has started its handler or refused
//! it. Unsettled messages are resent over the next connection. An [`Intake`] takes each number once
//! and in order. A receiver keeps the intakes of each sender in its [`Records`].
//!
//! The driver does the rest: dialling, deciding that a run is gone, and running handlers.

mod intake;
mod kept;
mod message;
mod records;
mod send_window;
mod sender;
mod sender_queue;

pub use intake::{Arrival, Intake};
pub use message::{Message, StoredName};
pub use records::Records;
pub use sender::{Carrier, Channel, DIAL_PAUSE, Lost};
pub use sender_queue::{Group, SenderPlace, Standing};

pub use crate::rpc::wire::numbered::{Label, MailboxId, Origin, Receipt, Token};

#[cfg(test)]
mod tests;
