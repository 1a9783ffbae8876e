//! [`Load`]: the callers that make many calls or messages of one kind.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chinwag_sim::{millis, secs};

use super::attempt::{Attempt, Clients, Manner};
use super::op::{Host, Kind, Letter, Order, RunId, ServiceName, Timeout};
use super::party::Party;
use super::record::{Group, Record, Trouble};

/// How long a handler of a flood, a batch or a probe takes.
pub(super) const HOLD: Duration = secs(1);
/// How long a flood of calls lasts. If the queue of calls only grew, every call in about the second
/// half of this time would time out.
pub(super) const FLOOD: Duration = secs(20);

/// A caller and its peer. Each method is one task of the caller's process.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) party: Party,
    pub(super) record: Arc<Record>,
    pub(super) run: RunId,
    pub(super) to: Host,
}

impl Load {
    pub(super) fn clients(&self, timeout: Timeout) -> Clients {
        Clients::new(&self.party, &self.record, self.run, self.to, timeout)
    }

    fn held_call(&self) -> Order {
        Order { hold: HOLD, ..Order::new(Kind::Call, self.to) }
    }

    /// Waits for an operation, or drops it when this node leaves.
    async fn until_leave(&self, mut attempt: Attempt<'_>) {
        match self.party.node() {
            Some(node) => attempt.race(node.leaving()).await,
            None => (&mut attempt).await,
        }
        attempt.give_up();
    }

    pub(super) async fn call(self) {
        self.clients(Timeout::Long).attempt(Order::new(Kind::Call, self.to), Manner::Await).await;
    }

    pub(super) async fn subscribe(self, chunks: usize, hold: Duration) {
        let order = Order { chunks, hold, part_len: 9, ..Order::new(Kind::Subscription, self.to) };
        self.until_leave(self.clients(Timeout::Never).start(order)).await;
    }

    pub(super) async fn poll(self) {
        let order = Order { hold: secs(8), ..Order::new(Kind::Poll, self.to) };
        self.until_leave(self.clients(Timeout::Long).start(order)).await;
    }

    /// Makes `per_second` calls a second, whether or not earlier ones have ended.
    pub(super) async fn flood(self, per_second: u32) {
        let (runtime, clients) = (self.party.runtime(), Arc::new(self.clients(Timeout::Default)));
        let (episode, first) = (self.record.open(Trouble::Overload), self.record.now());
        let (until, mut calls) = (runtime.now().mono + FLOOD, Vec::new());
        while runtime.now().mono < until && !self.party.is_leaving() {
            let (clients, order) = (clients.clone(), self.held_call());
            calls.push(runtime.spawn(async move { clients.attempt(order, Manner::Await).await }));
            runtime.sleep(secs(1) / per_second).await;
        }
        for call in calls {
            call.await.expect("the calls end with this task");
        }
        self.record.close(episode, Duration::ZERO);
        let mut history = self.record.history();
        let later = history.ops.iter().filter(|op| op.started > first);
        let ids = later.filter(|op| op.via.made == clients.via.made).map(|op| op.id).collect();
        history.groups.push(Group::Flood(ids));
    }

    /// Starts `count` calls, and drops them all before any is answered.
    pub(super) async fn batch(self, count: usize) {
        let clients = self.clients(Timeout::Default);
        let mut calls: Vec<_> = (0..count).map(|_| clients.start(self.held_call())).collect();
        for call in &mut calls {
            call.poll_once().await;
        }
        self.party.runtime().sleep(millis(100)).await;
        self.record.history().groups.push(Group::Batch(calls.iter().map(|it| it.id).collect()));
        calls.into_iter().for_each(Attempt::give_up);
    }

    /// Queues two windows of jobs, which take the slow service four seconds.
    pub(super) async fn queue(self) {
        let (clients, kind) = (self.clients(Timeout::Long), Kind::OneWay(Letter::Job));
        for _ in 0..260 {
            let job = Order { len: 8_000, hold: millis(15), ..Order::new(kind, self.to) };
            clients.attempt(job, Manner::Await).await;
        }
    }

    /// Sends two jobs to the slow service, and flushes. One job of each caller together outlasts
    /// the default timeout.
    pub(super) async fn backlog(self) {
        let (clients, hold) = (self.clients(Timeout::Default), millis(1_600));
        for _ in 0..2 {
            let job = Order { hold, ..Order::new(Kind::Send(Letter::Job), self.to) };
            if !self.party.is_leaving() {
                clients.attempt(job, Manner::Await).await;
            }
        }
        self.until_leave(clients.start(Order::new(Kind::Flush(ServiceName::Slow), self.to))).await;
    }

    /// Uses every slot at once, and then each mailbox. `len` is the size of one of the messages.
    pub(super) async fn probe(self, slots: usize, len: usize) {
        let clients = self.clients(Timeout::Long);
        let mut calls: Vec<_> = (0..slots).map(|_| clients.start(self.held_call())).collect();
        self.record.history().groups.push(Group::Probe(calls.iter().map(|it| it.id).collect()));
        poll_fn(|cx| {
            calls.retain_mut(|call| Pin::new(call).poll(cx).is_pending());
            if calls.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        for (letter, len) in [(Letter::Note, len), (Letter::Job, 8)] {
            let kind = Kind::Send(letter);
            clients.attempt(Order { len, ..Order::new(kind, self.to) }, Manner::Await).await;
            clients.attempt(Order::new(Kind::Flush(kind.service()), self.to), Manner::Await).await;
        }
    }
}
