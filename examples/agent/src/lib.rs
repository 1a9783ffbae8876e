//! What the examples `quickstart` and `agent` are made of. They have a package of their own, so
//! that a newcomer's first command builds nothing that only other examples need.
//!
//! ```text
//!   quickstart.rs ---- quickstart: the story, step by step, each with a bound
//!                          |
//!                      story: steps with bounds, an exit code
//!                          |
//!                      process: an agent as a child process, by its lines
//!                          |
//!   agent.rs --------- agent: one node, its events on stdout, its commands on stdin
//!                          |
//!                      runtime: tokio, smol or async-std
//!                          |
//!                      chinwag::Node
//! ```
//!
//! To see how chinwag is used, read [`agent`]: it is a whole program.
#![forbid(unsafe_code)]

pub mod agent;
pub mod process;
pub mod quickstart;
pub mod runtime;
pub mod story;
