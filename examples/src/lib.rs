//! Helpers of the examples and their tests. The examples themselves are in the folder above.
#![forbid(unsafe_code)]

pub mod crash;
pub mod web;

/// The code after, in the document, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../docs/from-datacake.md")]
struct FromDatacake;
