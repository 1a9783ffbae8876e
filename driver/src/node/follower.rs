//! [`Follower`]: keeps the member list of a guest (a caller that is not a member) up to date. One
//! member, the *source*, streams its list to the guest. When that stream ends, the guest finds
//! another source (`docs/protocol.md` §5.15).

use std::future::{Future, poll_fn};
use std::sync::Arc;

use chinwag_core::__driver::endpoint::Reach;
use chinwag_core::__driver::guest::sources::SilentMajority;
use chinwag_core::__driver::guest::{View, is_isolated};
use chinwag_core::__driver::{TableExt, excerpt};
use chinwag_core::endpoint::Table;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rng::Rng;

use crate::base::debug_as_display;
use crate::base::limits::{
    BACKOFF_MAX, BACKOFF_MIN, FOLLOW_TIMEOUT, SEED_WARNING_MAX, SEED_WARNING_MIN,
};
use crate::base::runtime::Alarm;
use crate::base::sync::first_of;
use crate::call::stream_call::StreamCall;
use crate::node::seed_search;
use crate::node::sources::{self, MEMBERS_TRIED_MAX, Offer, SourceError, within};
use crate::node::start_error::StartError;
use crate::serve::guests::Follow;
use crate::shared::Shared;

/// The updater of a guest's member list, which a member streams to it. It runs inside `connect`
/// until the first list arrives, and then as a background task.
pub(super) struct Follower {
    shared: Arc<Shared>,
    view: View,
    rng: Rng,
    /// Whether the member that streams the list was joining or cut off, according to its last
    /// chunk.
    is_source_isolated: bool,
}

impl Follower {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let view = View::new(shared.view.members().local().clone());
        let rng = Rng::new(shared.node.runtime.seed());
        Self { shared, view, rng, is_source_isolated: false }
    }

    /// Applies member list updates from `stream`, and switches to another member whenever a stream
    /// ends. While no member answers, the last list stays. A panic closes the guest.
    pub(super) async fn run(self, stream: StreamCall<Follow>) {
        let shared = self.shared.clone();
        let mut following = std::pin::pin!(self.follow_all(stream));
        poll_fn(|cx| shared.close_on_panic(|| following.as_mut().poll(cx))).await;
    }

    async fn follow_all(mut self, mut stream: StreamCall<Follow>) {
        let runtime = self.shared.node.runtime.clone();
        loop {
            // Limit the retry rate, in case members end their streams at once.
            let not_before = runtime.now().mono + BACKOFF_MIN;
            let better = self.read(&mut stream).await;
            drop(stream);
            Alarm::new(&*runtime).sleep(not_before).await;

            // Move to the better source if one was found, and otherwise search among all members
            // and seeds.
            if better.is_some() {
                self.view.lose_source();
            }
            stream = match self.follow_any(better.as_slice(), &mut Vec::new()).await {
                Some(stream) => stream,
                None => self.begin_again().await,
            };
        }
    }

    /// Applies the updates from `stream`, and returns `None` when it ends. While the sending member
    /// is joining, cut off or in a minority, also searches for a better member to follow, and
    /// returns that member's id as soon as one is found (`docs/protocol.md` §5.15.6, §5.15.8).
    async fn read(&mut self, stream: &mut StreamCall<Follow>) -> Option<NodeId> {
        let shared = self.shared.clone();
        let silent_majority = || SilentMajority::of(&shared.view.members());

        // Each pass lasts for as long as the reason to search stays the same.
        loop {
            let is_isolated = self.is_source_isolated;
            let silent = silent_majority();
            let source = self.view.source();
            let rng = Rng::new(self.rng.next_u64());

            let search = async {
                let better = if is_isolated {
                    // The source may know few of the members, so any that has joined is better.
                    sources::find_fit(&shared, source, rng).await
                } else if let Some(silent) = &silent {
                    // More members have died by suspicion than are live, as on the smaller side of
                    // a partition.
                    sources::find_larger_side(&shared, silent).await
                } else {
                    std::future::pending().await
                };
                Ok(Some(better))
            };

            // This returns `Ok(None)` when the search is outdated, and an error when the stream
            // ends.
            let listen = async {
                while self.is_source_isolated == is_isolated
                    && (is_isolated || silent_majority() == silent)
                {
                    self.hear(stream).await?;
                }
                Ok::<_, SourceError>(None)
            };

            let better = first_of(listen, search).await.ok()?;
            if better.is_some() {
                return better;
            }
        }
    }

    /// Retries [`Follower::begin`] with exponential backoff until a member answers, and returns
    /// that member's stream. Logs the failures at doubling intervals.
    async fn begin_again(&mut self) -> StreamCall<Follow> {
        let mut pause = BACKOFF_MIN;
        let mut warning_interval = SEED_WARNING_MIN;
        let mut warn_at = self.shared.node.runtime.now().mono;

        loop {
            let error = match self.begin().await {
                Ok(stream) => return stream,
                Err(error) => error,
            };

            let local = self.shared.node.id;
            let now = self.shared.node.runtime.now().mono;
            if now >= warn_at {
                let error = error.to_string();
                tracing::warn!(
                    target: "chinwag::guest", %local, error, "the guest follows no member"
                );
                warn_at = now + warning_interval;
                warning_interval = (warning_interval * 2).min(SEED_WARNING_MAX);
            }

            let runtime = &*self.shared.node.runtime;
            Alarm::new(runtime).sleep(runtime.now().mono + pause).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
    }

    /// Finds a member that sends its member list, and returns the stream of its updates. Tries
    /// known members that seem reachable, then the seeds, then the other known members. The error
    /// lists every failed attempt.
    pub(super) async fn begin(&mut self) -> Result<StreamCall<Follow>, ConnectError> {
        let mut tried = Vec::new();

        // Without a source, the guest does not learn of restarts. So its calls may reach any run of
        // a member.
        let lost = self.view.source();
        self.view.lose_source();
        self.shared.links.table(Table::forget_runs);

        let mut members: Vec<NodeId> = self.shared.view.topology().iter().collect();
        sources::rotate(&mut self.rng, &mut members);
        // Try the previous source last: it has just failed, although it may be back.
        members.sort_by_key(|member| Some(*member) == lost);

        // Try the seeds before unreachable members: behind a load balancer, only the seeds work.
        let (reachable, unreachable): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|member| self.may_be_reached(*member));
        if let Some(stream) = self.follow_any(&reachable, &mut tried).await {
            return Ok(stream);
        }
        if let Some(offer) = seed_search::best_offer(&self.shared, &mut self.rng, &mut tried).await
        {
            return Ok(self.accept(offer));
        }
        self.follow_any(&unreachable, &mut tried).await.ok_or_else(|| ConnectError::of(tried))
    }

    /// Returns whether `member` is in the view, and dials to it are neither slow nor failing.
    fn may_be_reached(&self, member: NodeId) -> bool {
        let Shared { node, links, view, .. } = &*self.shared;
        let members = view.members();
        let Some(record) = members.get(member) else { return false };
        links.reach(node.runtime.now(), Destination::new(record.addr, Some(member))) < Reach::Slow
    }

    /// Asks up to `MEMBERS_TRIED_MAX` of `members` in turn for the member list, and returns the
    /// stream of the first that answers. Appends each failure to `tried`.
    async fn follow_any(
        &mut self,
        members: &[NodeId],
        tried: &mut Vec<(String, SourceError)>,
    ) -> Option<StreamCall<Follow>> {
        let runtime = self.shared.node.runtime.clone();
        // Try only a few: the whole cluster may have moved, and then only the seeds can find it.
        for &member in members.iter().take(MEMBERS_TRIED_MAX) {
            match within(&*runtime, FOLLOW_TIMEOUT, Offer::of(&self.shared, member)).await {
                Ok(offer) => return Some(self.accept(offer)),
                Err(why) => tried.push((format!("node {member}"), why)),
            }
        }
        None
    }

    /// Applies the member list that a member has sent in its `Offer`, and returns the stream of
    /// that member's further updates.
    fn accept(&mut self, Offer { member, chunks, stream, .. }: Offer) -> StreamCall<Follow> {
        for chunk in chunks {
            // The result is ignored, because each chunk was already decoded to build the `Offer`.
            _ = self.apply(&chunk);
        }
        tracing::debug!(target: "chinwag::guest", local = %self.shared.node.id, %member, "follows");
        stream
    }

    /// Reads one chunk of member list updates from `stream`, applies it, and publishes the changes.
    /// Fails if the stream has ended or failed, or the chunk is malformed.
    async fn hear(&mut self, stream: &mut StreamCall<Follow>) -> Result<(), SourceError> {
        self.apply(&sources::next_chunk(stream).await?)
    }

    fn apply(&mut self, chunk: &[u8]) -> Result<(), SourceError> {
        self.is_source_isolated = is_isolated(chunk);
        let now = self.shared.node.runtime.now();
        let events = self.view.handle_chunk(now, chunk)?;
        if !events.is_empty() {
            self.shared.publish_followed(self.view.snapshot(), &events);
        }
        Ok(())
    }
}

/// The reason why a guest did not connect. No connection or task of the guest remains.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The builder's settings are invalid.
    #[error(transparent)]
    Start(StartError),
    /// No member answered. Each pair is one attempt: the seed, address or node id, and why it
    /// failed.
    #[error("{}", unanswered(.0))]
    Unreachable(Vec<(String, String)>),
    /// At least one peer answered, but the secret, a certificate, the cluster's name or the
    /// protocol did not fit, or an interceptor refused the guest. The pairs are as in
    /// `Unreachable`.
    #[error("refused: {}", attempts(.0))]
    Refused(Vec<(String, String)>),
}

debug_as_display!(ConnectError);

impl ConnectError {
    fn of(tried: Vec<(String, SourceError)>) -> Self {
        let is_refused = tried.iter().any(|(_, why)| why.is_refusal());
        let tried = tried.into_iter().map(|(place, why)| (place, why.to_string())).collect();
        if is_refused { Self::Refused(tried) } else { Self::Unreachable(tried) }
    }
}

fn unanswered(tried: &[(String, String)]) -> String {
    if tried.is_empty() {
        return "the guest does not know of any member: give it a seed, as `host:port`".into();
    }
    format!("no member answered: {}", attempts(tried))
}

fn attempts(tried: &[(String, String)]) -> String {
    let tried: Vec<_> =
        tried.iter().map(|(place, why)| format!("{}: {why}", excerpt(place))).collect();
    tried.join("; ")
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::base::runtime::fake::FakeRuntime;
    use crate::base::sync::lock;
    use crate::life::seeds::Source;
    use crate::node::handle::Node;
    use crate::serve::guests::Guests;

    /// Without the pause, the guest would keep a CPU core and its seeds' name server busy.
    #[test]
    fn a_guest_that_finds_no_member_pauses_before_it_tries_again() {
        let runtime = Arc::<FakeRuntime>::default();
        let listen: SocketAddr = ([10, 0, 0, 1], 1).into();
        let start = Node::builder(1, listen).cluster("test").insecure().start_on(runtime.clone());
        let node = runtime.block_on(start).expect("it starts");
        assert!(node.remove_service::<Guests>(), "it does not serve the member list");
        let tries = Arc::new(AtomicUsize::new(0));
        let counted = tries.clone();
        let provider = move || {
            assert!(counted.fetch_add(1, Ordering::SeqCst) < 100, "it does not pause");
            async { Err(io::Error::other("the registry is away")) }
        };
        let source = Source::Provider(Arc::new(provider));
        lock(&node.shared().node.seeds).add("instances".into(), source);
        let mut follower = Follower::new(node.shared().clone());
        let mut search = pin!(follower.begin_again());
        for _ in 0..100 {
            assert!(runtime.poll(search.as_mut()).is_pending());
            runtime.advance(Duration::from_millis(100));
        }
        let tries = tries.load(Ordering::SeqCst);
        assert!((5..15).contains(&tries), "{tries} tries in 10 s");
    }
}
