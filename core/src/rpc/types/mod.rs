//! The types that all RPC layers share: ids, requests, statuses, errors and limits.

pub(super) mod body;
pub mod config;
pub(super) mod errors;
pub(super) mod fingerprint;
pub(super) mod headers;
pub(super) mod ids;
pub(super) mod loss;
pub(super) mod priority;
pub(super) mod request;
pub(super) mod sizes;
pub(super) mod stats;
pub(super) mod status;
pub(super) mod trash;
