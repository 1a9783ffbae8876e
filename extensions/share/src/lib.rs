// The crate `chinwag` runs the README's program.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! # Where to look
//!
//! [`RegistryExtension`] gives a [`Registry`], and [`TopicsExtension`] gives [`Topics`]. Each works
//! without the other. [`limits`] has their sizes and times.
//!
//! # How it is built
//!
//! Every node keeps one stream to each member that announces the extension in its metadata. The
//! module `mesh` opens these streams, moves them to new connections, and reopens them after a
//! failure. The modules `registry` and `topics` each have a *source*, which produces a stream's
//! data, and a *sink*, which applies that data at the reading node.
#![forbid(unsafe_code)]

mod error;
pub mod limits;
mod mesh;
mod registry;
mod topics;

pub use error::{InitError, PublishError, SetError, SubscribeError, SyncError};
pub use registry::changes::Changes;
pub use registry::entry::{Change, Entry};
pub use registry::{Registry, RegistryExtension};
pub use topics::item::{GapReason, Item};
pub use topics::subscription::Subscription;
pub use topics::{Topics, TopicsExtension};
