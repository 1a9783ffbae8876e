//! Compares `membership::claims::Claims` with [`model::Model`] under claims, accusations and time.
//! A claim is a statement about one member's state.
//!
//! `membership_ops` compares a whole node with the same model. This module leaves out payloads,
//! pings and table exchanges, so any difference lies in the merge rules.

use std::time::Duration;

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::Config;
use chinwag_core::membership::fuzzing::{Machine, Origin};
use chinwag_core::time::Instant;

use crate::forge::{self, CLUSTER, WALL_START, home};
use crate::input::Input;
use crate::membership_ops::beliefs;
use crate::model::{self, Model, ModelOutcome, Own};
use crate::{log, packet};

/// The most steps that one input runs.
const STEPS_MAX: usize = 250;
/// The id of the node under test.
const OWN: u64 = 1;

/// Counts of the events in one run, so that a test can check that its inputs reach the rules.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reached {
    /// Claims that changed a record.
    pub applied: u64,
    /// Claims that wait for an answer.
    pub waiting: u64,
    /// Claims that were applied as the result of an address check.
    pub decided: u64,
    /// Claims about the node itself that it refuted.
    pub refuted: u64,
}

/// Runs the configuration and the steps that `data` encodes.
///
/// # Panics
/// If machine and model disagree.
pub fn run(data: &[u8]) -> Reached {
    let mut input = Input::new(data);
    let flags = input.u8();
    let config = Config {
        cluster: CLUSTER.into(),
        suspicion_max_mult: 1 + u32::from(flags >> 4 & 3) * 2,
        confirmations: usize::from(flags >> 2 & 3),
        second_hand_deaths_doubted: flags & 1 == 0,
        refusals: flags & 2 == 0,
        tombstone_lifetime: Duration::from_secs(120),
        tombstones_max: 16,
        ..Config::lan()
    };
    let epoch = Epoch::at(WALL_START);
    let mut model = Model::new(beliefs::config(&config), Own::new(OWN, epoch.get(), home(OWN)));
    let mut machine = Machine::new(config, NodeId::new(OWN), epoch, home(OWN), u64::from(flags));
    let (mut now, mut reached) = (Instant::from_nanos(1_000_000_000), Reached::default());
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        match input.u8() % 16 {
            0..=10 => hear(&mut input, &mut machine, &mut model, now, &mut reached),
            11 | 12 => {
                let id = forge::id(&mut input);
                if let Some(member) = machine.get(NodeId::new(id)).filter(|_| id != OWN) {
                    let witnesses: Vec<u64> =
                        (0..input.u8() % 3).map(|_| forge::id(&mut input)).collect();
                    let ids: Vec<NodeId> = witnesses.iter().copied().map(NodeId::new).collect();
                    machine.accuse(now, member.id, &ids);
                    let life = (id, member.epoch.get(), member.incarnation.get());
                    model.accuse(nanos(now), life, &witnesses);
                }
            }
            _ => {
                now = now + Duration::from_millis(u64::from(input.u16()));
                machine.pass(now);
                model.pass(nanos(now), 0);
            }
        }
        beliefs::settle(&machine, &mut model, nanos(now));
        beliefs::agree(&machine, &model);
    }
    reached
}

fn nanos(now: Instant) -> model::Nanos {
    now.as_nanos().into()
}

fn hear(
    input: &mut Input<'_>,
    machine: &mut Machine,
    model: &mut Model,
    now: Instant,
    reached: &mut Reached,
) {
    let claim = forge::claim(input);
    let (origin, as_model) = match input.u8() % 8 {
        0..=3 => (Origin::Gossip, model::Origin::Gossip),
        4 => (Origin::Link, model::Origin::Link),
        5 => (Origin::Transfer, model::Origin::Transfer),
        6 => (Origin::MemberTransfer, model::Origin::MemberTransfer),
        _ => (Origin::FirstHand, model::Origin::FirstHand),
    };
    // Some claims that a member is alive arrive as if an address check had confirmed them.
    let (origin, as_model) = match input.u8() % 4 {
        0 if claim.state == 0 => (Origin::Decided, model::Origin::Decided),
        _ => (origin, as_model),
    };
    let is_own = claim.about.id == OWN;
    let heard = machine.hear(now, &packet::claim_bytes(&claim), origin);
    let outcome = model.hear(nanos(now), &beliefs::claim(&claim), as_model);
    log(|| format!("{origin:?} {claim:?}\n  {heard:?}\n  {outcome:?}"));
    let Some(heard) = heard else {
        assert_eq!(outcome, ModelOutcome::Malformed, "§2.5: {claim:?} cannot be read");
        return;
    };
    assert_ne!(outcome, ModelOutcome::Malformed, "§2.5: {claim:?} can be read");
    let is_refuted = matches!(outcome, ModelOutcome::Refuted | ModelOutcome::MovedOn);
    assert_eq!(heard.is_refuted, is_refuted, "§4.2: {claim:?}, {outcome:?}");
    assert_eq!(heard.waits, outcome == ModelOutcome::Waits, "§4.9: {claim:?}, {outcome:?}");
    if !is_own && outcome == ModelOutcome::Changed {
        assert!(heard.is_applied, "§4.2: {claim:?} changes something");
    }
    reached.applied += u64::from(heard.is_applied);
    reached.decided += u64::from(origin == Origin::Decided && heard.is_applied);
    reached.waiting += u64::from(heard.waits);
    reached.refuted += u64::from(heard.is_refuted);
}
