//! Runs one scenario at node level: a cluster of whole nodes under the standard workload of calls.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Node, Secret};
use chinwag_sim::__internals::base::choices::Choices;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Check, Oracle, Violation, ensure};
use chinwag_sim::__internals::fault::Plan;
use chinwag_sim::__internals::network::SEEDS;
use chinwag_sim::__internals::node::{Boot, Cluster, Configure, Recording, Setup, Startup};

use super::{RunOutcome, SECOND, Scenario};
use crate::checker::calm::{Simulation, can_meet};
use crate::checker::mutant::{Defect, Mutation};
use crate::ledger::Audit;
use crate::workload::User;

/// The interval between the starts of two nodes.
const START_EVERY: Duration = Duration::from_millis(10);
/// The time after recovery within which all healthy nodes must be able to call each other. It
/// covers the detection of silent connections (`keepalive_idle` and `keepalive_timeout`), a dial
/// (`hello_timeout`), and the wait between dials (`BACKOFF_MAX`).
const REACHES_WITHIN: Duration = Duration::from_mins(1);
/// The time within which calls without a deadline must end while an endless network fault slows
/// nodes down without separating them.
const QUIET_WITHIN: Duration = Duration::from_mins(5);
/// The longest time that a node may take to shut down, whatever it was doing.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

/// Runs `scenario` at node level with the fault plan in `outcome`, and fills in the rest of
/// `outcome`.
pub(super) fn run(scenario: &Scenario, choices: Box<dyn Choices>, outcome: &mut RunOutcome) {
    let mut run = Run::new(scenario, outcome.plan.clone(), choices);
    let ended = run.drive(scenario, outcome);
    run.user.shared.clear();

    let Recording { hash, counters, applied, tape, trace } = run.cluster.take_recording();
    outcome.hash = hash;
    outcome.counters = counters;
    outcome.applied = applied;
    outcome.tape = tape;
    outcome.calls = Some(run.user.ledger.calls());
    outcome.conclude(trace, &mut run.cluster, ended);
}

struct Run {
    cluster: Cluster,
    plan: Plan,
    /// The workload of node 0. The other nodes use copies with another `host`.
    user: User,
}

impl Run {
    fn new(scenario: &Scenario, plan: Plan, choices: Box<dyn Choices>) -> Self {
        let setup = Setup {
            nodes: scenario.nodes,
            seed: scenario.seed,
            config: scenario.config.clone(),
            startup: Startup::Node {
                configure: Arc::new(|builder, _| builder),
                boot: Arc::new(|_, _| Ok(())),
            },
            story_lines: scenario.story_lines,
            traces: scenario.traces,
            absent: HostId::each(&scenario.absent),
        };
        let mut cluster = Cluster::new(setup, plan.clone(), choices);
        cluster.oracles.tamper = Box::new(Mutation::new(scenario.mutant));

        let user = User::of(&cluster, scenario.mutant);
        user.ledger.set_forges(plan.forges());
        cluster.auditor = Box::new(Audit::new(user.ledger.clone()));

        // The workload needs the cluster, so it replaces the empty start-up code only now.
        let configure = configure_of(scenario, &user);
        let boot = boot_of(&user);
        cluster.setup.startup = Startup::Node { configure, boot };

        for host in cluster.hosts() {
            cluster.start_at(SimTime::after(host.get() * START_EVERY), host);
        }
        Self { cluster, plan, user }
    }

    fn drive(&mut self, scenario: &Scenario, outcome: &mut RunOutcome) -> Check {
        let cluster = &mut self.cluster;
        cluster.converge(scenario.span, &mut outcome.converged)?;
        self.user.shared.end();
        if !scenario.calms || self.plan.forges() {
            return Ok(());
        }

        let calls = self.user.ledger.calls();
        ensure(scenario.span < 20 * SECOND || calls.answered > 0, Oracle::Vacuity, || {
            format!("no call was ever answered: {calls:?}")
        })?;

        if can_all_meet(cluster) && !self.plan.breaks_calls_for_ever() {
            outcome.healed = Some(cluster.calm(&scenario.config, scenario.nodes, &outcome.plan)?);
            self.reach_each_other()?;
        }
        self.end()
    }

    /// Checks that every healthy node can call every healthy node within `REACHES_WITHIN`.
    fn reach_each_other(&mut self) -> Check {
        let well = self.cluster.healthy_hosts();
        let of =
            |&(host, node): &(HostId, &Node)| (User { host, ..self.user.clone() }, node.clone());
        let users: Vec<_> = self.cluster.healthy_views().iter().map(of).collect();

        let story = async move {
            for (user, node) in users {
                for &to in &well {
                    while !user.reaches(&node, to).await {
                        node.sleep(std::time::Duration::from_millis(100)).await;
                    }
                }
            }
        };
        self.run_story(REACHES_WITHIN, Oracle::RpcHeals, story)
    }

    /// Checks that no call of the healthy nodes `well` is still pending. Allows up to
    /// `QUIET_WITHIN` if an endless network fault may slow down calls that have no deadline.
    fn falls_quiet(&mut self, well: &[HostId]) -> Check {
        let is_slow = self.plan.disturbs_for_ever();
        let until = self.cluster.engine.now() + if is_slow { QUIET_WITHIN } else { Duration::ZERO };

        while self.cluster.engine.now() < until && self.user.ledger.is_quiet(well).is_err() {
            self.cluster.run_until(self.cluster.engine.now() + SECOND)?;
        }
        self.user.ledger.is_quiet(well)
    }

    /// Shuts down all nodes. Checks that no call is pending and no handler runs, and that no
    /// healthy node leaves a task or a socket behind.
    fn end(&mut self) -> Check {
        let stays = self.cluster.engine.now() + 6 * SECOND;
        self.cluster.run_until(stays)?;
        let well = self.cluster.healthy_hosts();
        if !self.plan.breaks_calls_for_ever() {
            self.falls_quiet(&well)?;
        }

        let nodes: Vec<_> =
            well.iter().filter_map(|&host| self.cluster.node(host).cloned()).collect();
        self.user.shared.clear();
        let mutation = Mutation::new(self.user.mutant);
        let now = self.cluster.engine.now();
        let stays = well.iter().any(|&host| mutation.has(host, now, Defect::StaysUp));
        self.cluster.shutdown();
        let story = async move {
            if stays {
                std::future::pending::<()>().await;
            }
            for node in nodes {
                node.shutdown().await;
            }
        };
        self.run_story(ENDS_WITHIN, Oracle::Shutdown, story)?;

        let ends = self.cluster.engine.now() + ENDS_WITHIN;
        self.cluster.run_until(ends)?;
        for host in well {
            self.cluster.nothing_is_left(host)?;
        }
        self.user.ledger.check()
    }

    /// Runs the simulation until the future `story` completes. Returns a violation of `oracle` if
    /// that takes more than `within`.
    fn run_story(
        &mut self,
        within: Duration,
        oracle: Oracle,
        story: impl Future<Output = ()>,
    ) -> Check {
        let until = self.cluster.engine.now() + within;
        let mut story: Pin<Box<dyn Future<Output = ()>>> = Box::pin(story);
        self.cluster.engine.begin_story();

        loop {
            if self.cluster.engine.poll_story(story.as_mut()).is_some() {
                return Ok(());
            }
            if !self.cluster.step(until)? && !self.cluster.engine.is_any_woken() {
                let detail = format!("not within {:.0} s of the calm", within.as_secs_f64());
                return Err(Violation { oracle, detail });
            }
        }
    }
}

impl Simulation for Cluster {
    type View = Node;
    const STABLE_FOR: Duration = Duration::from_secs(10);

    fn now(&self) -> SimTime {
        self.engine.now()
    }

    fn run_until(&mut self, until: SimTime) -> Check {
        Self::run_until(self, until)
    }

    fn oracles(&mut self) -> &mut Oracles {
        &mut self.oracles
    }

    fn healthy_views(&self) -> Vec<(HostId, &Node)> {
        self.healthy_nodes()
    }

    fn unconverged(&self) -> Option<String> {
        Self::unconverged(self)
    }

    fn awareness_max(&self) -> u8 {
        self.healthy_views().iter().map(|(_, node)| node.stats().view.awareness).max().unwrap_or(0)
    }
}

/// Returns whether all healthy nodes of `cluster` can find each other, through the seeds and the
/// peer addresses that they know or once knew.
fn can_all_meet(cluster: &Cluster) -> bool {
    let port = |host| cluster.port(host);
    let known = |observer, subject| cluster.known_addr(observer, subject);
    can_meet(&cluster.addresses(), (&cluster.healthy_hosts(), SEEDS as usize), port, known)
}

/// Returns the function that lets the workload of `user` watch each node, and that gives the node a
/// secret if `scenario` is encrypted.
fn configure_of(scenario: &Scenario, user: &User) -> Configure {
    let shared = user.shared.clone();
    let secret = if scenario.is_encrypted { Some(Secret::from_bytes([7; 32])) } else { None };

    Arc::new(move |builder, host| {
        let builder = shared.watch(builder, host);
        match &secret {
            Some(secret) => builder.secret(secret.clone()),
            None => builder,
        }
    })
}

/// Returns the function that starts a copy of the workload `first` on each node.
fn boot_of(first: &User) -> Boot {
    let first = first.clone();
    Arc::new(move |node, host| {
        let user = User { host, ..first.clone() };
        if node.id() == id(host) { user.boot(node) } else { user.stands_in(node) }
    })
}
