//! Table exchanges and transfers (`docs/protocol.md` §4.7).

use alloc::vec::Vec;

use crate::membership::state::context::Context;
use crate::membership::state::outbox::Destination;
use crate::membership::state::parts::Parts;
use crate::membership::state::ring::Slot;
use crate::membership::state::table::LOCAL;
use crate::time::Instant;
use crate::wire::datagram::encode;

/// An exchange this node began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(crate) number: u32,
    pub(crate) to: Destination,
    pub(crate) ends: Instant,
    /// The table version when it began: what was learnt since is not sent back.
    pub(crate) version: u64,
    /// Claims taken before it began, to find out whether it has taught anything.
    pub(crate) applied: u64,
    pub(crate) is_joining: bool,
}

/// Who asks for the table, and in which exchange of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    pub(crate) to: Destination,
    pub(crate) exchange: u32,
    pub(crate) is_joining: bool,
}

/// A part of the table on its way to a peer.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: Destination,
    pub(crate) exchange: u32,
    pub(crate) parts: Parts,
    pub(crate) cursor: Slot,
    pub(crate) is_reply: bool,
    /// Records changed after this table version are left out.
    pub(crate) version_max: u64,
    /// Whether the dead and the left go along.
    pub(crate) has_tombstones: bool,
    /// Whether the receiver has to pass the run of its id that is held here (§4.9.2).
    pub(crate) is_passed: bool,
}

impl Transfer {
    /// All that is in `parts`, for an asker.
    pub(crate) const fn reply(asker: Asker, parts: Parts) -> Self {
        Self {
            to: asker.to,
            exchange: asker.exchange,
            parts,
            cursor: LOCAL,
            is_reply: true,
            version_max: u64::MAX,
            has_tombstones: !asker.is_joining,
            is_passed: false,
        }
    }

    /// Writes the record under the cursor, if it is part of the transfer. A claim about the
    /// receiver itself always is: a node that comes back has to learn what is said of it. If the
    /// held run of the receiver's id is over, and the receiver has to pass it, the claim is that
    /// the run is dead (§4.9.2).
    pub(crate) fn write_record(&self, cx: &Context<'_>, buf: &mut Vec<u8>) {
        let Some(record) = cx.table.try_get(self.cursor) else { return };
        let is_receiver = self.to.id == Some(record.id);
        let is_wanted = record.state.is_live() || self.has_tombstones || is_receiver;
        if !is_wanted || !self.parts.has(record.id) || record.changed > self.version_max {
            return;
        }
        if self.is_passed && is_receiver {
            encode::over(buf, cx.table.run(self.cursor), record.incarnation);
        } else {
            cx.claims.write_record(self.cursor, cx.now, true, buf);
        }
    }
}
