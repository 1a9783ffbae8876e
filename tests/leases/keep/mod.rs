//! Slots that keep their state.

mod calls;
mod checkpoints;
mod commits;
mod deployment;
mod golden;
mod handles;
mod in_store;
mod outages;
mod overload;
mod programs;
mod promise;
mod releases;
mod rig;
mod rollouts;
mod stops;
mod table;
mod under_chaos;
