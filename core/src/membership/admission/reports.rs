//! Events about ids that two runs claim, emitted once in a while (`docs/protocol.md` §4.9.2).

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::membership::shared::context::Context;
use crate::membership::table::LOCAL;
use crate::membership::{CHECKS_MAX, CONFLICT_QUIET, Event};
use crate::time::Instant;
use crate::wire::datagram::Run;

/// Runs at addresses, whether their end was waited for, and when each was reported.
#[derive(Debug, Default)]
pub(crate) struct Reports(Vec<((Run, SocketAddr, bool), Instant)>);

impl Reports {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Somebody says that another live node claims an id, or that an earlier run of it is waited
    /// for. An event and nothing more: it proves nothing.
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

    /// A member says over its connection that it does not reach this node at `addr`.
    pub(crate) fn hear_unreached(&mut self, cx: &mut Context<'_>, addr: SocketAddr) {
        let (table, own) = (cx.table, cx.table.run(LOCAL));
        if addr == table.addr(LOCAL) && !table.has_left() && self.is_news(cx.now, own, addr, true) {
            cx.out.emit(Event::Unreached { addr });
        }
    }

    /// Reports that `rival` claims the id of a run that is elsewhere, unless that was reported a
    /// moment ago. Returns whether it is news.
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

    /// Whether a rival has to be reported now, or a predecessor to be asked: that was not so within
    /// the last [`CONFLICT_QUIET`].
    pub(crate) fn is_news(
        &mut self,
        now: Instant,
        run: Run,
        addr: SocketAddr,
        is_awaited: bool,
    ) -> bool {
        let what = (run, addr, is_awaited);
        let known = self.0.iter().position(|&(known, _)| known == what);
        if known.is_some_and(|at| now.since(self.0[at].1) < CONFLICT_QUIET) {
            return false;
        }
        // It takes its own place, or that of the oldest.
        if let Some(at) = known.or((self.0.len() >= CHECKS_MAX).then_some(0)) {
            self.0.remove(at);
        }
        self.0.push((what, now));
        true
    }
}
