//! [`Pipeline`]: sends further entries to a follower before it has confirmed the earlier ones.
//!
//! Each request is an ordinary call. openraft builds a request when it is asked for one, from all
//! entries up to then. So the time of asking decides the size of the batches.
//!
//! Unless the follower's latest answers show a high rate, a request is sent in parts, and openraft
//! gets an answer for each.
//!
//! The answer to a commit can confirm a read, which would otherwise wait for a heartbeat in flight
//! and then for the next. But openraft dates the answer to a request without entries by the batch
//! before it in the stream. So such a request begins a new stream.

use std::collections::VecDeque;
use std::future::pending;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use futures_lite::{StreamExt, stream};
use futures_util::stream::FuturesOrdered;
use openraft::LogIdOptionExt;
use openraft::base::BoxStream;
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::raft::AppendEntriesRequest;
use openraft::type_config::alias::LogIdOf;

use super::batch::AppendBatch;
use super::window::{InflightBatch, InflightWindow};
use super::{Answer, BoxFuture, Peer, ReplicaHooks, unreachable};
use crate::group::RaftGroup;
use crate::lock;
use crate::member::Fsm;
use crate::messages::AppendEntriesResponse;

/// The time for which new entries wait for the answer to the previous batch. A near follower
/// answers sooner, and so gets few large batches, which cost less CPU and fewer syncs.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// The time for which a new commit index waits for entries to travel with. That halves the calls
/// for a client that writes one command after the other.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// The number of unanswered requests at which sending pauses.
const IN_FLIGHT_MAX: usize = 32;

type Reply<C> = Result<AppendEntriesResponse<C>, RPCError<C>>;

/// One stream of requests to a follower.
pub(super) struct Pipeline<'a, C: RaftGroup, M: Fsm<C>> {
    peer: &'a Peer<C, M>,
    hooks: Arc<dyn ReplicaHooks<C>>,
    /// The source of the requests, until it ends or a request fails.
    requests: Option<BoxStream<'static, AppendEntriesRequest<C>>>,
    /// The rest of a request, which is sent before any other.
    rest: Option<AppendBatch<C>>,
    /// The unanswered requests, in the same order as their `calls`.
    in_flight: VecDeque<Sent<C>>,
    calls: FuturesOrdered<BoxFuture<'a, Reply<C>>>,
    window: InflightWindow,
    has_sent: bool,
    /// The index of the first entry that was not sent.
    next_index: u64,
    /// The time at which the latest request was sent, if it had entries.
    batch_sent_at: Option<Instant>,
}

/// A request in flight.
struct Sent<C: RaftGroup> {
    /// The entry before the request's entries.
    prev: Option<LogIdOf<C>>,
    /// The request's last entry, or `prev` if it has none.
    last: Option<LogIdOf<C>>,
    flight: InflightBatch,
    /// Whether an earlier request was unanswered when this one was sent.
    may_overtake: bool,
}

enum PipelineEvent<C: RaftGroup> {
    Reply(Reply<C>),
    Request(Option<AppendEntriesRequest<C>>),
    Rest(AppendBatch<C>),
}

impl<'a, C: RaftGroup, M: Fsm<C>> Pipeline<'a, C, M> {
    /// Returns the answers to `requests`, in their order, up to the first that is no full success.
    /// openraft then begins another stream after the last confirmed entry.
    pub(super) fn start(
        peer: &'a Peer<C, M>,
        hooks: Arc<dyn ReplicaHooks<C>>,
        requests: BoxStream<'static, AppendEntriesRequest<C>>,
    ) -> BoxStream<'a, Answer<C>> {
        let kept_window = lock(&peer.kept_window).take();
        let has_sent = kept_window.is_some();
        let pipeline = Self {
            peer,
            window: kept_window.unwrap_or_else(|| InflightWindow::new(hooks.budget(), peer.id)),
            hooks,
            requests: Some(requests),
            rest: None,
            in_flight: VecDeque::new(),
            calls: FuturesOrdered::new(),
            has_sent,
            next_index: 0,
            batch_sent_at: None,
        };

        Box::pin(stream::unfold(pipeline, |mut pipeline| async {
            let answer = pipeline.next_answer().await?;
            Some((answer, pipeline))
        }))
    }

    /// Sends requests until there is an answer for openraft. Returns `None` at the stream's end.
    async fn next_answer(&mut self) -> Option<Answer<C>> {
        while self.requests.is_some() || !self.in_flight.is_empty() {
            match self.next_event().await {
                PipelineEvent::Request(Some(request)) if self.is_commit_of_batch(&request) => {
                    self.restart();
                }
                PipelineEvent::Request(Some(request)) => {
                    match self.peer.encoded(&request.entries).await {
                        Ok(encoded) => self.send(AppendBatch { request, encoded }),
                        Err(status) => {
                            self.end();
                            return Some(Err(unreachable(status).into()));
                        }
                    }
                }
                PipelineEvent::Request(None) => self.requests = None,
                PipelineEvent::Rest(rest) => self.send(rest),
                PipelineEvent::Reply(reply) => {
                    if let Some(answer) = self.answer(reply) {
                        return Some(answer);
                    }
                }
            }
        }
        None
    }

    /// Waits for the reply to the oldest request, or for a request that may be sent now.
    async fn next_event(&mut self) -> PipelineEvent<C> {
        let runtime = &self.peer.runtime;
        let count = self.in_flight.len();
        let has_room = count < IN_FLIGHT_MAX && self.window.has_room();

        let reply = async {
            let Some(reply) = self.calls.next().await else { return pending().await };
            PipelineEvent::Reply(reply)
        };

        let request = async {
            let requests = match &mut self.requests {
                Some(requests) if has_room => requests,
                _ => return pending().await,
            };
            if let Some(rest) = self.rest.take() {
                return PipelineEvent::Rest(rest);
            }

            if count > 0 {
                // While a request is unanswered, only new entries are worth another call.
                self.hooks.appended(self.next_index).await;
                if let Some(at) = self.batch_sent_at {
                    runtime.sleep_until(at + BATCH_INTERVAL).await;
                }
            } else if self.batch_sent_at.is_some() {
                // The latest batch is confirmed. Its commit waits for entries to travel with.
                or(self.hooks.appended(self.next_index), runtime.sleep(COMMIT_DELAY)).await;
            }
            PipelineEvent::Request(requests.next().await)
        };

        or(reply, request).await
    }

    /// Returns whether `request` carries only the commit of the confirmed batch before it.
    fn is_commit_of_batch(&self, request: &AppendEntriesRequest<C>) -> bool {
        request.entries.is_empty() && self.in_flight.is_empty() && self.batch_sent_at.is_some()
    }

    /// Ends the stream, so that openraft repeats its last request as the first of another.
    fn restart(&mut self) {
        let unused = InflightWindow::new(self.hooks.budget(), self.peer.id);
        let window = mem::replace(&mut self.window, unused);
        *lock(&self.peer.kept_window) = Some(window);
        self.requests = None;
    }

    /// Sends `batch` or its first part, and keeps the rest.
    fn send(&mut self, mut batch: AppendBatch<C>) {
        let peer = self.peer;
        let now = peer.runtime.now().mono;
        self.rest = batch.split_off(self.part_len_max(now));
        self.has_sent = true;

        let prev = batch.request.prev_log_id.clone();
        let last = batch.request.entries.last().map(RaftEntry::log_id).or_else(|| prev.clone());
        self.next_index = last.next_index();
        let has_entries = last != prev;
        self.batch_sent_at = if has_entries { Some(now) } else { None };

        let may_overtake = !self.in_flight.is_empty();
        let len = batch.len();
        let flight = self.window.handle_send(len, now);
        self.in_flight.push_back(Sent { prev, last, flight, may_overtake });
        self.calls.push_back(Box::pin(peer.append_all(batch, flight.len_ahead)));
    }

    /// Returns the bytes that the follower can confirm within an election timeout. Only confirmed
    /// entries commit, so longer parts would stop a group on a thin link for seconds.
    fn part_len_max(&self, now: Instant) -> usize {
        // The first request may be a step of the search for the end of the follower's log. There
        // openraft takes only one answer, and would send all later parts again.
        if !self.has_sent {
            return usize::MAX;
        }

        let election_timeout = self.hooks.silence_max() / 2;
        self.window.len_within(election_timeout, now)
    }

    /// Gives up all requests.
    fn end(&mut self) {
        self.requests = None;
        self.rest = None;
        self.in_flight.clear();
        self.calls = FuturesOrdered::new();
        self.window.clear();
    }

    /// Takes the reply to the oldest request, and returns the answer for openraft, if it gets one.
    fn answer(&mut self, reply: Reply<C>) -> Option<Answer<C>> {
        let sent = self.in_flight.pop_front()?;
        if let Ok(AppendEntriesResponse::Success) = reply {
            self.window.handle_success(sent.flight, self.peer.runtime.now().mono);
            return Some(Ok(Ok(sent.last)));
        }

        self.end();
        match reply {
            // openraft would conclude that the follower has lost its log.
            Ok(AppendEntriesResponse::Conflict) if sent.may_overtake => None,
            reply => Some(reply.map(|reply| reply.into_result(sent.prev, sent.last))),
        }
    }
}
