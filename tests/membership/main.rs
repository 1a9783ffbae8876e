//! Membership of whole nodes: seeds, identities, guests, health, refused connections, large
//! fleets, and the life cycle of a node.

mod fleet;
mod guests;
mod health;
mod identity;
mod lifecycle;
mod outages;
mod refusal;
mod seeds;
mod unreachable;
