// The crate `chinwag` runs the README's program.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! # Where to look
//!
//! Configure a [`StoreExtension`] and add it to a node to get a [`Store`]. Read and write the
//! store's [`Keyspace`]s at a [`Consistency`] level.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]

#[doc = include_str!("glossary.md")]
mod glossary {}

// The layers, lowest first, are `model`, `storage`, `roster`, `replica`, `sync`, `api` and
// `fuzzing`. A file imports its own layer and those below it.
mod api;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod model;
mod replica;
mod roster;
mod storage;
mod sync;

pub use api::backup::{ExportError, ImportError, Imported};
pub use api::extension::StoreExtension;
#[doc(hidden)]
pub use api::keyspace::Located;
pub use api::keyspace::{Keyspace, Page, Update, Watcher, Written};
pub use api::operator;
pub use api::store::Store;
pub use chinwag::{Bytes, Consistency};
pub use model::document::{Document, Entry, Version};
pub use model::key::{IntoKey, Key, KeyError};
pub use model::limits;
pub use model::stats::Stats;
pub use replica::error::{
    ForgetError, IsKept, LimitError, OpenError, ReadError, RetireError, TooFew, WriteError,
};
pub use replica::repair::{Repaired, repair};
pub use roster::replica_set::ReplicaState;
pub use storage::Storage;
pub use storage::any::StorageError;
pub use storage::memory::MemoryStorage;
#[cfg(feature = "redb")]
pub use storage::redb::{CACHE_LEN_DEFAULT, RedbError, RedbStorage};
#[cfg(feature = "suite")]
pub use storage::suite;
