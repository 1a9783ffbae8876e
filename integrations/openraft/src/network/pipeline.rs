//! [`Pipeline`]: sends further entries to a follower before it has confirmed the earlier ones.
//!
//! Each request is an ordinary call, so followers of every release take part. openraft builds a
//! request when it is asked for one, from all entries up to then. So the time of asking decides the
//! size of the batches.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Bytes;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use futures_lite::{StreamExt, stream};
use futures_util::stream::FuturesOrdered;
use openraft::LogIdOptionExt;
use openraft::base::BoxStream;
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::type_config::alias::LogIdOf;

use super::window::{Flight, Window};
use super::{Answer, BoxFuture, Peer, Sender, unreachable};
use crate::group::RaftGroup;
use crate::member::Machine;

/// The bytes of entries in one request, unless it has a single entry. Only whole requests commit,
/// so longer ones would leave a group on a thin link without progress for seconds.
pub(crate) const REQUEST_LEN_MAX: usize = 256 << 10;
/// The time for which new entries wait for the answer to a short previous batch. A near follower
/// answers sooner, and so gets few large batches, which cost less CPU and fewer syncs.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// The time for which a new commit index waits for entries to travel with. That halves the calls
/// for a client that writes one command after the other.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// The number of unanswered requests at which sending pauses.
const IN_FLIGHT_MAX: usize = 32;

type Reply<C> = Result<AppendEntriesResponse<C>, RPCError<C>>;

/// One stream of requests to a follower.
pub(super) struct Pipeline<'a, C: RaftGroup, M: Machine<C>> {
    peer: &'a Peer<C, M>,
    sender: Arc<dyn Sender<C>>,
    /// The source of the requests, until it ends or a request fails.
    requests: Option<BoxStream<'static, AppendEntriesRequest<C>>>,
    /// The unanswered requests, in the same order as their `calls`.
    in_flight: VecDeque<Sent<C>>,
    calls: FuturesOrdered<BoxFuture<'a, Reply<C>>>,
    window: Window,
    /// The index of the first entry that was not sent.
    next_index: u64,
    /// The time at which the latest request was sent, if it was a short batch of entries.
    batch_sent_at: Option<Instant>,
}

/// A request in flight.
struct Sent<C: RaftGroup> {
    /// The entry before the request's entries.
    prev: Option<LogIdOf<C>>,
    /// The request's last entry, or `prev` if it has none.
    last: Option<LogIdOf<C>>,
    flight: Flight,
    /// Whether an earlier request was unanswered when this one was sent.
    may_overtake: bool,
}

enum Event<C: RaftGroup> {
    Reply(Reply<C>),
    Request(Option<AppendEntriesRequest<C>>),
}

impl<'a, C: RaftGroup, M: Machine<C>> Pipeline<'a, C, M> {
    /// Returns the answers to `requests`, in their order, up to the first that is no full success.
    /// openraft then begins another stream after the last confirmed entry.
    pub(super) fn start(
        peer: &'a Peer<C, M>,
        sender: Arc<dyn Sender<C>>,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
    ) -> BoxStream<'a, Answer<C>> {
        let (in_flight, calls, next_index, batch_sent_at) = Default::default();
        let requests = Some(requests);
        let window = Window::new(sender.borrowed(), peer.id);
        let pipeline =
            Self { peer, sender, requests, in_flight, calls, window, next_index, batch_sent_at };
        Box::pin(stream::unfold(pipeline, |mut it| async { Some((it.next_answer().await?, it)) }))
    }

    async fn next_answer(&mut self) -> Option<Answer<C>> {
        while self.requests.is_some() || !self.in_flight.is_empty() {
            match self.next_event().await {
                Event::Request(Some(request)) => self.send(request).await,
                Event::Request(None) => self.requests = None,
                Event::Reply(reply) => {
                    if let Some(answer) = self.answer(reply) {
                        return Some(answer);
                    }
                }
            }
        }
        None
    }

    /// Waits for the reply to the oldest request, or for a request that may be sent now.
    async fn next_event(&mut self) -> Event<C> {
        let runtime = &self.peer.runtime;
        let count = self.in_flight.len();
        let has_room = count < IN_FLIGHT_MAX && self.window.has_room(runtime.now().mono);
        let reply = async {
            let Some(reply) = self.calls.next().await else { return pending().await };
            Event::Reply(reply)
        };
        let request = async {
            let Some(requests) = self.requests.as_mut().filter(|_| has_room) else {
                return pending().await;
            };
            if count > 0 {
                self.sender.appended(self.next_index).await;
                if let Some(at) = self.batch_sent_at {
                    runtime.sleep_until(at + BATCH_INTERVAL).await;
                }
            } else if self.batch_sent_at.is_some() {
                or(self.sender.appended(self.next_index), runtime.sleep(COMMIT_DELAY)).await;
            }
            Event::Request(requests.next().await)
        };
        or(reply, request).await
    }

    async fn send(&mut self, request: AppendEntriesRequest<C>) {
        let peer = self.peer;
        let prev = request.prev_log_id.clone();
        let last = request.entries.last().map(RaftEntry::log_id).or_else(|| prev.clone());
        let encoded = peer.encoded(&request.entries).await;
        let len = encoded.iter().flatten().map(Bytes::len).sum();
        self.next_index = last.next_index();
        let now = peer.runtime.now().mono;
        let is_short_batch = last != prev && len < REQUEST_LEN_MAX / 2;
        self.batch_sent_at = is_short_batch.then_some(now);
        let may_overtake = !self.in_flight.is_empty();
        let flight = self.window.handle_send(len, now);
        self.in_flight.push_back(Sent { prev, last, flight, may_overtake });
        let call = async move {
            peer.append_all(request, encoded.map_err(unreachable)?, flight.len_ahead).await
        };
        self.calls.push_back(Box::pin(call));
    }

    /// Takes the reply to the oldest request, and returns the answer for openraft, if it gets one.
    fn answer(&mut self, reply: Reply<C>) -> Option<Answer<C>> {
        let sent = self.in_flight.pop_front()?;
        if let Ok(AppendEntriesResponse::Success) = reply {
            self.window.handle_success(sent.flight, self.peer.runtime.now().mono);
            // openraft would take this answer for that of a later request without entries too, and
            // could confirm a read by it. That request's own answer covers both.
            let is_repeated = self.in_flight.front().is_some_and(|next| next.last == sent.last);
            return (!is_repeated).then_some(Ok(Ok(sent.last)));
        }
        (self.requests, self.in_flight, self.calls) = Default::default();
        self.window.clear();
        match reply {
            // openraft would conclude that the follower has lost its log.
            Ok(AppendEntriesResponse::Conflict) if sent.may_overtake => None,
            reply => Some(reply.map(|reply| reply.into_stream_result(sent.prev, sent.last))),
        }
    }
}
