//! Membership of whole nodes: seeds, identities, guests, health and refused connections.

mod guests;
mod health;
mod identity;
mod outages;
mod refusal;
mod seeds;
mod unreachable;
