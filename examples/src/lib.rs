//! Helpers of the examples and their tests. The examples themselves are in the folder above.
#![forbid(unsafe_code)]

pub mod crash;
pub mod warnings;
pub mod web;
