//! Long polls: a member that has no jobs is slow, but must still be asked.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use chinwag::{Context, service};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::life::lock;

use super::*;

/// The member whose jobs come in bursts. The others always have one.
const BURSTY: u64 = 2;

#[derive(Clone)]
struct Jobs {
    world: World,
    /// The time for which a poll waits for a job. Beyond 5 s, the poll ends by its deadline.
    hold: Duration,
    /// The times at which the waiting jobs of [`BURSTY`] arrived.
    waiting: Arc<Mutex<VecDeque<Duration>>>,
    longest_wait: Arc<Mutex<Duration>>,
}

#[service(name = "jobs")]
impl Jobs {
    #[method(name = "poll")]
    async fn poll(&self, cx: &Context) {
        let until = self.world.now() + self.hold;
        cx.runtime().sleep(millis(20)).await;
        while cx.runtime().id().get() == BURSTY && self.world.now() < until && !self.take() {
            cx.runtime().sleep(millis(50)).await;
        }
    }
}

impl Jobs {
    /// Takes the oldest job, and returns whether there was one.
    fn take(&self) -> bool {
        let Some(since) = lock(&self.waiting).pop_front() else { return false };
        let mut longest = lock(&self.longest_wait);
        *longest = longest.max(self.world.now() - since);
        true
    }
}

/// Polls 200 times a second, while a burst of ten jobs arrives after each of `pauses`. Returns the
/// longest wait of a job, and the number of failed polls.
pub(super) async fn poll_through_bursts(
    cluster: &Cluster,
    rotation: Option<Rotation>,
    hold: Duration,
    pauses: &[Duration],
) -> (Duration, usize) {
    let Cluster { world, caller, .. } = cluster;
    let jobs =
        Jobs { world: world.clone(), hold, waiting: Arc::default(), longest_wait: Arc::default() };
    for node in (1..).map_while(|host| world.node(host)) {
        node.remove_service::<Jobs>();
        node.add_service(jobs.clone()).expect("added");
    }
    let client = rotation.map_or(caller.balanced(), |it| caller.balanced().selector(it));
    let mut polls = Vec::new();
    for pause in pauses {
        let mut burst_at = Some(world.now() + *pause);
        while burst_at.is_some() || !lock(&jobs.waiting).is_empty() {
            let client = JobsClient(client.clone());
            polls.push(caller.runtime().spawn(async move { client.poll().await.is_ok() }));
            world.run_for(millis(5)).await;
            if let Some(at) = burst_at.take_if(|at| *at <= world.now()) {
                lock(&jobs.waiting).extend([at; 10]);
            }
        }
    }
    let failed = join_all(polls).await.into_iter().filter(|it| !matches!(it, Ok(true))).count();
    (*lock(&jobs.longest_wait), failed)
}

#[test]
#[ignore = "slow"]
fn a_burst_of_jobs_at_an_idle_member_is_fetched_within_two_seconds() {
    let cases =
        [case("polls that end soon", [0], secs(2)), case("polls that wait for a job", [1], FAR)];
    check_cases(0..2, &cases, |world, hold| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        let (wait, _) = poll_through_bursts(&cluster, None, hold, &[secs(23), secs(7)]).await;
        assert!(wait < secs(2), "{wait:?}");
    });
}
