//! Rate-limited events about identity: conflicts between two runs of one id, and unreachable
//! addresses (`docs/protocol.md` §4.9.2).

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::membership::shared::context::Context;
use crate::membership::table::LOCAL;
use crate::membership::{CHECKS_MAX, CONFLICT_QUIET, Event};
use crate::time::Instant;
use crate::wire::datagram::Run;

/// The recent reports of id conflicts and address problems, oldest first, kept to suppress repeats.
/// Each has a key (the process, its address, and `false` for a conflict or `true` for any other
/// report) and the time of the report.
#[derive(Debug, Default)]
pub(crate) struct Reports(Vec<((Run, SocketAddr, bool), Instant)>);

impl Reports {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Handles a peer's Conflict message, which says that `rival` at `addr` has the local node's
    /// id. Emits `Waiting` if `is_awaited` (the cluster waits for that run to die), and otherwise
    /// `Conflict`. Changes no record, because the message proves nothing.
    pub(crate) fn hear_conflict(
        &mut self,
        cx: &mut Context<'_>,
        rival: Run,
        addr: SocketAddr,
        is_awaited: bool,
    ) {
        let own_addr = cx.table.addr(LOCAL);
        if rival.id != cx.table.local().id || addr == own_addr || cx.table.has_left() {
            return;
        }
        if !is_awaited {
            self.conflict(cx, rival, own_addr, addr);
        } else if self.is_news(cx.now, rival, addr, true) {
            cx.out.emit(Event::Waiting { addr });
        }
    }

    /// Handles a member's report that it cannot reach the local node at `addr`. Emits a
    /// rate-limited `Unreached` event if that is still the advertised address.
    pub(crate) fn hear_unreached(&mut self, cx: &mut Context<'_>, addr: SocketAddr) {
        let table = cx.table;
        let own = cx.table.run(LOCAL);
        if addr == table.addr(LOCAL) && !table.has_left() && self.is_news(cx.now, own, addr, true) {
            cx.out.emit(Event::Unreached { addr });
        }
    }

    /// Emits a `Conflict` event: the process `rival`, at `other`, claims the id of the node at
    /// `known`. Returns `false` and emits nothing if the same conflict was reported recently.
    pub(crate) fn conflict(
        &mut self,
        cx: &mut Context<'_>,
        rival: Run,
        known: SocketAddr,
        other: SocketAddr,
    ) -> bool {
        let is_news = self.is_news(cx.now, rival, other, false);
        if is_news {
            cx.out.emit(Event::Conflict { id: rival.id, known, other });
        }
        is_news
    }

    /// Returns `true`, and records the time, unless the same `run`, `addr` and `is_awaited` were
    /// recorded within the last [`CONFLICT_QUIET`]. This rate-limits events and checks.
    /// `is_awaited` only separates conflicts (`false`) from other reports.
    pub(crate) fn is_news(
        &mut self,
        now: Instant,
        run: Run,
        addr: SocketAddr,
        is_awaited: bool,
    ) -> bool {
        let key = (run, addr, is_awaited);
        let known = self.0.iter().position(|&(known, _)| known == key);
        if let Some(at) = known {
            let (_, reported) = self.0[at];
            if now.since(reported) < CONFLICT_QUIET {
                return false;
            }
        }

        // The new entry replaces its own expired one, or the oldest if the list is full.
        if let Some(at) = known.or((self.0.len() >= CHECKS_MAX).then_some(0)) {
            self.0.remove(at);
        }
        self.0.push((key, now));
        true
    }
}
