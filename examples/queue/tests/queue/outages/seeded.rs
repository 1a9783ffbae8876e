//! Two faults during an operator's step, on three or five nodes.

use std::cell::Cell;
use std::time::Duration;

use chinwag::admin::Administration;
use chinwag::admin::wire::SetVoters;
use chinwag::sim::{World, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use chinwag_tests::seeds;
use futures_util::future::{join, join_all, join3};

use super::cluster::{CALL_TIMEOUT, Cluster, Hosts, RAFT, id_of};
use super::load::{self, CALL_INTERVAL};
use super::oracle::Oracle;
use super::plan::{Plan, Step, pick};

/// The time after the last fault from which a healthy majority must serve.
const SERVES_WITHIN: Duration = secs(20);
/// The time in which a started replica must get ready, or name the voter that it needs.
const READY_WITHIN: Duration = secs(30);
/// The time after the repair in which the step must end, and then each node must be ready.
const RECOVERS_WITHIN: Duration = secs(60);

#[test]
#[ignore = "slow"]
fn a_healthy_majority_serves_through_two_faults_and_an_operators_step() {
    check_cases(seeds!(quick: 1, whole: 4), &in_turn("nodes", [3, 5]), story);
}

async fn story(world: World, count: u32) {
    let cluster = Cluster::start(&world, count).await;
    let plan = Plan::draw(&cluster);
    world.note(&format!("host {} leads; {plan:?}", cluster.leader));
    let run = Run { cluster, plan, started_at: Cell::default(), is_step_done: Cell::default() };
    run.cluster.supervised(async { _ = join(run.operate(), run.fail_and_repair()).await }).await;
}

struct Run {
    cluster: Cluster,
    plan: Plan,
    /// The time at which the step has started a process.
    started_at: Cell<Option<Duration>>,
    is_step_done: Cell<bool>,
}

impl Run {
    async fn fail_and_repair(&self) {
        let Self { cluster, plan, .. } = self;
        let world = &cluster.world;
        let oracle = Oracle { cluster, plan };
        let last_start = world.now() + plan.last_start();
        let failures = plan.failures.map(async |(at, failure)| {
            world.run_for(at).await;
            failure.begin(cluster);
        });
        let load = load::run(cluster, CALL_INTERVAL, plan.last_start() + SERVES_WITHIN);
        let verify = async {
            world.run_for(plan.last_start() + SERVES_WITHIN).await;
            let checked = oracle.members();
            oracle.assert_majority_serves().await;
            let Some(host) = plan.step.started_host() else { return };
            if !plan.spares(&[host].into()) || checked.contains(&host) {
                return;
            }
            cluster.until(|| self.started_at.get().is_some()).await;
            let deadline = self.started_at.get().expect("awaited").max(last_start) + READY_WITHIN;
            world.run_for(deadline.saturating_sub(world.now())).await;
            oracle.assert_ready_or_names_voter(host);
            oracle.assert_majority_serves().await;
        };
        let (results, ..) = join3(load, join_all(failures), verify).await;
        self.repair().await;
        oracle.assert_nothing_is_lost(&results).await;
    }

    /// Ends the faults, and waits until the step is done and every node takes calls.
    async fn repair(&self) {
        let Self { cluster, plan, .. } = self;
        cluster.world.calm().lasts(secs(1)).await;
        let mut hosts = Hosts::from_iter(0..cluster.count);
        hosts.extend(plan.step.started_host());
        for host in &hosts {
            if !cluster.has_process(*host) {
                cluster.restart(*host).await;
            }
        }
        let done = cluster.within(RECOVERS_WITHIN, cluster.until(|| self.is_step_done.get())).await;
        assert!(done.is_some(), "the step does not end; {plan:?}{}", cluster.describe());
        if let Step::Retire(host) = plan.step {
            hosts.remove(&host);
        }
        let all_serve = async {
            for host in hosts {
                while cluster.client(host).submit(0, "acme".into()).await.is_err()
                    || !cluster.node(host).readiness().is_ready()
                {
                    cluster.world.run_for(secs(1)).await;
                }
            }
        };
        let served = cluster.within(RECOVERS_WITHIN, all_serve).await;
        assert!(served.is_some(), "a node does not come back; {plan:?}{}", cluster.describe());
    }

    /// Performs the step, and repeats each command until it succeeds.
    async fn operate(&self) {
        let Self { cluster, plan, .. } = self;
        cluster.world.run_for(plan.step_at).await;
        if let Some(host) = plan.step.started_host() {
            cluster.stop(host).await;
            if matches!(plan.step, Step::EmptyDisk(_)) {
                cluster.empty_disk(host);
            }
            self.started_at.set(Some(cluster.world.now()));
            cluster.restart(host).await;
        }
        match &plan.step {
            Step::Retire(host) => self.retire(*host).await,
            Step::SetVoters { voters, .. } => self.set_voters(voters).await,
            Step::None | Step::Add(_) | Step::Restart(_) | Step::EmptyDisk(_) => {}
        }
        cluster.world.note("the step is done");
        self.is_step_done.set(true);
    }

    async fn retire(&self, host: u32) {
        let cluster = &self.cluster;
        loop {
            if let Some(queue) = cluster.queue(host)
                && let Some(Ok(())) = cluster.within(secs(30), queue.store.retire()).await
            {
                return cluster.stop(host).await;
            }
            cluster.world.run_for(secs(1)).await;
        }
    }

    /// Sends the message of `chinwag raft voters --set`.
    async fn set_voters(&self, voters: &Hosts) {
        let Cluster { world, guest, .. } = &self.cluster;
        let ids = voters.iter().copied().map(id_of).collect();
        let command = SetVoters { part: RAFT.into(), voters: ids };
        loop {
            let admin = guest.client::<Administration>(id_of(pick(world, 0..3)));
            if admin.timeout(CALL_TIMEOUT).call(&command).await.is_ok() {
                return;
            }
            world.run_for(secs(1)).await;
        }
    }
}
