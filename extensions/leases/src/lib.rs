// The crate `chinwag` runs the README's program.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! ```text
//!   Leases ---- Slots ---- Kept, Lease, SlotClient    what a program holds
//!      |          |
//!   service      set, task, hand_over, keep           calls, timers and the view
//!      |          |
//!    Voter      Holder, Quorum                        the rules, without I/O
//! ```
//!
//! The member list decides which node asks for a slot. Only the voters decide which node holds it.
//! A slot's state survives a hand-over. It survives the death of its holder only as a checkpoint.
#![forbid(unsafe_code)]

mod batch;
mod client;
mod conflict;
mod error;
mod extension;
mod guest;
mod hand_over;
mod keep;
mod lease;
mod leave;
pub mod limits;
#[cfg(feature = "fuzzing")]
pub mod machine;
#[cfg(not(feature = "fuzzing"))]
#[allow(unreachable_pub, reason = "the feature `fuzzing` exports it")]
mod machine;
mod marks;
mod moves;
mod needs;
pub mod operator;
mod peers;
mod readiness;
mod retries;
mod route;
mod search;
mod service;
mod set;
mod shared;
mod slots;
mod status;
mod task;
mod warnings;

pub use batch::Batch;
pub use client::SlotClient;
pub use error::{BoxError, CommitError, HandOverError, InheritError, LeasesError, NotHolder};
pub use extension::{Leases, LeasesExtension};
pub use guest::GuestSlots;
pub use keep::{Checkpoints, Kept, LeaseInfo, Loading};
pub use lease::Lease;
pub use slots::{Held, Slots};
