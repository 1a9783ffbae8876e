//! The store: catching up by the byte, all seeds of the swarms, and defects that their oracle must
//! detect.

mod catch_up;
#[path = "../../store/cluster.rs"]
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod cluster;
#[path = "../../store/deployment.rs"]
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod deployment;
#[path = "../../store/failing.rs"]
mod failing;
mod mutants;
#[path = "../../store/operator.rs"]
mod operator;
#[path = "../../store/oracle.rs"]
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod oracle;
#[path = "../../store/swarm.rs"]
mod swarm;
