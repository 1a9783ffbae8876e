//! The calm after the faults: with no help, all views must become the truth, and stay so.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use chinwag_core::membership::Config;

use super::agreement::HostView;
use super::deaths::{converges_within, seconds};
use super::groups::groups;
use super::oracles::Oracles;
use super::views::id;
use super::{Check, Violation};
use crate::base::clock::nanos;
use crate::fault::Plan;
use crate::network::{AddressBook, FIRST_PORT};

/// How often convergence is looked for, nanoseconds.
const LOOK_EVERY: u64 = 100_000_000;

/// A cluster of either level. Times are true nanoseconds.
pub(crate) trait Simulation {
    type View: HostView;
    /// So long the cluster must stay as it is once it has converged in the calm.
    const STAYS_FOR: u64;

    fn now(&self) -> u64;
    /// Runs up to and including `until`.
    fn run_until(&mut self, until: u64) -> Check;
    fn oracles(&mut self) -> &mut Oracles;
    /// Returns the nodes that are up, stay, and can be reached as far as their own host goes.
    fn well_views(&self) -> Vec<(u32, &Self::View)>;
    /// Returns [`Oracles::unconverged`] of the well.
    fn unconverged(&self) -> Option<String>;
    /// Returns the worst that one of the well thinks of itself.
    fn awareness_max(&self) -> u8;

    /// Runs until `span`, and notes in `converged` when all first agreed.
    fn converge(&mut self, span: u64, converged: &mut Option<u64>) -> Check {
        while converged.is_none() && self.now() < span {
            self.run_until((self.now() + LOOK_EVERY).min(span))?;
            *converged = self.unconverged().is_none().then(|| self.now());
        }
        self.run_until(span)
    }

    /// Names a node that still says that its datagrams are blocked, although they pass. Its
    /// metadata has yet to change, so agreement on it is not the end.
    fn still_blocked(&self, plan: &Plan) -> Option<String> {
        let well = self.well_views();
        // Only the answer of another member ends a block.
        if well.len() < 2 || plan.disturbs_for_ever() {
            return None;
        }
        let (node, _) = well.iter().find(|(_, view)| view.own().has("chinwag.udp", "blocked"))?;
        Some(format!("node {node} still says that its datagrams are blocked"))
    }

    /// Runs the calm, which begins now. Returns how long the views took to become the truth.
    fn calm(&mut self, config: &Config, nodes: usize, plan: &Plan) -> Result<u64, Violation> {
        let (began, within) = (self.now(), nanos(converges_within(config, nodes)));
        // What a fault held back arrives now, perhaps from a process that will not say anything
        // again: agreement counts after that.
        self.run_until(began + LOOK_EVERY)?;
        while let Some(reason) = self.unconverged().or_else(|| self.still_blocked(plan)) {
            if self.now() - began > within {
                return Err(unhealed(&reason, &self.well_views(), within));
            }
            self.run_until(self.now() + LOOK_EVERY)?;
        }
        let agreed = self.now();
        // Once the rounds that had begun before are over, nobody may be doubted. A round is
        // stretched by the awareness that it begins with, which may yet have grown by one.
        let score = (self.awareness_max() + 1).min(config.awareness_max);
        let rounds = nanos(config.probe_interval * (u32::from(score) + 1));
        if rounds < Self::STAYS_FOR && !plan.disturbs_for_ever() {
            self.run_until(agreed + rounds)?;
            self.oracles().rests = true;
        }
        self.run_until(agreed + Self::STAYS_FOR)?;
        self.oracles().rests = false;
        let Some(reason) = self.unconverged() else { return Ok(agreed - began) };
        let stayed = seconds(Self::STAYS_FOR);
        let detail = format!("{reason}, although all had agreed {stayed} s before");
        Err(Violation { oracle: "convergence", detail })
    }
}

/// The views of the `well` are not the truth so many nanoseconds after the last fault.
fn unhealed(reason: &str, well: &[(u32, &impl HostView)], within: u64) -> Violation {
    let after = format!("{:.0} s after the last fault", seconds(within));
    let views: BTreeMap<_, _> = well.iter().copied().collect();
    let sees =
        |a, b| views[&a].member(id(b)).is_some_and(|seen| seen.epoch == views[&b].own().epoch);
    let groups = groups(&views.keys().copied().collect::<Vec<_>>(), sees);
    if groups.len() > 1 {
        let detail = format!("{after} there are several clusters: {groups:?}");
        return Violation { oracle: "one_cluster", detail };
    }
    Violation { oracle: "convergence", detail: format!("{reason}, {after}") }
}

/// Whether the `well` can find each other at all: counting whoever knows the present address of
/// another, from the first `seeds` names or by itself, as joined to it, they are one group. Two
/// nodes that both came back elsewhere, with nobody left who knew them, are not; nor is anybody
/// while the address of some node does not reach it. `known(a, b)` is where `a` holds `b` to be.
pub(crate) fn can_meet(
    addresses: &AddressBook,
    (well, seeds): (&[u32], usize),
    port: impl Fn(u32) -> u16,
    known: impl Fn(u32, u32) -> Option<SocketAddr>,
) -> bool {
    let is_seed = |node| (node as usize) < seeds && port(node) == FIRST_PORT;
    let knows = |a, b| is_seed(b) || known(a, b) == Some(addresses.home(b, port(b)));
    !addresses.has_strays() && groups(well, knows).len() <= 1
}
