//! Checks that the model's merge does not depend on the order or repetition of claims (§4.2), and
//! that its preset is the product's. `membership_ops` compares all other rules with the machine.

use chinwag_core::rng::Rng;

use super::{Claim, Config, Details, Model, ModelOutcome, Origin, Own, Record, State, metadata};
use crate::forge::home;

/// The id of the member that all claims are about.
const SUBJECT: u64 = 2;
/// The subject's first epoch.
const EPOCH: u64 = 50;

/// The subject's epoch, incarnation, state and details. Timers, ages and accusers are left out,
/// because they depend on the order of claims.
type Belief = (u64, u32, State, Details);

fn belief(model: &Model) -> Belief {
    let Record { epoch, incarnation, state, details, .. } = model.records()[&SUBJECT].clone();
    (epoch, incarnation, state, details)
}

fn details(incarnation: u32) -> Details {
    let metadata = metadata::bytes(&[("incarnation", &incarnation.to_string())]);
    Details { incarnation, address: home(SUBJECT), versions: (1, 1), metadata }
}

/// Returns a claim with the details of its own incarnation.
fn claim(epoch: u64, incarnation: u32, state: State) -> Claim {
    Claim {
        id: SUBJECT,
        epoch,
        incarnation,
        state,
        accusers: if state == State::Suspect { vec![9] } else { Vec::new() },
        is_refused: false,
        is_own_word: false,
        age: None,
        details: Some(details(incarnation)),
    }
}

/// Returns a claim about the first epoch. Unless it is alive, its details may be older or missing.
/// A death is the member's own word, which counts at once (§4.16).
fn random_claim(rng: &mut Rng) -> Claim {
    let state = [State::Alive, State::Suspect, State::Dead, State::Left][rng.index(4)];
    let mut claim = claim(EPOCH, rng.below(3), state);
    claim.is_own_word = state == State::Dead;
    if state != State::Alive {
        claim.details = (rng.below(2) == 0).then(|| details(rng.below(claim.incarnation + 1)));
    }
    if state == State::Suspect {
        claim.accusers = (0..rng.below(3)).map(|_| u64::from(20 + rng.below(4))).collect();
    }
    claim
}

/// Returns a claim about one of three epochs, with the details and age that an unknown run needs.
fn random_complete_claim(rng: &mut Rng) -> Claim {
    let claim = random_claim(rng);
    Claim {
        epoch: EPOCH + u64::from(rng.below(3)),
        age: (!claim.state.is_live()).then_some(1),
        details: claim.details.or_else(|| Some(details(claim.incarnation))),
        ..claim
    }
}

fn empty_model() -> Model {
    Model::new(Config::lan(), Own::new(1, 1_000, home(1)))
}

/// Returns a model that knows the subject as alive.
fn model_with_subject() -> Model {
    let mut model = empty_model();
    let outcome = model.hear(0, &claim(EPOCH, 0, State::Alive), Origin::Gossip);
    assert_eq!(outcome, ModelOutcome::Changed);
    model
}

/// Returns the belief after `claims`. In each address check, only the claimed run answers (§4.9).
fn belief_after<'a>(mut model: Model, claims: impl IntoIterator<Item = &'a Claim>) -> Belief {
    for claim in claims {
        model.hear(0, claim, Origin::Gossip);
        let pending: Vec<_> = model.kept().map(|(run, _)| run).collect();
        for run in pending {
            model.decide(0, run, model.verdict(run, Some(true), Some(false)));
        }
    }
    belief(&model)
}

fn permutations(claims: &[Claim]) -> Vec<Vec<Claim>> {
    if claims.len() <= 1 {
        return vec![claims.to_vec()];
    }
    let mut all = Vec::new();
    for at in 0..claims.len() {
        let mut rest = claims.to_vec();
        let first = rest.remove(at);
        for mut order in permutations(&rest) {
            order.insert(0, first.clone());
            all.push(order);
        }
    }
    all
}

/// Applies each order of `claims` twice to a copy of `model`, and returns the distinct beliefs.
fn beliefs_in_any_order(model: &Model, claims: &[Claim]) -> Vec<Belief> {
    let mut beliefs = Vec::new();
    for order in permutations(claims) {
        let belief = belief_after(model.clone(), order.iter().chain(&order));
        if !beliefs.contains(&belief) {
            beliefs.push(belief);
        }
    }
    beliefs
}

#[test]
fn the_order_of_claims_about_a_run_does_not_matter() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let claims: Vec<Claim> = (0..5).map(|_| random_claim(&mut rng)).collect();
        let beliefs = beliefs_in_any_order(&model_with_subject(), &claims);
        assert_eq!(beliefs.len(), 1, "seed {seed}: {claims:#?} {beliefs:#?}");
        let greatest = claims.iter().map(Claim::rank).max();
        assert_eq!(Some((beliefs[0].1, beliefs[0].2)), greatest, "seed {seed}");
    }
}

#[test]
fn the_order_of_claims_about_runs_does_not_matter_if_each_has_details() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let claims: Vec<Claim> = (0..5).map(|_| random_complete_claim(&mut rng)).collect();
        let beliefs = beliefs_in_any_order(&empty_model(), &claims);
        assert_eq!(beliefs.len(), 1, "seed {seed}: {claims:#?} {beliefs:#?}");
    }
}

/// Checks the two cases in which the protocol depends on the order of claims. They also show that
/// the tests above can fail.
#[test]
fn where_the_order_matters() {
    // §4.5.1: a claim of death makes a live member suspect, but an unknown member dead.
    let dead = Claim { age: Some(1), ..claim(EPOCH, 0, State::Dead) };
    let beliefs = beliefs_in_any_order(&empty_model(), &[claim(EPOCH, 0, State::Alive), dead]);
    let states: Vec<State> = beliefs.iter().map(|belief| belief.2).collect();
    assert_eq!(states, [State::Suspect, State::Dead]);

    // §4.2: a claim without details counts only if its run is already known.
    let alive = claim(EPOCH + 1, 0, State::Alive);
    let suspect = Claim { details: None, ..claim(EPOCH + 1, 1, State::Suspect) };
    let after = |claims: [&Claim; 2]| belief_after(model_with_subject(), claims);
    assert_eq!(after([&alive, &suspect]), (EPOCH + 1, 1, State::Suspect, details(0)));
    assert_eq!(after([&suspect, &alive]), (EPOCH + 1, 0, State::Alive, details(0)));
}

#[test]
fn the_preset_is_that_of_the_product() {
    let (model, lan) = (Config::lan(), chinwag_core::membership::Config::lan());
    assert_eq!(u128::try_from(model.pause_forgiven), Ok(lan.pause_forgiven.as_nanos()));
    assert_eq!(model.suspicion_max_mult, lan.suspicion_max_mult);
    assert_eq!(u128::try_from(model.probe_timeout_max), Ok(lan.probe_timeout_max.as_nanos()));
}
