//! A guest's balanced calls of all methods, at a steady rate.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::Status;
use chinwag::sim::millis;
use futures_util::future::join_all;

use super::cluster::Cluster;

/// The usual time between two calls.
pub(super) const CALL_INTERVAL: Duration = millis(300);

/// The results of [`run`].
#[derive(Default)]
pub(super) struct Results {
    /// The ids of the acknowledged jobs.
    pub(super) jobs: BTreeSet<u64>,
    /// The tenants whose limits were acknowledged.
    pub(super) tenants: Vec<String>,
    /// The errors, each with the time at which its call failed, counted from the start of the load.
    pub(super) failures: Vec<(Duration, Status)>,
}

enum Acknowledged {
    Job(u64),
    Limit(String),
    Read,
}

/// Begins a call at each `interval` for `time`, and waits for their ends. One in five sets a limit.
pub(super) async fn run(cluster: &Cluster, interval: Duration, time: Duration) -> Results {
    let world = &cluster.world;
    let queue = cluster.balanced();
    let began = world.now();
    let call = async |number: u32| {
        world.run_for(interval * number).await;
        let id = u64::try_from(world.now().as_millis()).expect("it fits");
        let tenant = format!("tenant {id}");
        let result = match number % 5 {
            0 => queue.set_limit(tenant.clone(), 1_000).await.map(|_| Acknowledged::Limit(tenant)),
            1 => queue.done().await.map(|_| Acknowledged::Read),
            2 => queue.workers().await.map(|_| Acknowledged::Read),
            _ => queue.submit(id, "acme".into()).await.map(|_| Acknowledged::Job(id)),
        };
        result.map_err(|status| (world.now() - began, status))
    };
    let mut results = Results::default();
    let numbers = (0..).take_while(|number| interval * *number < time);
    for result in join_all(numbers.map(call)).await {
        match result {
            Ok(Acknowledged::Job(id)) => _ = results.jobs.insert(id),
            Ok(Acknowledged::Limit(tenant)) => results.tenants.push(tenant),
            Ok(Acknowledged::Read) => {}
            Err(failure) => results.failures.push(failure),
        }
    }
    results
}

/// Returns how many of `jobs` have not run, as `host` answers.
pub(super) async fn waiting(cluster: &Cluster, host: u32, jobs: &BTreeSet<u64>) -> usize {
    assert!(!jobs.is_empty());
    let done = cluster.client(host).done().await.expect("answered").into_owned().expect("a list");
    jobs.iter().filter(|id| !done.contains(id)).count()
}
