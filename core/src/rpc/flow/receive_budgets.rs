//! [`ReceiveBudgets`]: memory accounting for large messages received from the peer
//! (`docs/protocol.md` §5.12.3, §5.12.7).

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use bytes::Bytes;

use super::budget::{ALL_OF_IT, Allowance, Budget, Charge, charged, share};
use crate::rpc::types::config::{COPY_LEN_MAX, Config};
use crate::rpc::types::sizes::{LANES, charge_of};
use crate::rpc::wire::frame::{FrameHeader, Kind};

/// Memory budgets for the peer's large messages, and the reservations of partly received ones: one
/// unfragmented message, and one fragmented message per lane (reassembly slot).
#[derive(Debug)]
pub(crate) struct ReceiveBudgets {
    /// The budget for received requests and one-way messages. They count until their bytes are
    /// dropped, or their [`RequestCharge`] if the driver takes those.
    pub(crate) requests: Arc<Budget>,
    /// The budget for received responses that the application has not taken yet.
    pub(crate) untaken: Allowance,
    whole: Option<Charge>,
    lanes: [Option<Charge>; LANES as usize],
    /// The charges of the emitted events that the driver has not taken yet, oldest first. `None`
    /// unless the driver has asked for them.
    pub(crate) handed_over: Option<VecDeque<RequestCharge>>,
}

/// The part of the request budget that one received request or one-way message uses. Dropping it
/// lets the peer send more. It takes no lock and wakes no task, so it can be dropped anywhere.
///
/// See `Connection::hand_over_charges`.
#[derive(Debug)]
pub struct RequestCharge {
    _reserved: Charge,
}

impl ReceiveBudgets {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        // The peer enforces the quota of each nesting depth itself. Its requests overtake each
        // other, so this side can check only their total (§5.12.3).
        let requests = Budget::undivided(config.requests_held_max(), node.cloned());
        let untaken = Allowance::new(config.untaken_max(), node);
        Self { requests, untaken, whole: None, lanes: Default::default(), handed_over: None }
    }

    /// Returns the error text for a request that `try_reserve` refused. It names the budget that is
    /// exhausted: the node's or this connection's.
    pub(crate) fn refusal(&self, header: FrameHeader) -> &'static str {
        let charge = charge_of_message(header) as usize;
        match self.requests.has_room(charge, quarters_of(depth_of(header))) {
            true => "the called node holds as much for its callers as it may (`held_max`)",
            false => "the called node keeps no more requests of this caller (`request_budget`)",
        }
    }

    fn of(&mut self, header: FrameHeader) -> &mut Option<Charge> {
        if header.is_fragmented() { &mut self.lanes[header.lane()] } else { &mut self.whole }
    }

    /// Reserves memory for the whole message that begins with `header`. Returns `false` if its
    /// budget is too full.
    pub(crate) fn try_reserve(&mut self, header: FrameHeader) -> bool {
        let charge = charge_of_message(header) as usize;
        let charge = match header.kind {
            Kind::Response => self.untaken.try_reserve(charge),
            _ => self.requests.try_reserve(charge, quarters_of(depth_of(header))),
        };
        let has_room = charge.is_some();
        *self.of(header) = charge;
        has_room
    }

    /// Takes the reservation of a message that is complete or aborted. A small message has none.
    pub(crate) fn take(&mut self, header: FrameHeader) -> Option<Charge> {
        if !is_large(header) {
            return None;
        }
        self.of(header).take()
    }

    /// Ties `charge` to the `bytes` of its request, unless the driver takes the charges. Then it
    /// returns the charge, for `hand_over` (§5.12.4).
    pub(crate) fn tie(&self, bytes: Bytes, charge: Option<Charge>) -> (Bytes, Option<Charge>) {
        match self.handed_over {
            Some(_) => (bytes, charge),
            None => (charged(bytes, charge), None),
        }
    }

    /// Keeps the `charge` of a request whose event is emitted, until the driver takes it.
    pub(crate) fn hand_over(&mut self, charge: Option<Charge>) {
        if let Some(charges) = &mut self.handed_over {
            charges.extend(charge.map(|reserved| RequestCharge { _reserved: reserved }));
        }
    }

    /// Releases the reservations of all partly received messages.
    pub(crate) fn clear(&mut self) {
        self.whole = None;
        self.lanes = Default::default();
    }
}

/// Returns whether the body is over 8 KiB. Such a message gets its own buffer and counts against a
/// budget.
pub(crate) fn is_large(header: FrameHeader) -> bool {
    header.body_len as usize > COPY_LEN_MAX
}

#[inline]
pub(crate) fn charge_of_message(header: FrameHeader) -> u32 {
    charge_of(header.body_len as usize)
}

/// Returns the nesting depth of a request or one-way message: the number of handlers that it was
/// made within (§5.12.3).
pub(crate) fn depth_of(header: FrameHeader) -> u8 {
    u8::try_from(header.code).unwrap_or(u8::MAX)
}

/// Returns how many quarters of the request budget may be used by requests that are nested in
/// `depth` handlers. The rest is kept for deeper calls, so that they cannot deadlock (§5.12.3).
fn quarters_of(depth: u8) -> usize {
    match depth {
        0 => 2,
        1 => 3,
        _ => ALL_OF_IT,
    }
}

/// Returns how many of the `budget` bytes may be used by requests that are nested in `depth`
/// handlers. The rest is kept for deeper calls, so that they cannot deadlock (§5.12.3).
pub(crate) fn share_of_budget(budget: usize, depth: u8) -> usize {
    share(budget, quarters_of(depth))
}

/// Returns the bytes that a request counts against the receiver's request budget: 0 for a body of
/// at most 8 KiB.
pub(crate) fn charge_of_request(body_len: usize) -> u32 {
    if body_len > COPY_LEN_MAX { charge_of(body_len) } else { 0 }
}
