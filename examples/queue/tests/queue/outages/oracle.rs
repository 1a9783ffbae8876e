//! [`Oracle`]: the promises that hold during and after the faults of a [`Plan`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::Consistency;
use chinwag::extension::NodeExt;
use chinwag::share::Item;
use chinwag::sim::secs;
use futures_lite::future::or;
use futures_util::future::{join, join_all};
use queue::Error;

use super::cluster::{Cluster, Hosts, RAFT, id_of, leads};
use super::load::{self, Results};
use super::plan::{Plan, Step, is_majority};

const STORE: &str = "store";
const LEASES: &str = "leases";

/// The number of times, a second apart, that each node must serve.
const ROUNDS: u64 = 5;
/// The time in which an acknowledged job must run. Workers look for jobs once a second.
const RUNS_WITHIN: Duration = secs(3);

pub(super) struct Oracle<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) plan: &'a Plan,
}

impl Oracle<'_> {
    /// Returns the hosts that count, unless they have a fault. The host of the step counts only
    /// once it has been ready, so an emptied voter is faulty until it votes again.
    pub(super) fn members(&self) -> Hosts {
        let mut hosts = Hosts::from_iter(0..self.cluster.count);
        if let Step::Retire(host) = self.plan.step {
            hosts.remove(&host);
        }
        if let Some(host) = self.plan.step.started_host() {
            match self.cluster.queue(host) {
                Some(_) => hosts.insert(host),
                None => hosts.remove(&host),
            };
        }
        hosts
    }

    /// If a healthy, connected majority of each list of voters exists, asserts that each part
    /// serves on a majority of its voters, and on every node that no fault touches. Either end of a
    /// broken link may be the one that serves, also a different end for each part.
    pub(super) async fn assert_majority_serves(&self) {
        let Self { cluster, plan } = self;
        let members = self.members();
        let lists = self.all_lists();
        if !plan.leaves_majority(&members, &lists) {
            return cluster.world.note(&format!("no majority of {lists:?} is healthy"));
        }
        let probes = join_all(members.iter().map(|host| self.probe(*host)));
        let (probed, ()) = join(probes, self.assert_healthy_pairs_share(&members)).await;
        let mut errors = BTreeMap::new();
        let mut serving = Hosts::new();
        for (host, result) in members.into_iter().zip(probed) {
            match result {
                Ok(()) => _ = serving.insert(host),
                Err(error) => _ = errors.insert(host, error.to_string()),
            }
        }
        let each_part_serves = is_majority(&serving, &lists)
            || (!serving.is_empty() && self.parts_serve_separately().await);
        let is_touched = |&host: &u32| !self.is_healthy(host) || !plan.cut_from(host).is_empty();
        self.require(
            each_part_serves && errors.keys().all(is_touched),
            &format!("a healthy majority of {lists:?} does not serve: {errors:?}"),
        );
    }

    /// Returns whether a majority of the store's voters can write to it, a majority of Raft's can
    /// read from that, and the leases are ready on a majority of theirs.
    async fn parts_serve_separately(&self) -> bool {
        let cluster = self.cluster;
        let serves = async |part, host| match part {
            STORE => cluster.client(host).set_limit("apart".into(), 1).await.is_ok(),
            RAFT => cluster.client(host).done().await.is_ok(),
            _ => cluster.world.node(host).is_some_and(|node| node.check_need(part).is_ok()),
        };
        let has_majority = async |part| {
            let ask = async |host| serves(part, host).await.then_some(host);
            let serving = join_all(self.members().into_iter().map(ask)).await;
            is_majority(&serving.into_iter().flatten().collect(), &self.lists(part))
        };
        join_all([STORE, RAFT, LEASES].map(has_majority)).await.into_iter().all(|has| has)
    }

    /// Writes to the store and to Raft through `host`, and reads from both. The jobs run only if
    /// their slots are leased to nodes that work.
    async fn probe(&self, host: u32) -> Result<(), Error> {
        let world = &self.cluster.world;
        let queue = self.cluster.client(host);
        let mut jobs = BTreeSet::new();
        for round in 0..ROUNDS {
            let failed = |call| move |status| format!("`{call}` in round {round}: {status}");
            let id = (id_of(host) << 32) + world.now().as_secs();
            let tenant = format!("tenant {id}");
            queue.set_limit(tenant.clone(), 1).await.map_err(failed("set_limit"))?;
            queue.submit(id, tenant).await.map_err(failed("submit"))?;
            jobs.insert(id);
            world.run_for(secs(1)).await;
        }
        world.run_for(RUNS_WITHIN - secs(1)).await;
        let done = queue.done().await?.into_owned()?;
        jobs.retain(|id| !done.contains(id));
        if jobs.is_empty() { Ok(()) } else { Err(format!("{} jobs wait", jobs.len()).into()) }
    }

    /// Asserts that the registry and the topics work between any two healthy, connected nodes.
    async fn assert_healthy_pairs_share(&self, members: &Hosts) {
        let Self { cluster, plan } = self;
        let name = format!("probe {:?}", cluster.world.now());
        let share = async |host: u32| {
            let mut peers = members.clone();
            peers.retain(|peer| *peer != host && plan.spares(&[host, *peer].into()));
            let queue = cluster.queue(host).ok_or("its process has ended")?;
            queue.registry.set(&name, "")?;
            let mut items = queue.topics.subscribe::<()>(&name).await?;
            let publish = async {
                for _ in 0..ROUNDS {
                    queue.topics.publish(&name, &()).await?;
                    cluster.world.run_for(secs(1)).await;
                }
                Ok::<(), Error>(())
            };
            let mut heard = Hosts::new();
            let listen = async {
                while let Some(item) = items.next().await {
                    if let Item::Message { from, .. } = item {
                        heard.insert(host_of(from.get()));
                    }
                }
                Ok(())
            };
            or(publish, listen).await?;
            let entries = queue.registry.get(&name);
            let listed = Hosts::from_iter(entries.iter().map(|it| host_of(it.member.get())));
            if peers.is_subset(&heard) && peers.is_subset(&listed) {
                return Ok(());
            }
            Err(Error::from(format!("it has messages of {heard:?}, and entries of {listed:?}")))
        };
        let healthy = members.iter().filter(|host| self.is_healthy(**host));
        join_all(healthy.map(async |host| {
            let shared = cluster.within(secs(ROUNDS) + RUNS_WITHIN, share(*host)).await;
            let complaint = format!("host {host} misses entries or messages: {shared:?}");
            self.require(matches!(shared, Some(Ok(()))), &complaint);
        }))
        .await;
    }

    /// Asserts that each unmet condition of the healthy `host` has a cause that the guides allow.
    pub(super) fn assert_ready_or_names_voter(&self, host: u32) {
        let Self { cluster, plan } = self;
        let mut reachable = self.members();
        reachable.insert(host);
        reachable.retain(|peer| plan.spares(&[host, *peer].into()));
        let has_majority = plan.leaves_majority(&reachable, &self.all_lists());
        let is_empty = !matches!(plan.step, Step::Restart(_));
        let mut unmet = cluster.node(host).readiness().unmet;
        // The set-up waits for the other conditions, so it needs a cause only if they are met.
        if unmet.len() > 1 {
            unmet.retain(|condition| condition.name != "set-up");
        }
        for condition in unmet {
            // Without a majority, only an emptied replica that has found its store must explain.
            let must_explain = has_majority
                || (matches!(plan.step, Step::EmptyDisk(_))
                    && condition.name == STORE
                    && reachable.len() > 1);
            if !must_explain {
                continue;
            }
            let mut others = self.lists(&condition.name);
            others.iter_mut().for_each(|list| _ = list.remove(&host));
            // Then an acknowledged write may be only on voters that it cannot ask, or that those
            // which accept a new roster cannot ask (the store's PROTOCOL.md §6.8.3).
            let is_unsafe = is_empty && !plan.leaves_majority(&reachable, &others);
            let numbers = condition.reason.split(|it: char| !it.is_ascii_digit());
            let named = Vec::from_iter(numbers.filter_map(|it| it.parse::<u64>().ok()));
            let mut unreachable = others.iter().flatten().filter(|it| !reachable.contains(it));
            let names_voter = unreachable.any(|voter| named.contains(&id_of(*voter)));
            // No node relays the log of Raft.
            let mut cut = plan.cut_from(host).into_iter().filter_map(|it| cluster.world.node(it));
            let lacks_leader = condition.name == RAFT && cut.any(|node| leads(&node));
            let complaint = format!("host {host} is not ready: {condition}");
            self.require((is_unsafe && names_voter) || lacks_leader, &complaint);
        }
    }

    /// Asserts, after the repair, that each acknowledged job runs and each limit is kept.
    pub(super) async fn assert_nothing_is_lost(&self, results: &Results) {
        let cluster = self.cluster;
        let all_run = async {
            while load::waiting(cluster, 0, &results.jobs).await > 0 {
                cluster.world.run_for(secs(1)).await;
            }
        };
        self.require(cluster.within(secs(20), all_run).await.is_some(), "a job is lost");
        let host = self.plan.step.started_host().unwrap_or_default();
        let limits = cluster.queue(host).expect("it runs").store.keyspace("limits");
        let tenants = results.tenants.iter().map(String::as_str);
        let found = limits.expect("a name").get_many(tenants, Consistency::Quorum).await;
        self.require(found.expect("read").iter().all(Option::is_some), "a limit is lost");
    }

    fn all_lists(&self) -> Vec<Hosts> {
        [RAFT, STORE, LEASES].into_iter().flat_map(|part| self.lists(part)).collect()
    }

    /// Returns the newest lists of the voters of `part`. A healthy new replica of the store is left
    /// out while it waits, because it must not raise the quorum of the others.
    fn lists(&self, part: &str) -> Vec<Hosts> {
        let cluster = self.cluster;
        let nodes = cluster.hosts().filter_map(|host| cluster.world.node(host));
        let parts = nodes.flat_map(|node| node.parts().all()).filter(|(name, _)| name == part);
        let newest = parts.filter_map(|(_, part)| part.status()).max_by_key(|it| it.version);
        let lists = newest.into_iter().flat_map(|status| status.voters);
        let mut lists =
            Vec::from_iter(lists.map(|it| Hosts::from_iter(it.into_iter().map(host_of))));
        let added = cluster.count;
        if part == STORE
            && self.is_healthy(added)
            && let Some(node) = cluster.world.node(added)
            && node.stats().conditions.iter().any(|it| it.name == STORE && !it.is_ready())
        {
            lists.iter_mut().for_each(|list| _ = list.remove(&added));
        }
        lists
    }

    fn is_healthy(&self, host: u32) -> bool {
        self.plan.spares(&[host].into())
    }

    fn require(&self, holds: bool, complaint: &str) {
        assert!(holds, "{complaint}; {:?}{}", self.plan, self.cluster.describe());
    }
}

fn host_of(id: u64) -> u32 {
    u32::try_from(id - 1).expect("ids are small")
}
