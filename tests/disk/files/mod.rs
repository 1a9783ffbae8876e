//! The files of the store and of Raft: their locks, their creation and their migration.

mod backups;
mod golden;
mod hooked;
mod real;
mod steps;
