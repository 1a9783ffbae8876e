//! Slots that keep their state.

mod calls;
mod checkpoints;
mod golden;
mod handles;
mod in_store;
mod rig;
mod rollouts;
mod table;
mod under_chaos;
