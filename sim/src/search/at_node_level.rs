//! `node::run` and `node::run_with`, which programs of earlier releases call.

use crate::base::choices::{Choices, Seeded};
use crate::search::run::{self, Level, RunOutcome, Scenario};

/// Runs `scenario` under its seed at node level, ignoring its `level` field.
pub fn run(scenario: &Scenario) -> RunOutcome {
    run_with(scenario, Box::new(Seeded::new(scenario.seed)))
}

/// Runs `scenario` at node level, with `choices` instead of the random choices of its seed.
pub fn run_with(scenario: &Scenario, choices: Box<dyn Choices>) -> RunOutcome {
    run::run_with(&Scenario { level: Level::Node, ..scenario.clone() }, choices)
}
