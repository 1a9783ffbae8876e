//! Fixed faults, around which calls and jobs must go.

use std::time::Duration;

use chinwag::Code;
use chinwag::sim::fault::DiskFault;
use chinwag::sim::{check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::seeds;
use futures_lite::future::zip;
use queue::QueueClient;

use super::cluster::{Cluster, id_of, leads};
use super::faults::{Failure, HANGS, Kind};
use super::load::{self, CALL_INTERVAL, Results};

impl Cluster {
    async fn load(&self, time: Duration) -> Results {
        load::run(self, CALL_INTERVAL, time).await
    }

    /// Asserts that, after a fault that begins now, no call fails after 15 s and the jobs have run
    /// after 30 s.
    async fn assert_works_around_fault(&self) {
        let began = self.world.now();
        let results = self.load(secs(25)).await;
        self.world.run_for((began + secs(30)).saturating_sub(self.world.now())).await;
        let waiting = self.waiting(&results).await;
        let late = Vec::from_iter(results.failures.iter().filter(|(at, _)| *at > secs(15)));
        assert!(late.is_empty() && waiting == 0, "{waiting} jobs wait; late failures: {late:?}");
    }

    /// Asserts that none of 400 calls fails, from 15 s after a fault that begins now, and that their
    /// jobs run. The calls span several trials of a member that the guest avoids.
    async fn assert_keeps_working_around_fault(&self) {
        let results = load::run(self, millis(100), secs(55)).await;
        self.world.run_for(secs(2)).await;
        let waiting = self.waiting(&results).await;
        let late = Vec::from_iter(results.failures.iter().filter(|(at, _)| *at > secs(15)));
        assert!(
            late.is_empty() && waiting == 0,
            "{waiting} jobs wait; {} failures: {late:?}",
            late.len()
        );
    }

    /// Asserts that `host` refuses a job 15 s after a fault that begins now. The call is direct,
    /// because a balanced caller also avoids a member that takes jobs and is merely slow.
    async fn assert_refuses_jobs(&self, host: u32) {
        self.world.run_for(secs(15)).await;
        let result = self.client(host).submit(0, "acme".into()).await;
        let is_refused = result.as_ref().is_err_and(|status| !status.may_have_run());
        assert!(is_refused, "host {host} does not refuse a job: {:?}", result.err());
    }

    /// Asserts that no call fails for a while, and that the jobs run.
    async fn assert_serves(&self) {
        let results = self.load(secs(7)).await;
        assert!(results.failures.is_empty(), "{:?}", results.failures);
        self.world.run_for(secs(2)).await;
        assert_eq!(self.waiting(&results).await, 0);
    }

    /// Asserts that every node serves calls and works on slots again.
    async fn assert_all_come_back(&self) {
        self.world.run_for(secs(15)).await;
        for host in 0..self.count {
            assert!(self.queue(host).is_some(), "the process of host {host} has ended");
            self.client(host).submit(id_of(host), "acme".into()).await.expect("it is back");
        }
        self.assert_serves().await;
    }

    /// Returns the number of acknowledged jobs that have not run.
    async fn waiting(&self, results: &Results) -> usize {
        load::waiting(self, 3 - self.leader - self.follower, &results.jobs).await
    }

    /// Returns the node of each slot that has a worker.
    async fn workers(&self) -> Vec<u64> {
        self.balanced().workers().await.expect("answered").into_owned().expect("a list")
    }
}

#[test]
#[ignore = "slow"]
fn calls_and_jobs_go_around_a_cut_link_between_leader_and_follower() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let before = cluster.workers().await;
        assert!(before.contains(&(u64::from(cluster.follower) + 1)), "it has slots to give up");
        world.now_goes_wrong().lasting(secs(30)).partition([cluster.leader], [cluster.follower]);
        cluster.assert_works_around_fault().await;
        cluster.assert_all_come_back().await;
        assert_eq!(cluster.workers().await, before);
    });
}

#[test]
#[ignore = "slow"]
fn calls_and_jobs_go_around_a_hung_disk() {
    for is_leader in [false, true] {
        check(0..1, move |world| async move {
            let cluster = Cluster::start(&world, 3).await;
            let before = cluster.workers().await;
            let host = if is_leader { cluster.leader } else { cluster.follower };
            world.now_goes_wrong().lasting(secs(30)).disk(host, HANGS);
            zip(cluster.assert_works_around_fault(), cluster.assert_refuses_jobs(host)).await;
            cluster.assert_all_come_back().await;
            assert_eq!(cluster.workers().await, before);
        });
    }
}

#[test]
#[ignore = "slow"]
fn when_all_disks_hang_the_error_gives_the_reason_and_all_nodes_come_back() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let before = cluster.workers().await;
        (0..3).for_each(|host| world.now_goes_wrong().lasting(secs(21)).disk(host, HANGS));
        cluster.load(secs(15)).await;
        let refusal = cluster.balanced().submit(0, "acme".into()).await.expect_err("all refuse");
        assert!(refusal.code == Code::Unavailable && !refusal.may_have_run(), "{refusal}");
        assert!(refusal.message.contains("raft queue.jobs"), "{refusal}");
        assert_eq!(cluster.workers().await, [0; 0]);
        cluster.assert_all_come_back().await;
        assert_eq!(cluster.workers().await, before);
    });
}

#[test]
#[ignore = "slow"]
fn without_the_majority_of_raft_limits_and_workers_are_still_served() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 5).await;
        world.now_goes_wrong().kill(1);
        world.now_goes_wrong().kill(2);
        world.run_for(secs(10)).await;
        let queue = QueueClient(cluster.guest.client(1));
        let refusal = queue.submit(0, "acme".into()).await.expect_err("Raft is down");
        assert!(refusal.message.contains("raft queue.jobs is waiting"), "{refusal}");
        for id in [1, 4, 5] {
            let queue = QueueClient(cluster.guest.client(id));
            queue.set_limit("acme".into(), id).await.expect("the store has its majority");
            queue.workers().await.expect("the registry needs none");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_restarted_node_is_unready_until_its_replica_has_loaded() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        world.now_goes_wrong().lasting(secs(10)).disk(0, DiskFault::Slow(millis(100)));
        world.restart(0).await;
        let node = world.node(0).expect("it runs");
        let ready = cluster.until(|| node.readiness().is_ready());
        cluster.within(secs(60), ready).await.expect("it is back");
        assert!(node.stats().conditions.iter().any(|it| it.name == "raft queue.jobs"));
        cluster.assert_serves().await;
    });
}

#[test]
#[ignore = "slow"]
fn an_election_fails_no_call_and_moves_no_slot() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let leader = &cluster.node(cluster.leader);
        let registry = cluster.queue(cluster.follower).expect("it runs").registry.clone();
        // The key of a worker has its slot and the token of its lease.
        let leases = || Vec::from_iter(registry.list("worker/").iter().map(|it| it.key.clone()));
        let before = leases();
        world.now_goes_wrong().lasting(millis(2_000)).pause(cluster.leader);
        cluster.assert_serves().await;
        assert!(!leads(leader), "there was an election");
        assert_eq!(leases(), before);
    });
}

#[test]
#[ignore = "slow"]
fn calls_and_jobs_go_around_a_worker_that_is_cut_from_the_leader() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 5).await;
        let before = cluster.workers().await;
        let worker = (3..5).find(|host| before.contains(&id_of(*host))).expect("one has slots");
        Failure { host: worker, kind: Kind::CutFrom(cluster.leader) }.begin(&cluster);
        cluster.assert_keeps_working_around_fault().await;
        world.calm().lasts(secs(5)).await;
        cluster.assert_all_come_back().await;
        assert_eq!(cluster.workers().await, before);
    });
}

#[test]
#[ignore = "slow"]
fn calls_and_jobs_go_around_a_node_without_tcp_to_its_peers() {
    type HostIn = fn(&Cluster) -> u32;
    let cases: [Case<HostIn>; 3] = [
        case("a follower", [0], |cluster| cluster.follower),
        case("the leader", [1], |cluster| cluster.leader),
        case("a node without a vote", [2], |_| 3),
    ];
    check_cases(seeds!(quick: 1, whole: 3), &cases, |world, host_in| async move {
        let cluster = Cluster::start(&world, 5).await;
        let host = host_in(&cluster);
        Failure { host, kind: Kind::NoTcp }.begin(&cluster);
        cluster.assert_keeps_working_around_fault().await;
    });
}

#[test]
#[ignore = "slow"]
fn a_limit_that_only_one_replica_keeps_is_not_reported_as_never_set() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        Failure { host: 0, kind: Kind::NoTcp }.begin(&cluster);
        let queue = QueueClient(cluster.guest.client(1).timeout(secs(20)));
        let failure = queue.set_limit("acme".into(), 0).await.expect_err("it has no quorum");
        assert!(failure.code == Code::AppError && failure.may_have_run(), "{failure:?}");
    });
}

#[test]
#[ignore = "slow"]
fn the_queue_serves_again_after_all_its_disks_were_full() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let story = async {
            let before = cluster.load(secs(2)).await;
            (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::Full));
            // The files have free pages, which long names use up.
            let queue = cluster.balanced();
            let tenant = |number: u64| format!("{number:01000}");
            let mut number = 0;
            while queue.submit(number, tenant(number)).await.is_ok() {
                _ = queue.set_limit(tenant(number), 1).await;
                number += 1;
            }
            assert!(
                !cluster.load(secs(20 + u64::from(world.choose(30)))).await.failures.is_empty()
            );
            world.calm().lasts(secs(30)).await;
            cluster.assert_all_come_back().await;
            assert_eq!(cluster.waiting(&before).await, 0);
        };
        cluster.supervised(story).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_without_descriptors_leads_until_that_shuts_out_a_voter() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        Failure { host: cluster.leader, kind: Kind::NoDescriptors }.begin(&cluster);
        cluster.load(secs(5)).await;
        assert!(leads(&cluster.node(cluster.leader)));
        cluster.restart(cluster.follower).await;
        let ready = cluster.until(|| cluster.queue(cluster.follower).is_some());
        assert!(cluster.within(secs(20), ready).await.is_some(), "{}", cluster.describe());
    });
}
