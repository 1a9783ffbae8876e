//! [`Outage`]: finds killed members whose observers reach no verdict, as when these were killed too
//! (`docs/protocol.md` §4.15.10).
//!
//! ```text
//! no verdict ──> roll call ──> suspected ──no refutation──> dialled ──refused, silent──> dead
//! ```
//!
//! The suspicion takes the place of the votes. It is gossiped, so any member that still reaches the
//! suspect makes it refute in time.
//!
//! A firewall that rejects all of this node's traffic makes every member look killed. So a refusal
//! counts only after a sign that packets of other hosts arrive: a member's answer, or the orderly
//! close of a connection. A kernel closes a killed process's connections in that way, unless they
//! hold unread input. A firewall can only reset them.

use alloc::collections::VecDeque;
use core::net::IpAddr;

use crate::id::NodeId;
use crate::membership::State;
use crate::membership::crash::refusals::{CASE_LIFETIME, CASES_MAX};
use crate::membership::shared::context::Context;
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::LOCAL;
use crate::membership::table::ring::Slot;
use crate::membership::types::member::Rank;
use crate::time::Instant;

/// The state of the search for members that crashed together with the nodes that watch them.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    /// The start of the latest search. Suspects are collected for `CASE_LIFETIME` from then.
    began: Option<Instant>,
    /// The latest time at which this node counts as reachable by any member, including members on
    /// its own host.
    reached_by_any: Instant,
    /// The latest time at which this node counts as reachable by a member on another host.
    reached_from_outside: Instant,
    /// The suspects that still have time to refute, earliest first.
    waiting: VecDeque<Suspect>,
}

#[derive(Debug)]
struct Suspect {
    id: NodeId,
    /// The suspected epoch and incarnation.
    rank: Rank,
    dial_at: Instant,
}

impl Outage {
    #[inline]
    pub(crate) fn due(&self) -> Option<Instant> {
        self.waiting.front().map(|suspect| suspect.dial_at)
    }

    /// Begins a search for crashed members, or prolongs the present one. Acks and nacks from before
    /// now no longer prove that this node is reachable.
    pub(crate) fn begin(&mut self, cx: &Context<'_>) {
        self.began = Some(cx.now);
        for (slot, record) in cx.table.iter() {
            if record.state == State::Suspect {
                self.handle_suspected(cx, slot);
            }
        }
    }

    /// Ends the search after a pause of the local node, and forgets that the node was reachable.
    pub(crate) fn abandon(&mut self) {
        *self = Self::default();
    }

    #[inline]
    fn is_searching(&self, now: Instant) -> bool {
        self.began.is_some_and(|began| now < began + CASE_LIFETIME)
    }

    /// Schedules the dial of the suspect in `slot`, if a search is under way.
    pub(crate) fn handle_suspected(&mut self, cx: &Context<'_>, slot: Slot) {
        if self.is_searching(cx.now) && self.waiting.len() < CASES_MAX {
            let record = cx.table.get(slot);
            let dial_at = cx.now + cx.config.probe_timeout_max;
            self.waiting.push_back(Suspect { id: record.id, rank: record.rank(), dial_at });
        }
    }

    /// Records an ack or a nack of `speaker`, if that is a live member.
    #[inline]
    pub(crate) fn handle_answer(&mut self, cx: &Context<'_>, speaker: &Speaker) {
        if self.is_searching(cx.now)
            && speaker.is_proven
            && let Some(slot) = cx.table.find_live(speaker.run)
        {
            self.note_reached(cx, cx.table.addr(slot).ip(), cx.now);
        }
    }

    /// Records that a member on `host` has closed its connection without a reset, which proves that
    /// packets from `host` arrive. The proof stays valid for `probe_timeout_max`, because the
    /// search for crashed members begins only after the close.
    pub(crate) fn handle_closed(&mut self, cx: &Context<'_>, host: IpAddr) {
        self.note_reached(cx, host, cx.now + cx.config.probe_timeout_max);
    }

    fn note_reached(&mut self, cx: &Context<'_>, host: IpAddr, until: Instant) {
        self.reached_by_any = self.reached_by_any.max(until);
        if host != cx.table.addr(LOCAL).ip() {
            self.reached_from_outside = self.reached_from_outside.max(until);
        }
    }

    /// Returns the next suspect to dial, which is one that has not refuted in time. Skips a suspect
    /// if this host's own firewall could be the cause of a refused dial.
    pub(crate) fn poll_suspect(&mut self, cx: &Context<'_>) -> Option<Slot> {
        while self.due().is_some_and(|due| due <= cx.now) {
            let Suspect { id, rank, .. } = self.waiting.pop_front()?;
            if let Some(slot) = cx.table.find(id)
                && cx.table.get(slot).rank() == rank
                && self.trusts_refusal(cx, cx.table.addr(slot).ip())
            {
                return Some(slot);
            }
        }
        None
    }

    /// Returns whether a refused dial to `host` is evidence of a crash. It is not if this host's
    /// own firewall may be rejecting all traffic.
    fn trusts_refusal(&self, cx: &Context<'_>, host: IpAddr) -> bool {
        // Packets from a member on this host do not cross the firewall, so they do not prove that
        // other hosts are reachable.
        let is_own_host = host == cx.table.addr(LOCAL).ip();
        let reached = if is_own_host { self.reached_by_any } else { self.reached_from_outside };
        self.began.is_some_and(|began| reached >= began)
    }
}
