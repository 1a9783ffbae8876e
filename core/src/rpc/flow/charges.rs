//! [`Charges`]: what the large messages of the peer are charged (`docs/protocol.md` §5.12.3,
//! §5.12.7).

use alloc::sync::Arc;

use super::budget::{ALL_OF_IT, Allowance, Budget, Charge, share};
use crate::rpc::types::config::{COPY_LEN_MAX, Config};
use crate::rpc::types::sizes::{LANES, charge_of};
use crate::rpc::wire::frame::{FrameHeader, Kind};

/// The budgets, and what those have of them that are coming in: one that comes whole, and one on each
/// lane.
#[derive(Debug)]
pub(crate) struct Charges {
    /// What requests and one-way messages hold, whoever holds them.
    pub(crate) budget: Arc<Budget>,
    /// What answers hold until they are taken.
    pub(crate) untaken: Allowance,
    whole: Option<Charge>,
    lanes: [Option<Charge>; LANES as usize],
}

impl Charges {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        let budget = Budget::within(config.request_budget as usize, node.cloned());
        let untaken = Allowance::new(config.untaken_max(), node);
        Self { budget, untaken, whole: None, lanes: Default::default() }
    }

    /// The peer keeps to the shares of the depths by itself. Its requests overtake each other, so
    /// only their sum is checked.
    pub(crate) fn trust_shares(&mut self, config: &Config) {
        self.budget = self.budget.undivided(config.requests_held_max());
    }

    /// Why a request was not charged.
    pub(crate) fn refusal(&self, header: FrameHeader) -> &'static str {
        let charge = charge_of_message(header) as usize;
        match self.budget.has_room(charge, quarters_of(depth_of(header))) {
            true => "the called node holds as much for its callers as it may (`held_max`)",
            false => "the called node keeps no more requests of this caller (`request_budget`)",
        }
    }

    fn of(&mut self, header: FrameHeader) -> &mut Option<Charge> {
        if header.is_fragmented() { &mut self.lanes[header.lane()] } else { &mut self.whole }
    }

    /// A message begins: it is charged whole. `false`: the budget has no room for it.
    pub(crate) fn draw(&mut self, header: FrameHeader) -> bool {
        let charge = charge_of_message(header) as usize;
        let charge = match header.kind {
            Kind::Response => self.untaken.draw(charge),
            _ => self.budget.draw(charge, quarters_of(depth_of(header))),
        };
        let has_room = charge.is_some();
        *self.of(header) = charge;
        has_room
    }

    /// The message is whole, or is aborted.
    pub(crate) fn take(&mut self, header: FrameHeader) -> Option<Charge> {
        if !is_large(header) {
            return None;
        }
        self.of(header).take()
    }

    /// No more of any message comes.
    pub(crate) fn clear(&mut self) {
        (self.whole, self.lanes) = Default::default();
    }
}

/// Whether a message has a buffer of its own, and is charged.
pub(crate) fn is_large(header: FrameHeader) -> bool {
    header.body_len as usize > COPY_LEN_MAX
}

pub(crate) fn charge_of_message(header: FrameHeader) -> u32 {
    charge_of(header.body_len as usize)
}

/// Calls around a request or a one-way message (§5.12.3).
pub(crate) fn depth_of(header: FrameHeader) -> u8 {
    u8::try_from(header.code).unwrap_or(u8::MAX)
}

/// How many quarters of the request budget requests of this depth may use (§5.12.3).
fn quarters_of(depth: u8) -> usize {
    match depth {
        0 => 2,
        1 => 3,
        _ => ALL_OF_IT,
    }
}

/// Bytes of a request budget that requests of this depth may use (§5.12.3).
pub(crate) fn share_of_budget(budget: usize, depth: u8) -> usize {
    share(budget, quarters_of(depth))
}

/// What a request with a body of this length is charged: nothing if it is small.
pub(crate) fn charge_of_request(body_len: usize) -> u32 {
    if body_len > COPY_LEN_MAX { charge_of(body_len) } else { 0 }
}
