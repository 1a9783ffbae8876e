//! The streams of a connection: their [types], the [halves] of one of them, and the [table] of all
//! (`docs/protocol.md` §5.11, §5.12).

mod halves;
mod table;
mod types;

pub(super) use halves::{chunk_len_max, reserve_of};
pub(super) use table::{ORDER, Streams};
pub(super) use types::HeldKind;
pub use types::{Held, Shape, StreamError, StreamRef};
