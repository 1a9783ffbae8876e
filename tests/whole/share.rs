//! The registry and the topics: more seeds of their swarms.

#[path = "../share/cluster.rs"]
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod cluster;
#[path = "../share/swarms/mod.rs"]
mod swarms;
