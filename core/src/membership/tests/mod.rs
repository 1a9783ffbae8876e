//! The harness of all stories, and those stories that belong to no single feature.

extern crate std;

pub(super) mod bench;
pub(super) mod claims;
mod cluster;
mod defects;
pub(super) mod forge;
pub(super) mod net;
mod scale;
