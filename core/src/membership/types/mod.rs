//! The public types of membership, and its limits.

pub(super) mod config;
pub(super) mod death;
pub(super) mod due;
pub(super) mod event;
pub(super) mod local;
pub(super) mod member;
pub(super) mod metadata;
pub(super) mod since;
pub(super) mod stats;
