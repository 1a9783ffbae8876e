//! [`Context`]: what every part of the machine works with.

use crate::membership::Config;
use crate::membership::claims::Claims;
use crate::membership::shared::outbox::{Body, Intent, Outbox, Plane};
use crate::membership::shared::pings::{Ping, Pings, Purpose};
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::datagram::Run;

/// What a part is given with an input: it has no clock, configuration or chance of its own, reads
/// what is believed of the members, writes into the outbox, and enters its pings.
pub(crate) struct Context<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) rng: &'a mut Rng,
    pub(crate) claims: &'a Claims,
    pub(crate) table: &'a Table,
    pub(crate) out: &'a mut Outbox,
    pub(crate) pings: &'a mut Pings,
}

/// The [`Context`] of a machine at `now`. A method would borrow the parts too, hence a macro.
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
    /// Sends `body` to the member in `slot`, without rumours: it is probably gone, and they would
    /// count as sent.
    pub(crate) fn send_alone(&mut self, slot: Slot, body: Body) {
        let intent = Intent::to_member(self.table, slot, Plane::Datagram, body);
        self.out.send(Intent { carries_rumors: false, ..intent });
    }

    /// Enters a ping that is sent now and waits until `ends`. Returns its number.
    pub(crate) fn expect_ack(&mut self, target: Run, purpose: Purpose, ends: Instant) -> u32 {
        let seq = self.out.next_seq();
        self.pings.insert(Ping { seq, target, purpose, sent: self.now, ends });
        seq
    }
}
