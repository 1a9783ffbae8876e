//! Pings of dead members, which may be alive beyond a partition (`docs/protocol.md` §4.8.2).
//!
//! The pings become rarer as a death ages, because another node may have the address by then. They
//! never stop, because two parts of a cluster may have no seed in common.

use core::time::Duration;

use crate::membership::Cause;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::Plane;
use crate::membership::shared::pings::Purpose;
use crate::membership::table::ring::Slot;
use crate::membership::types::since::jitter;
use crate::time::{Instant, nanos};

/// The number of `reconnect_interval`s after its death for which a member that fell silent is
/// pinged at the full rate, in case it is back: five minutes in the preset `lan`.
const FRESH_IF_SILENT: u32 = 150;
/// The number of `reconnect_interval`s for which a member whose process is known to have ended is
/// pinged at the full rate: one minute in `lan`. Only a new process can answer there.
const FRESH_IF_ENDED: u32 = 30;
/// The maximum number of dead members drawn for a ping in one interval.
pub(crate) const DRAWS_MAX: usize = 8;
/// The number of dead members per random pick: each `reconnect_interval` picks one candidate to
/// ping for every this many.
const DEAD_PER_DRAW: usize = 8;
/// The approximate limit on the nodes that ping one dead member per interval, in a cluster of any
/// size.
const PINGERS_MAX: usize = 8;

/// The timer that pings dead members, to find those that are alive again.
#[derive(Debug, Default)]
pub(crate) struct Reconnect {
    /// The time of the next pings; `None` while the table has no dead member.
    at: Option<Instant>,
}

impl Reconnect {
    pub(crate) const fn due(&self) -> Option<Instant> {
        self.at
    }

    /// Arms the timer for pinging dead members, unless it is armed. Disarms it if no member is dead
    /// or the local node has left.
    pub(crate) fn arm(&mut self, cx: &mut Context<'_>) {
        if cx.table.dead_count() == 0 || cx.table.has_left() {
            self.at = None;
        } else if self.at.is_none() {
            let interval = cx.config.reconnect_interval;
            self.at = Some(cx.now + interval / 2 + jitter(cx.rng, interval));
        }
    }

    /// Pings some random dead members with the claim that they are dead, which a live one refutes.
    /// Re-arms the timer.
    pub(crate) fn pass(&mut self, cx: &mut Context<'_>) {
        self.at = None;
        self.arm(cx);
        for draw in 0..cx.table.dead_count().div_ceil(DEAD_PER_DRAW).min(DRAWS_MAX) {
            let Some(slot) = cx.table.random_dead(cx.rng) else { return };
            // After the first draw, a member is pinged only if it may be beyond a partition. A
            // single draw would rarely find such a member among many that are really dead.
            if (draw == 0 || may_be_split_off(cx, slot)) && is_tried(cx, slot) {
                let seq =
                    cx.expect_ack(cx.table.run(slot), Purpose::Reconnect, Instant::FAR_FUTURE);
                cx.out.ping(cx.table, slot, seq, Plane::Datagram);
            }
        }
    }
}

/// Returns whether the process of the dead member in `slot` may still be running: it did not die by
/// refused connections, a restart or an eviction.
fn is_silent(cx: &Context<'_>, slot: Slot) -> bool {
    let cause = cx.table.death(slot).map(|death| death.cause);
    !matches!(cause, Some(Cause::Refused | Cause::Superseded | Cause::Evicted))
}

fn fresh_for(cx: &Context<'_>, slot: Slot) -> Duration {
    let intervals = if is_silent(cx, slot) { FRESH_IF_SILENT } else { FRESH_IF_ENDED };
    cx.config.reconnect_interval.saturating_mul(intervals)
}

fn age(cx: &Context<'_>, slot: Slot) -> Duration {
    cx.table.gone_since(slot).map_or(Duration::ZERO, |since| since.age(cx.now))
}

/// Returns whether the dead member in `slot` may be beyond a partition: it fell silent, and did so
/// recently.
fn may_be_split_off(cx: &Context<'_>, slot: Slot) -> bool {
    is_silent(cx, slot) && age(cx, slot) <= fresh_for(cx, slot)
}

/// Decides at random whether to ping the dead member in `slot`. The chance falls with the square of
/// the death's age, and with the number of nodes that may ping it too.
fn is_tried(cx: &mut Context<'_>, slot: Slot) -> bool {
    let fresh = nanos(fresh_for(cx, slot));
    let age = nanos(age(cx, slot));
    let pingers = cx.table.dead_count() * PINGERS_MAX;
    let members = cx.claims.cluster_size();

    // In a large cluster, only about `PINGERS_MAX` nodes ping each dead member in an interval.
    let is_pinger = members <= pingers || cx.rng.index(members) < pingers;
    if !is_pinger {
        return false;
    }
    // Two draws, each with the chance `fresh / age`, give the square.
    age <= fresh || (0..2).all(|_| cx.rng.below_u64(age) < fresh)
}
