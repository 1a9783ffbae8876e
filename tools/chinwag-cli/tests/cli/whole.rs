//! The tool in a terminal, in a browser, and beside a hundred members.

mod browser;
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod cluster;
#[cfg(unix)]
mod descriptors;
#[cfg_attr(not(unix), allow(dead_code, reason = "`descriptors` uses the rest"))]
mod pods;
mod serve;
mod top;
