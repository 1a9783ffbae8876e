//! Experiments on chinwag itself, and the exhaustive searches.

pub mod detection;
pub mod exhaustive;
pub mod quarantine;
pub mod split;
