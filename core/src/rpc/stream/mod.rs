//! The streams of a connection: the [halves] of one, the [table] of all, and the [event]s that
//! carry their [held] memory (`docs/protocol.md` §5.11, §5.12).

mod background_traffic;
pub(super) mod event;
mod halves;
mod held;
mod table;
mod window_sizes;

pub(super) use halves::reserve_of;
pub use held::Held;
pub(super) use held::HeldKind;
pub(super) use table::{ORDER, Streams};
