//! Stories of clusters driven by hand. Each rule of `docs/protocol.md` §4 has a test that names it.

extern crate std;

mod addresses;
mod attacks;
pub(super) mod bench;
mod bursts;
mod cluster;
mod contact;
mod deaths;
mod defects;
mod exchanges;
mod forge;
mod found;
mod identity;
mod leaving;
mod net;
mod quarantine;
mod refusal;
mod review;
mod rules;
mod scale;
mod seeds;
mod silence;
mod unsigned;
mod view;
