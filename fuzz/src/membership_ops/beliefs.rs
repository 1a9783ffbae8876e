//! Conversions between machine and model, and the comparison of their member tables.

use std::collections::BTreeMap;

use chinwag_core::id::NodeId;
use chinwag_core::membership::{Config, Member, Membership, State, Stats};

use crate::coverage::Doubt;
use crate::model::{self, Choice, Model, ModelOutcome, Nanos};
use crate::packet;

/// Ids below this are always compared, in addition to those that the model knows.
const IDS: u64 = 20;

/// Converts the machine's configuration to the model's.
pub(super) fn config(config: &Config) -> model::Config {
    let nanos = |time: std::time::Duration| i128::try_from(time.as_nanos()).unwrap_or(i128::MAX);
    model::Config {
        pause_forgiven: nanos(config.pause_forgiven),
        suspicion_max_mult: config.suspicion_max_mult,
        probe_timeout_max: nanos(config.probe_timeout_max),
        confirmations: config.confirmations,
        refusals: config.refusals,
        tombstone_lifetime: nanos(config.tombstone_lifetime),
        tombstones_max: config.tombstones_max,
        ..model::Config::lan()
    }
}

/// Converts a decoded claim to the model's type.
pub(super) fn claim(claim: &packet::Claim) -> model::Claim {
    let details = claim.details.as_ref().map(|details| model::Details {
        incarnation: details.incarnation,
        address: details.addr,
        versions: (details.versions >> 4, details.versions & 15),
        metadata: details.metadata.clone(),
    });
    model::Claim {
        id: claim.about.id,
        epoch: claim.about.epoch,
        incarnation: claim.incarnation,
        state: [model::State::Alive, model::State::Suspect, model::State::Dead, model::State::Left]
            [usize::from(claim.state)],
        accusers: claim.accusers.clone(),
        is_refused: claim.state == 2 && claim.cause == Some(1),
        is_own_word: claim.state == 2
            && matches!(claim.cause, Some(4..=6))
            && claim.accusers == [claim.about.id],
        age: claim.age.map(u64::from),
        details,
    }
}

/// Returns the state of member `id` in the machine's table.
pub(super) fn doubt(machine: &Membership, id: u64) -> Doubt {
    match machine.get(NodeId::new(id)).map(|member| member.state) {
        None => Doubt::Unknown,
        Some(State::Alive) => Doubt::Alive,
        Some(State::Suspect) => Doubt::Suspect,
        Some(State::Dead) => Doubt::Dead,
        Some(State::Left) => Doubt::Left,
    }
}

/// Returns the state of each id below `IDS` in the machine's table.
pub(super) fn doubts(machine: &Membership) -> BTreeMap<u64, Doubt> {
    (0..IDS).map(|id| (id, doubt(machine, id))).collect()
}

/// Copies from the machine to the model the outcomes that the protocol leaves open.
pub(super) fn settle(machine: &Membership, model: &mut Model, now: Nanos) {
    let mut seen = Vec::new();
    loop {
        let next = model
            .open()
            .iter()
            .map(|(&id, &choice)| (id, choice))
            .find(|open| !seen.contains(open));
        let Some((id, choice)) = next else { return };
        seen.push((id, choice));
        let member = machine.get(NodeId::new(id));
        let has_happened = match choice {
            Choice::Forgotten => member.is_none(),
            // Another run may have taken its place since.
            Choice::Dies => member.is_none_or(|member| {
                let known = model.records().get(&id).map(|record| record.epoch);
                member.state == State::Dead || Some(member.epoch.get()) != known
            }),
        };
        model.settle(now, id, has_happened);
    }
}

/// Panics unless machine and model have the same record of every member.
pub(super) fn agree(machine: &Membership, model: &Model) {
    let own = machine.local();
    let expected = model.own();
    let is_same = own.epoch.get() == expected.epoch
        && own.incarnation.get() == expected.incarnation
        && own.state == state(expected.state)
        && own.addr == expected.address
        && same_metadata(&own, &expected.metadata);
    assert!(is_same, "§4.2: of itself the machine says\n  {own:?}\nand the text\n  {expected:?}");
    for id in (0..IDS).chain(model.records().keys().copied().filter(|&id| id >= IDS)) {
        let (member, record) = (machine.get(NodeId::new(id)), model.records().get(&id));
        let is_same = id == own.id.get()
            || match (&member, record) {
                (None, None) => true,
                (Some(member), Some(record)) => {
                    member.epoch.get() == record.epoch
                        && member.incarnation.get() == record.incarnation
                        && member.state == state(record.state)
                        && member.addr == record.details.address
                        && same_metadata(member, &record.details.metadata)
                }
                _ => false,
            };
        assert!(is_same, "§4: of {id} the machine holds\n  {member:?}\nand the text\n  {record:?}");
    }
    let live = model.records().values().filter(|record| record.state.is_live()).count();
    let gone = model.records().len() - live;
    let counts = (machine.live_count(), machine.sizes().tombstones);
    assert_eq!(counts, (live, gone), "§4.1: counts are exact");
}

/// Panics unless the machine's counters have changed since `before` as the model's `outcome` of
/// `claim` requires.
pub(super) fn agree_on_outcome(
    machine: &Membership,
    before: &Stats,
    claim: &packet::Claim,
    outcome: ModelOutcome,
) {
    let after = machine.stats();
    let is_malformed = self::claim(claim).malformed();
    assert_eq!(after.malformed > before.malformed, is_malformed, "§2.5: {claim:?}");
    // A claim in the last epoch cannot be refuted, so it is counted as refused too.
    let is_refuted =
        after.refutations > before.refutations && after.updates_refused == before.updates_refused;
    let must_refute = matches!(outcome, ModelOutcome::Refuted | ModelOutcome::MovedOn);
    assert_eq!(is_refuted, must_refute, "§4.2: {claim:?}, {outcome:?}");
    let is_applied = after.updates_applied > before.updates_applied;
    assert!(is_applied || outcome != ModelOutcome::Changed, "§4.2: {claim:?} changes a record");
}

fn state(state: model::State) -> State {
    match state {
        model::State::Alive => State::Alive,
        model::State::Suspect => State::Suspect,
        model::State::Dead => State::Dead,
        model::State::Left => State::Left,
    }
}

fn same_metadata(member: &Member, expected: &[u8]) -> bool {
    let pairs: Vec<(String, String)> =
        member.metadata.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    model::metadata::pairs(expected) == Some(pairs)
}
