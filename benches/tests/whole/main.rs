//! The harness of the benches measures what it says.

mod cluster;
mod detection;
mod table;
