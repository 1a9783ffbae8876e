//! Tests of the macros, the codecs and tower. They are in `tests/`, and in the guide to messages.

/// The examples of the guide, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/messages.md")]
struct Guide;
