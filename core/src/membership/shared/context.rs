//! [`Context`]: the borrowed state that every part of the machine gets with an input.

use crate::membership::Config;
use crate::membership::claims::Claims;
use crate::membership::shared::outbox::{Body, Intent, Outbox, Plane};
use crate::membership::shared::pings::{Ping, Pings, Purpose};
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::datagram::Run;

/// The state lent to a part of the machine for one input: the time, configuration and random
/// generator, read access to the members, and write access to the outbox and the open pings.
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) rng: &'a mut Rng,
    pub(crate) claims: &'a Claims,
    pub(crate) table: &'a Table,
    pub(crate) out: &'a mut Outbox,
    pub(crate) pings: &'a mut Pings,
}

/// Builds the [`Context`] of a machine at `now`. It is a macro because a method would borrow the
/// whole machine, including the part that gets the context.
macro_rules! context {
    ($machine:ident, $now:expr) => {
        $crate::membership::shared::context::Context {
            now: $now.mono,
            config: &$machine.config,
            rng: &mut $machine.rng,
            claims: &$machine.claims,
            table: $machine.claims.table(),
            out: &mut $machine.out,
            pings: &mut $machine.pings,
        }
    };
}
pub(crate) use context;

impl Context<'_> {
    /// Sends `body` to the member in `slot` without attaching rumours. The member is probably gone,
    /// and the rumours would be wasted but count as sent.
    pub(crate) fn send_alone(&mut self, slot: Slot, body: Body) {
        let intent = Intent::to_member(self.table, slot, Plane::Datagram, body);
        self.out.send(Intent { carries_rumors: false, ..intent });
    }

    /// Registers a ping to `target` that awaits its ack until `ends`, and returns its new sequence
    /// number. The caller sends the ping.
    pub(crate) fn expect_ack(&mut self, target: Run, purpose: Purpose, ends: Instant) -> u32 {
        let seq = self.out.next_seq();
        self.pings.insert(Ping { seq, target, purpose, sent: self.now, ends });
        seq
    }
}
