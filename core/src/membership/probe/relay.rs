//! Indirect probes: pings that this node sends on behalf of other members (`docs/protocol.md`
//! §4.3).
//!
//! The request states the requester's remaining time. The nack is sent at 80 % of it, to arrive
//! before the requester's verdict. An ack after the nack is still forwarded, and counts.

use core::time::Duration;

use crate::membership::admission::addresses::Addresses;
use crate::membership::probe::awareness::Awareness;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Plane};
use crate::membership::shared::pings::{Purpose, Relay};
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::LOCAL;
use crate::membership::table::ring::Slot;
use crate::membership::{RELAYS_MAX, State};
use crate::time::Instant;
use crate::wire::datagram::{NACK_LEN, Run};

/// The window within which the timers of pings sent for other members are handled together, because
/// such requests can come in bursts.
const TOGETHER_WITHIN: Duration = Duration::from_millis(1);

/// Handles a PingReq: pings `target` on behalf of `speaker`, which has `budget_ms` left (§4.3.3).
/// Reports failure (a nack) at once if either is unknown, or too many such pings are open. A budget
/// of 0 requests no nack.
pub(crate) fn ask(
    cx: &mut Context<'_>,
    addresses: &mut Addresses,
    awareness: Awareness,
    speaker: &Speaker,
    seq: u32,
    target: Run,
    budget_ms: u32,
) {
    let table = cx.table;
    let Some(slot) = accepted_target(cx, speaker, target) else {
        cx.out.stats.relays_refused += 1;
        if budget_ms > 0 && addresses.take_answer(speaker, NACK_LEN) {
            cx.out.answer(speaker.reply, speaker.plane, Body::Nack { seq, subject: target });
        }
        return;
    };

    // §4.6: the later ack or nack is the one reply that an unverified requester may get.
    if !addresses.take_answer(speaker, NACK_LEN) {
        return;
    }
    if speaker.is_proven && table.get(slot).state == State::Left {
        // §4.11.8: the requester has missed that the target left, so send it the record.
        return cx.out.answer(speaker.reply, speaker.plane, Body::Claim(target.id));
    }

    // The requester's budget is capped, so that it cannot keep a relay open for long. The nack
    // comes at 80 % of the budget, to arrive before the requester's verdict.
    let interval = cx.config.probe_interval;
    let budget = Duration::from_millis(u64::from(budget_ms)).min(awareness.scale(interval));
    let nack_at = (budget_ms > 0).then(|| cx.now + budget * 4 / 5);
    let ends = cx.now + if budget_ms == 0 { interval } else { budget };
    let relay = Relay { asker: *speaker, asker_seq: seq, nack_at };
    let seq = cx.expect_ack(target, Purpose::Relay(relay.into()), ends);

    if speaker.is_proven {
        cx.out.ping(table, slot, seq, Plane::Datagram);
    } else {
        // §4.6: attach no rumours for an unverified requester, so that a forged request cannot
        // cause a ping that is longer than the request.
        cx.out.answer(table.destination(slot), Plane::Datagram, Body::Ping { seq, target });
    }
}

/// Returns the slot of `target` if this node will ping it for `speaker`. It serves only members,
/// and pings only members. Otherwise anyone could make this node send to any address.
fn accepted_target(cx: &Context<'_>, speaker: &Speaker, target: Run) -> Option<Slot> {
    let table = cx.table;
    let is_member =
        speaker.slot.is_some() && (speaker.is_proven || table.find_run(speaker.run).is_some());
    if !is_member {
        return None;
    }

    let slot = table.find_run(target).filter(|&slot| slot != LOCAL)?;
    (cx.pings.relays_len() < RELAYS_MAX).then_some(slot)
}

/// Forwards the ack of `subject` to the member that requested the ping, unless the deadline `ends`
/// has passed.
pub(crate) fn acked(cx: &mut Context<'_>, relay: &Relay, subject: Run, ends: Instant) {
    if ends >= cx.now {
        let ack = Body::AckFor { seq: relay.asker_seq, subject };
        cx.out.answer(relay.asker.reply, relay.asker.plane, ack);
    }
}

/// Sends the due nacks (reports of no ack) for pings made on behalf of other members, and removes
/// the expired pings.
pub(crate) fn pass(cx: &mut Context<'_>) {
    let soon = cx.now + TOGETHER_WITHIN;
    cx.pings.pass_relays(|relay, subject, ends| {
        let is_nacked = relay.nack_at.take_if(|at| *at <= soon).is_some();
        if is_nacked {
            let nack = Body::Nack { seq: relay.asker_seq, subject };
            cx.out.answer(relay.asker.reply, relay.asker.plane, nack);
        }
        // §4.6: an unverified requester gets one reply, so no ack after a nack.
        ends > soon && (relay.asker.is_proven || !is_nacked)
    });
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::membership::tests::bench::Bench;

    /// §4.3.3.
    #[test]
    fn an_ack_after_the_nack_is_passed_on() {
        let mut bench = Bench::new(2);
        let table = bench.claims.table();
        let run = table.run(1);
        let reply = table.destination(1);
        let target = table.run(2);
        let asker = Speaker { run, reply, plane: Plane::Datagram, slot: Some(1), is_proven: true };
        let addresses = &mut Addresses::default();
        let awareness = Awareness::new(8);
        ask(&mut bench.at(0), addresses, awareness, &asker, 7, target, 100);
        assert_matches!(bench.out.next().unwrap().body, Body::Ping { seq: 1, .. });
        pass(&mut bench.at(80));
        assert_matches!(bench.out.next().unwrap().body, Body::Nack { seq: 7, .. });
        let ping = bench.pings.answer(&Speaker { run: target, ..asker }, 1, target).unwrap();
        let Purpose::Relay(relay) = ping.purpose else { panic!("{ping:?}") };
        acked(&mut bench.at(90), &relay, target, ping.ends);
        assert_matches!(bench.out.next().unwrap().body, Body::AckFor { seq: 7, .. });
    }
}
