//! Tests of the journal on its own, through a small key-value map.

mod checkpoints;
mod crashes;
mod damage;
mod disk;
mod map;
mod real;
