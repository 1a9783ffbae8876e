//! The tool in a terminal and in a browser.

mod browser;
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod cluster;
mod serve;
mod top;
