//! The calm: the recovery phase after all faults have ended. All views must become correct without
//! help, and stay correct.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::agreement::HostView;
use chinwag_sim::__internals::checker::deaths::converges_within;
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Check, Oracle, Violation};
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::__internals::network::{AddressBook, FIRST_PORT};

use crate::checker::groups::groups;

/// The interval between two checks for convergence.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The most probe intervals for which a node that receives nothing stays in quarantine. It waits
/// for 960 intervals of silence, and checks for that every 30 (`docs/protocol.md` §4.16.3).
const SILENT_QUARANTINE_MAX: u32 = 990;

/// A simulated cluster of bare state machines or of whole nodes, as the convergence checks need it.
pub(crate) trait Simulation {
    type View: HostView;
    /// The time for which the views must stay correct once they have converged after the last
    /// fault.
    const STABLE_FOR: Duration;

    fn now(&self) -> SimTime;
    /// Runs the simulation up to and including the time `until`.
    fn run_until(&mut self, until: SimTime) -> Check;
    fn oracles(&mut self) -> &mut Oracles;
    /// Returns the index and view of each healthy node: one that runs, has not left, and is neither
    /// paused nor blocked.
    fn healthy_views(&self) -> Vec<(HostId, &Self::View)>;
    /// Returns why the views of the healthy nodes are still wrong, or `None` if they are correct.
    /// See [`Oracles::unconverged`].
    fn unconverged(&self) -> Option<String>;
    /// Returns the highest (worst) awareness score among the healthy nodes.
    fn awareness_max(&self) -> u8;

    /// Runs until the time `span`. If `converged` is `None`, sets it to the first time at which all
    /// views are found correct.
    fn converge(&mut self, span: Duration, converged: &mut Option<Duration>) -> Check {
        let end = SimTime::after(span);
        while converged.is_none() && self.now() < end {
            self.run_until((self.now() + CHECK_INTERVAL).min(end))?;
            if self.unconverged().is_none() {
                *converged = Some(self.now().elapsed());
            }
        }
        self.run_until(end)
    }

    /// Returns a message that names a healthy node which still advertises blocked UDP although its
    /// datagrams pass. Its metadata has yet to change, so the cluster has not converged.
    fn still_blocked(&self, plan: &Plan) -> Option<String> {
        let well = self.healthy_views();
        // A node learns that UDP works again only from another member's answer.
        if well.len() < 2 || plan.disturbs_for_ever() {
            return None;
        }

        let (node, _) = well.iter().find(|(_, view)| view.own().has("chinwag.udp", "blocked"))?;
        Some(format!("host {node} still says that its datagrams are blocked"))
    }

    /// Returns whether the only healthy node is in quarantine, and still has live members in its
    /// view. It cannot tell their absence from a link on which it receives nothing.
    fn is_survivor_in_quarantine(&self) -> bool {
        let [(_, view)] = self.healthy_views()[..] else { return false };
        !view.own().state.is_live() && view.others() > 0
    }

    /// Runs the recovery phase after the last fault, starting now, and checks that the views
    /// converge and stay correct. Returns the time that they took to converge.
    fn calm(&mut self, config: &Config, nodes: usize, plan: &Plan) -> Result<Duration, Violation> {
        let began = self.now();
        self.run_until_agreement(config, nodes, plan)?;
        let agreed = self.now();

        // Once the probe rounds in progress have ended, no healthy node may be suspected. A round's
        // length grows with the awareness score at its start, which may still rise by one.
        let score = (self.awareness_max() + 1).min(config.awareness_max);
        let rounds = config.probe_interval * (u32::from(score) + 1);
        if rounds < Self::STABLE_FOR && !plan.disturbs_for_ever() {
            self.run_until(agreed + rounds)?;
            self.oracles().is_at_rest = true;
        }
        self.run_until(agreed + Self::STABLE_FOR)?;
        self.oracles().is_at_rest = false;

        let Some(reason) = self.unconverged() else { return Ok(agreed.since(began)) };
        let stayed = Self::STABLE_FOR.as_secs_f64();
        let detail = format!("{reason}, although all had agreed {stayed} s before");
        Err(Violation { oracle: Oracle::Convergence, detail })
    }

    /// Runs until all views are correct. Fails if that takes longer than `config` allows.
    fn run_until_agreement(&mut self, config: &Config, nodes: usize, plan: &Plan) -> Check {
        let began = self.now();
        let usual = converges_within(config, nodes);
        let mut within = usual;

        // Payloads that a fault delayed arrive now, perhaps from a process that has since died.
        // Agreement counts only after they have arrived.
        self.run_until(began + CHECK_INTERVAL)?;

        while let Some(reason) = self.unconverged().or_else(|| self.still_blocked(plan)) {
            if self.is_survivor_in_quarantine() {
                within = usual + config.probe_interval * SILENT_QUARANTINE_MAX;
            }
            if self.now().since(began) > within {
                return Err(convergence_violation(&reason, &self.healthy_views(), within));
            }
            self.run_until(self.now() + CHECK_INTERVAL)?;
        }
        Ok(())
    }
}

/// Builds the violation for healthy nodes whose views are still wrong `within` after the last
/// fault: `one_cluster` if they form separate groups, else `convergence`.
fn convergence_violation(
    reason: &str,
    well: &[(HostId, &impl HostView)],
    within: Duration,
) -> Violation {
    let after = format!("{:.0} s after the last fault", within.as_secs_f64());

    let views: BTreeMap<_, _> = well.iter().copied().collect();
    let sees =
        |a, b| views[&a].member(id(b)).is_some_and(|seen| seen.epoch == views[&b].own().epoch);
    let hosts: Vec<HostId> = views.keys().copied().collect();
    let groups = groups(&hosts, sees);

    if groups.len() > 1 {
        let detail = format!("{after} there are several clusters: {groups:?}");
        return Violation { oracle: Oracle::OneCluster, detail };
    }
    Violation { oracle: Oracle::Convergence, detail: format!("{reason}, {after}") }
}

/// Returns whether the healthy nodes `well` know enough addresses to form one cluster.
///
/// Two nodes are connected if one knows the other's current address, either from its own table or
/// because the other is one of the first `seeds` hosts and uses its original port. `known(a, b)` is
/// the address that `a` has for `b`. The result is false, for example, if two nodes restart on new
/// ports and no node that knew them is left. It is always false while some node is unreachable at
/// its advertised address.
pub(crate) fn can_meet(
    addresses: &AddressBook,
    (well, seeds): (&[HostId], usize),
    port: impl Fn(HostId) -> u16,
    known: impl Fn(HostId, HostId) -> Option<SocketAddr>,
) -> bool {
    let is_seed = |node: HostId| node.index() < seeds && port(node) == FIRST_PORT;
    let knows = |a, b| is_seed(b) || known(a, b) == Some(addresses.home(b, port(b)));
    !addresses.diverts_any_traffic() && groups(well, knows).len() <= 1
}
