//! [`gather`]: asks replicas until a consistency level is met, and asks additional ones when some
//! fail or are slow (PROTOCOL.md §6.3.9, §6.3.14).
//!
//! Suppose that A writes at `Quorum`, and needs one of B and C. It asks B, whose disk hangs. The
//! write would fail after its `timeout`, although C could have answered at once. Asking all
//! replicas each time would avoid that, but at the price of needless requests.
//!
//! The invariant is that no replica is asked twice, and that the level is met only if each *group*
//! has its own number of successful answers. A group is all replicas, or those of one data centre.
//!
//! So `gather` first asks only as many replicas as are needed. It replaces a failed request at
//! once. Each time the 99th percentile of recent response times passes, it sends a *backup request*
//! for each answer that is still missing, like Cassandra's speculative retry. Earlier requests stay
//! open meanwhile.
//!
//! If local answers alone meet the level of a write, `gather` waits a little longer for a replica
//! in another data centre, so that the write survives the loss of the local one. The write succeeds
//! even if that answer does not come.

use std::collections::{BTreeMap, VecDeque};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Member, Node, NodeId, Status};

use crate::model::lock;

/// The replicas that a read or write may ask, and the number of answers needed from each group (all
/// replicas, or one data centre).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Quota {
    /// The number of successful answers needed from each group of replicas.
    pub(crate) needs: Vec<usize>,
    /// The replicas in the order in which they are asked, each with its group's index in `needs`.
    pub(crate) order: Vec<(NodeId, usize)>,
    /// Whether backup requests go to every data centre at once. The replicas of one data centre
    /// often fail together, and asking them in turn would use up the `timeout`.
    pub(crate) backs_up_everywhere: bool,
}

impl Quota {
    /// Returns the number of answers needed from all groups together.
    pub(crate) fn needed(&self) -> usize {
        self.needs.iter().sum()
    }
}

/// The times for which [`gather`] waits for answers.
pub(crate) struct Waits {
    /// The delay before a backup request.
    pub(crate) backup: Duration,
    /// The replicas in other data centres, of which one should be among the answers. Each comes
    /// with the time after its request for which its answer is awaited, even if the level is met.
    pub(crate) remote: Vec<(NodeId, Duration)>,
    /// The replicas in other data centres that would answer too late.
    pub(crate) lagging: Vec<NodeId>,
}

impl Waits {
    fn for_remote(&self, node: NodeId) -> Option<Duration> {
        self.remote.iter().find(|(id, _)| *id == node).map(|(_, wait)| *wait)
    }
}

/// The outcome of asking replicas: their successful answers, their errors, and the shortfall.
pub(crate) struct Gathered<T> {
    pub(crate) answers: Vec<(NodeId, T)>,
    pub(crate) failures: Vec<(NodeId, Status)>,
    /// The number of successful answers, counting for each group at most as many as it needs.
    pub(crate) met: usize,
    /// The number of needed answers that did not arrive. Zero means that the level is met.
    pub(crate) lacking: usize,
}

type Asking<'a, T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send + 'a>>;

/// A request in flight to one replica.
struct OpenRequest<'a, T> {
    node: NodeId,
    group: usize,
    /// The end of the wait for a remote replica.
    awaited_until: Option<Instant>,
    asking: Asking<'a, T>,
}

struct Gathering<'a, T, F> {
    local: &'a Node,
    quota: &'a Quota,
    waits: &'a Waits,
    ask: F,
    /// The replicas not asked yet, in the quota's order, each with its group's index.
    left: Vec<(NodeId, usize)>,
    open: Vec<OpenRequest<'a, T>>,
    have: Vec<usize>,
    answers: Vec<(NodeId, T)>,
    failures: Vec<(NodeId, Status)>,
}

impl<'a, T, F, A> Gathering<'a, T, F>
where
    F: Fn(NodeId) -> A,
    A: Future<Output = Result<T, Status>> + Send + 'a,
{
    /// Starts requests to the next `count` replicas of `group` that have not been asked yet.
    fn begin(&mut self, group: usize, count: usize) {
        for _ in 0..count {
            let Some(at) = self.left.iter().position(|(_, of)| *of == group) else { return };
            let (node, _) = self.left.remove(at);
            self.request(node, group);
        }
    }

    /// Starts requests in the place of `count` failed or slow ones of `group`.
    fn back_up(&mut self, group: usize, count: usize) {
        if count == 0 || !self.quota.backs_up_everywhere {
            return self.begin(group, count);
        }

        // A cut link silences all replicas behind it, so each data centre gets `count` requests.
        let members = self.local.members();
        let mut counts = BTreeMap::new();
        let mut is_among_next_of_dc = |node| {
            let taken = counts.entry(members.get(node).map(Member::data_center)).or_insert(0);
            *taken += 1;
            *taken <= count
        };
        let next =
            self.left.extract_if(.., |(node, of)| *of == group && is_among_next_of_dc(*node));
        for (node, _) in Vec::from_iter(next) {
            self.request(node, group);
        }
    }

    fn request(&mut self, node: NodeId, group: usize) {
        let awaited_until = self.waits.for_remote(node).map(|wait| self.local.now().mono + wait);
        let asking = Box::pin((self.ask)(node));
        self.open.push(OpenRequest { node, group, awaited_until, asking });
    }

    /// Returns how many more successful answers `group` needs.
    fn missing(&self, group: usize) -> usize {
        self.quota.needs[group].saturating_sub(self.have[group])
    }

    fn missing_in_all(&self) -> usize {
        (0..self.quota.needs.len()).map(|group| self.missing(group)).sum()
    }

    /// Starts backup requests for each answer that is still missing, even if other requests are in
    /// flight.
    fn stand_in(&mut self) {
        for group in 0..self.quota.needs.len() {
            self.back_up(group, self.missing(group));
        }
    }

    /// Polls every request in flight and records the results. Replaces a failed request with one to
    /// another replica if its group would otherwise fall short.
    fn poll(&mut self, cx: &mut Context<'_>) {
        let mut at = 0;
        while at < self.open.len() {
            let Poll::Ready(result) = self.open[at].asking.as_mut().poll(cx) else {
                at += 1;
                continue;
            };

            let OpenRequest { node, group, .. } = self.open.remove(at);
            match result {
                Ok(answer) => {
                    self.answers.push((node, answer));
                    self.have[group] += 1;
                }
                Err(status) => self.failures.push((node, status)),
            }

            // A backup request may already be in flight. A new one is appended to `open`, so this
            // loop polls it too.
            let open = self.open.iter().filter(|request| request.group == group).count();
            self.back_up(group, self.missing(group).saturating_sub(open));
        }
    }

    /// Returns the time until which to wait for a remote answer, unless one has come or all
    /// requests to remote replicas have failed.
    fn remote_wait_end(&self) -> Option<Instant> {
        if self.answers.iter().any(|(node, _)| self.waits.for_remote(*node).is_some()) {
            return None;
        }
        self.open.iter().filter_map(|request| request.awaited_until).max()
    }

    /// Waits until a remote replica has answered, or all that were asked have failed or are late.
    async fn wait_for_remote(&mut self) {
        let runtime = self.local.runtime();
        while let Some(until) = self.remote_wait_end() {
            let open = self.open.len();
            let one_has_ended = poll_fn(|cx| {
                self.poll(cx);
                if self.open.len() < open { Poll::Ready(()) } else { Poll::Pending }
            });
            if runtime.timeout_at(until, one_has_ended).await.is_err() {
                return;
            }
        }
    }
}

/// Calls `ask` for as many replicas of `quota` as are needed, and for further ones when a request
/// fails or is slow. Returns once enough have answered, no request is in flight, or `is_void`
/// reports that further answers are useless. If only local replicas have answered, it first waits
/// for a remote one as long as `waits` allows.
pub(crate) async fn gather<'a, T, F, A>(
    node: &'a Node,
    quota: &'a Quota,
    waits: &'a Waits,
    is_void: impl Fn() -> bool,
    ask: F,
) -> Gathered<T>
where
    T: Send + 'a,
    F: Fn(NodeId) -> A,
    A: Future<Output = Result<T, Status>> + Send + 'a,
{
    let mut gathering = Gathering {
        local: node,
        quota,
        waits,
        ask,
        left: quota.order.clone(),
        open: Vec::new(),
        have: vec![0; quota.needs.len()],
        answers: Vec::new(),
        failures: Vec::new(),
    };
    for (group, &count) in quota.needs.iter().enumerate() {
        gathering.begin(group, count);
    }

    let mut time: Option<Pin<Box<dyn Future<Output = ()> + Send>>> = None;
    poll_fn(|cx| {
        loop {
            gathering.poll(cx);
            // The level is met, or no request is left that could meet it, or the caller needs a new
            // plan.
            if gathering.missing_in_all() == 0 || gathering.open.is_empty() || is_void() {
                return Poll::Ready(());
            }

            // The timer only starts backup requests, so it is needless once all are asked.
            if gathering.left.is_empty() {
                return Poll::Pending;
            }
            let sleep = time.get_or_insert_with(|| Box::pin(node.sleep(waits.backup)));
            if sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            time = None;
            gathering.stand_in();
        }
    })
    .await;

    if gathering.missing_in_all() == 0 && gathering.remote_wait_end().is_some() {
        // The future is boxed, because it would enlarge that of every read and write.
        Box::pin(gathering.wait_for_remote()).await;
    }

    let met = gathering.have.iter().zip(&quota.needs).map(|(have, need)| have.min(need)).sum();
    let lacking = gathering.missing_in_all();
    Gathered { answers: gathering.answers, failures: gathering.failures, met, lacking }
}

/// Recent response times of replicas. They set the delay before a backup request goes to another
/// replica.
#[derive(Debug, Default)]
pub(crate) struct HedgeDelay {
    latest: Mutex<RecentTimes>,
}

#[derive(Debug, Default)]
struct RecentTimes {
    times: VecDeque<Duration>,
    /// The number of response times recorded since `wait` was last computed.
    since: usize,
    wait: Option<Duration>,
}

/// The number of recent response times that are kept. Two of them lie above the 99th percentile.
const ANSWERS_MAX: usize = 200;
/// The number of responses after which the delay for backup requests is recomputed.
const ANSWERS_SINCE_MAX: usize = 20;
/// The divisor of the timeout that gives the delay for backup requests, until enough response times
/// are recorded.
const HEDGE_DELAY_DIVISOR: u32 = 50;
/// The shortest delay before a backup request. With less, scheduler jitter would cause needless
/// requests.
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(5);

impl HedgeDelay {
    /// Records one response time, and periodically recomputes the 99th percentile.
    pub(crate) fn note(&self, time: Duration) {
        let mut latest = lock(&self.latest);
        if latest.times.len() == ANSWERS_MAX {
            latest.times.pop_front();
        }
        latest.times.push_back(time);

        latest.since += 1;
        if latest.since >= ANSWERS_SINCE_MAX {
            let mut times: Vec<Duration> = latest.times.iter().copied().collect();
            times.sort_unstable();
            latest.wait = Some(times[(times.len() - 1) * 99 / 100]);
            latest.since = 0;
        }
    }

    /// Returns how long to wait for an answer before also asking another replica: the 99th
    /// percentile of recent response times, or a fiftieth of `timeout` until enough are recorded.
    /// The result is kept between 5 ms and half of `timeout`.
    pub(crate) fn wait(&self, timeout: Duration) -> Duration {
        let wait = lock(&self.latest).wait.unwrap_or(timeout / HEDGE_DELAY_DIVISOR);
        wait.max(HEDGE_DELAY_MIN).min(timeout / 2)
    }
}

#[cfg(test)]
mod tests;
