//! The user's state machine as openraft runs it: [`erased`] of its type, timed, and with snapshots.

mod applied;
mod apply_timer;
mod changes;
mod digest;
mod erased;
mod queries;
mod schedule;
mod snapshots;
pub(super) mod vtable;

pub(super) use self::applied::Applied;
pub(super) use self::apply_timer::ApplyTimer;
pub(super) use self::changes::ChangeCounter;
pub(super) use self::digest::loose_digest;
pub(crate) use self::erased::{AnyMachine, AnyTypes, AnyValue};
pub(super) use self::queries::Queries;
pub(super) use self::snapshots::{SnapshotSummary, Snapshots};
pub(super) use self::vtable::Vtable;
