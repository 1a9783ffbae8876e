//! The ways to reach a *source*: a member that sends its view to a guest or to a leaving node
//! (`docs/protocol.md` §5.15).

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::TableExt;
use chinwag_core::__driver::drain::Phase;
use chinwag_core::__driver::guest::sources::{Candidate, SilentMajority, alternatives};
use chinwag_core::__driver::guest::{Malformed, View, is_isolated};
use chinwag_core::endpoint::{NoConnection, Table};
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rng::Rng;
use chinwag_core::rpc::{Code, Status};

use crate::base::limits::{BACKOFF_MAX, BACKOFF_MIN, FOLLOW_TIMEOUT, LOOKUP_TIMEOUT};
use crate::base::runtime::{Alarm, Runtime};
use crate::base::sync::lock;
use crate::call::client::Client;
use crate::call::stream_call::StreamCall;
use crate::call::target::Target;
use crate::life::inbox::{DialFailure, DialFailureKind};
use crate::life::seeds::Source;
use crate::serve::guests::{Follow, Guests};
use crate::shared::Shared;

/// The maximum number of known members that are asked in a row for the member list.
pub(super) const MEMBERS_TRIED_MAX: usize = 3;

/// The most chunks of one whole view. They hold a million members.
const VIEW_CHUNKS_MAX: usize = 1 << 14;

/// The reason why a seed or a member does not serve as a source. Its text is shown after the name
/// of that seed or member.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Lookup(std::io::Error),
    #[error("there is no connection: {0:?}")]
    NoConnection(NoConnection),
    /// The dial has failed, with this report from the connection's task.
    #[error("{why}")]
    Dial { why: String, kind: DialFailureKind },
    #[error(transparent)]
    Call(Status),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("its member list does not end")]
    EndlessView,
    #[error("its stream has ended")]
    Ended,
    #[error("it is joining or cut off")]
    Isolated,
    #[error("no answer in {0:?}")]
    Timeout(Duration),
}

impl SourceError {
    /// Returns whether a peer has answered, and a second attempt would get the same answer.
    pub(super) fn is_refusal(&self) -> bool {
        use Code::{
            Cancelled, ConnectionLost, DeadlineExceeded, Overloaded, PeerGone, Unavailable,
        };
        match self {
            Self::Dial { kind, .. } => *kind == DialFailureKind::Mismatch,
            Self::Call(status) => !matches!(
                status.code,
                Cancelled | ConnectionLost | DeadlineExceeded | Overloaded | PeerGone | Unavailable
            ),
            _ => false,
        }
    }
}

/// The whole view of a member, which a guest has received and not yet applied.
pub(super) struct Offer {
    pub(super) member: NodeId,
    pub(super) candidate: Candidate,
    pub(super) chunks: Vec<Bytes>,
    pub(super) stream: StreamCall<Follow>,
}

impl Offer {
    async fn at(shared: &Arc<Shared>, addr: SocketAddr) -> Result<Self, SourceError> {
        Self::of(shared, Dialer::new(shared).meet(addr).await?).await
    }

    pub(super) async fn of(shared: &Arc<Shared>, member: NodeId) -> Result<Self, SourceError> {
        let mut stream = open(shared, member).await?;
        let mut chunks = Vec::new();
        let mut view = View::new(shared.view.members().local().clone());
        while view.source().is_none() {
            if chunks.len() == VIEW_CHUNKS_MAX {
                return Err(SourceError::EndlessView);
            }
            let chunk = next_chunk(&mut stream).await?;
            view.handle_chunk(shared.node.runtime.now(), &chunk)?;
            chunks.push(chunk);
        }
        let is_isolated = chunks.iter().any(|chunk| is_isolated(chunk));
        let candidate = Candidate::new(&view.snapshot(), is_isolated);
        Ok(Self { member, candidate, chunks, stream })
    }
}

/// Asks `member` for its view.
async fn open(shared: &Arc<Shared>, member: NodeId) -> Result<StreamCall<Follow>, SourceError> {
    let mut target = Target::new(shared.clone(), member, shared.next_caller());
    // A drained node still needs its view, and holds back all calls that are not nested.
    target.depth = shared.node.life.leave.has_reached(Phase::Drained).into();
    let client = Client::<Guests>::new(target).without_timeout();
    client.request::<Follow>(&Vec::new().into()).open().await.map_err(SourceError::Call)
}

pub(super) async fn next_chunk(stream: &mut StreamCall<Follow>) -> Result<Bytes, SourceError> {
    stream.next().await.ok_or(SourceError::Ended)?.map_err(SourceError::Call)
}

/// Returns the stream of `member` with its first chunk, unless the member is joining or cut off.
pub(super) async fn open_fit(
    shared: &Arc<Shared>,
    member: NodeId,
) -> Result<(StreamCall<Follow>, Bytes), SourceError> {
    let opened = async {
        let mut stream = open(shared, member).await?;
        let chunk = next_chunk(&mut stream).await?;
        if is_isolated(&chunk) { Err(SourceError::Isolated) } else { Ok((stream, chunk)) }
    };
    within(&*shared.node.runtime, FOLLOW_TIMEOUT, opened).await
}

/// Searches until it finds another member than `source` that is neither joining nor cut off.
pub(super) async fn find_fit(shared: &Arc<Shared>, source: Option<NodeId>, mut rng: Rng) -> NodeId {
    let runtime = &*shared.node.runtime;
    let mut pause = BACKOFF_MIN;

    // `fit_at` returns the member at an address, if that can replace `source`.
    let is_fit = async |member| Some(member) != source && open_fit(shared, member).await.is_ok();
    let fit_at = async |addr| {
        let member = within(runtime, FOLLOW_TIMEOUT, Dialer::new(shared).meet(addr)).await.ok()?;
        is_fit(member).await.then_some(member)
    };

    loop {
        // The runs that the source names may have been replaced.
        shared.links.table(Table::forget_runs);

        // Ask a few known members first, dead ones too (§5.15.6).
        let mut addrs = alternatives(&shared.view.members(), source);
        rotate(&mut rng, &mut addrs);
        for addr in addrs.into_iter().take(MEMBERS_TRIED_MAX) {
            if let Some(member) = fit_at(addr).await {
                return member;
            }
        }

        // The source may know none of the members that run, so ask the seeds too.
        for (name, seed_source) in seeds(shared, &mut rng) {
            let mut addrs = look_up(runtime, &name, &seed_source).await.unwrap_or_default();
            rotate(&mut rng, &mut addrs);
            for addr in addrs {
                if let Some(member) = fit_at(addr).await {
                    return member;
                }
            }
        }

        Alarm::new(runtime).sleep(runtime.now().mono + pause).await;
        pause = BACKOFF_MAX.min(2 * pause);
    }
}

/// Asks the `silent` members until one of them is on the larger side of a partition
/// (`docs/protocol.md` §5.15.8).
pub(super) async fn find_larger_side(shared: &Arc<Shared>, silent: &SilentMajority) -> NodeId {
    let runtime = &*shared.node.runtime;
    for (addr, pause) in silent.attempts() {
        if let Ok(offer) = within(runtime, FOLLOW_TIMEOUT, Offer::at(shared, addr)).await
            && offer.candidate.is_on_larger_side(&shared.view.members())
        {
            return offer.member;
        }
        Alarm::new(runtime).sleep(runtime.now().mono + pause).await;
    }
    std::future::pending().await
}

/// Returns the seeds of a guest, beginning at a random one.
pub(super) fn seeds(shared: &Shared, rng: &mut Rng) -> Vec<(String, Source)> {
    let mut seeds: Vec<_> = lock(&shared.node.seeds).iter().cloned().collect();
    rotate(rng, &mut seeds);
    seeds
}

/// Returns the addresses of a seed.
pub(super) async fn look_up(
    runtime: &dyn Runtime,
    seed: &str,
    source: &Source,
) -> Result<Vec<SocketAddr>, SourceError> {
    let addrs = async { source.addresses(runtime, seed).await.map_err(SourceError::Lookup) };
    within(runtime, LOOKUP_TIMEOUT, addrs).await
}

/// Connects a guest to addresses. Concurrent dials must share one `Dialer` and one task, because
/// the guest's inbox reports each failure only once.
pub(super) struct Dialer<'a> {
    shared: &'a Shared,
    /// The failed dials that have left the inbox, and that nobody has taken yet.
    failures: Mutex<BTreeMap<SocketAddr, DialFailure>>,
}

impl<'a> Dialer<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        Self { shared, failures: Mutex::default() }
    }

    /// Connects to whichever member is at `addr`.
    pub(super) async fn meet(&self, addr: SocketAddr) -> Result<NodeId, SourceError> {
        let Shared { node, links, .. } = self.shared;
        // The failure of an earlier dial says nothing about this one.
        self.take_failure(addr);
        let to = Destination::new(addr, None);
        let link = links.find_or_dial(node.runtime.now(), to).map_err(SourceError::NoConnection)?;
        poll_fn(|cx| {
            node.inbox.task_waker.begin(cx.waker());
            let member = link.peer().map(|peer| peer.id);
            if let Some(member) = member.filter(|member| links.find(*member).is_some()) {
                return Poll::Ready(Ok(member));
            }
            let Some(DialFailure { why, kind, .. }) = self.take_failure(addr) else {
                return Poll::Pending;
            };
            Poll::Ready(Err(SourceError::Dial { why, kind }))
        })
        .await
    }

    fn take_failure(&self, addr: SocketAddr) -> Option<DialFailure> {
        let reported = self.shared.node.inbox.take().dial_failures;
        let mut failures = lock(&self.failures);
        failures.extend(reported.into_iter().map(|failure| (failure.addr, failure)));
        failures.remove(&addr)
    }
}

/// Makes a random element the first, so that followers spread over the members.
pub(super) fn rotate<T>(rng: &mut Rng, places: &mut [T]) {
    if !places.is_empty() {
        places.rotate_left(rng.index(places.len()));
    }
}

/// Returns the result of `future`, or an error if that takes longer than `time`.
pub(super) async fn within<T>(
    runtime: &dyn Runtime,
    time: Duration,
    future: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    let until = runtime.now().mono + time;
    let done = Alarm::new(runtime).race(until, future).await;
    done.unwrap_or(Err(SourceError::Timeout(time)))
}
