//! [`Batch`]: one call with many keys, which is split among their holders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::client::CallOptions;
use chinwag::{Client, Code, NodeId, Service, Status};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::error::NotHolder;
use crate::retries::{Retries, has_missed_holder, timeout_default};
use crate::route::Router;
use crate::slots::slot_of;

/// A handler's answer to one message: a result for each of its items, in their order.
type Answers<T> = Vec<Result<T, NotHolder>>;

/// Items that go to the holders of their keys, from [`Slots::batch`](crate::Slots::batch).
#[derive(Debug)]
#[must_use = "a batch is sent by `call`"]
pub struct Batch<I> {
    router: Router,
    /// Each item with its slot.
    items: Vec<(u32, I)>,
    timeout: Duration,
    options: CallOptions,
}

/// An item that has certainly not run yet.
struct Pending {
    /// The item's place in the batch.
    index: usize,
    slot: u32,
    hint: Option<NodeId>,
    /// See [`Target::may_redirect`](crate::route::Target::may_redirect).
    may_redirect: bool,
}

/// The items that travel in one message.
struct SubBatch {
    /// The receiver, or `None` if no node competes.
    peer: Option<NodeId>,
    items: Vec<Pending>,
    retries: Retries,
}

/// Final results, each with the place of its item in the batch.
type Results<T> = Vec<(usize, Result<T, Status>)>;

impl<I> Batch<I> {
    pub(crate) fn new<K: AsRef<[u8]> + ?Sized>(
        router: Router,
        items: impl IntoIterator<Item = I>,
        key_of: impl Fn(&I) -> &K,
    ) -> Self {
        let with_slot = |item: I| (slot_of(key_of(&item).as_ref(), router.count()), item);
        let items = items.into_iter().map(with_slot).collect();
        let timeout = timeout_default(router.term());
        Self { router, items, timeout, options: CallOptions::new().without_timeout() }
    }

    /// Sets the time limit, like [`SlotClient::timeout`](crate::SlotClient::timeout).
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the headers, the class and the time limits of each message.
    pub fn with_options(self, options: CallOptions) -> Self {
        Self { options, ..self }
    }
}

impl<I: Clone> Batch<I> {
    /// Sends the items to all their holders at once, and returns a result for each item, in the
    /// order of the items.
    ///
    /// `send` makes one call, with a client for a holder and with that holder's items. It returns
    /// the handler's result for each of them, in their order.
    ///
    /// An item is sent again only if its result is [`NotHolder`], or if its call has certainly not
    /// run. So no item runs twice, even with an idempotent method. Items can run in any order.
    ///
    /// If a call fails otherwise, each of its items gets the error, with its
    /// [`Status::may_have_run`]. That includes a handler that returns `NotHolder` for the whole
    /// call, because it may have run earlier items. An item without a holder is `Unavailable`.
    pub async fn call<S, T, F>(
        self,
        send: impl Fn(Client<S>, Vec<I>) -> F,
    ) -> Vec<Result<T, Status>>
    where
        S: Service,
        F: Future<Output = Result<Vec<Result<T, NotHolder>>, Status>>,
    {
        let slots = self.items.iter().map(|(slot, _)| *slot).enumerate();
        let all =
            slots.map(|(index, slot)| Pending { index, slot, hint: None, may_redirect: true });
        let parts = self.split(all.collect(), &Retries::new(&self.router, self.timeout));

        // Each part is retried by itself, so that a slow holder delays no other item.
        let attempt = |part| self.attempt(part, &send);
        let mut running: FuturesUnordered<_> = parts.into_iter().map(attempt).collect();
        let mut results = Vec::with_capacity(self.items.len());
        while let Some((ended, parts)) = running.next().await {
            results.extend(ended);
            running.extend(parts.into_iter().map(attempt));
        }

        self.router.runtime().cooperate().await;
        results.sort_unstable_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Groups `items` by the node that gets their next attempt.
    fn split(&self, items: Vec<Pending>, retries: &Retries) -> Vec<SubBatch> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for mut item in items {
            let target = self.router.target(item.slot, item.hint.take());
            item.may_redirect = target.is_some_and(|target| target.may_redirect);
            groups.entry(target.map(|target| target.peer)).or_default().push(item);
        }

        let part = |(peer, items)| SubBatch { peer, items, retries: retries.clone() };
        groups.into_iter().map(part).collect()
    }

    /// Sends `part` once. Returns the final results, and the parts that are due to be sent again.
    async fn attempt<S, T, F>(
        &self,
        part: SubBatch,
        send: &impl Fn(Client<S>, Vec<I>) -> F,
    ) -> (Results<T>, Vec<SubBatch>)
    where
        S: Service,
        F: Future<Output = Result<Answers<T>, Status>>,
    {
        let SubBatch { peer, mut items, mut retries } = part;
        let mut results = Vec::new();

        if let Some(peer) = peer {
            let client = match self.router.client::<S>(peer) {
                Ok(client) => client.with_options(self.options.clone()).until(retries.deadline),
                Err(ended) => return (failed(&items, |_| ended.clone()), Vec::new()),
            };
            let values = items.iter().map(|item| self.items[item.index].1.clone()).collect();

            match checked(send(client, values).await, items.len()) {
                Ok(answers) => {
                    (results, items) = sort_out(items, answers);
                    retries.note_failure(peer, NotHolder::default());
                    self.add_hints(peer, &mut items, &retries).await;
                }
                Err(status) if has_missed_holder(&status) => retries.note_failure(peer, status),
                Err(status) => return (failed(&items, |_| status.clone()), Vec::new()),
            }
        }

        if !items.is_empty() && retries.pause().await {
            return (results, self.split(items, &retries));
        }
        results.extend(failed(&items, |item| retries.no_holder(item.slot)));
        (results, Vec::new())
    }

    /// Gets the hints that the handler of `refuser` has not given for the refused `items`.
    async fn add_hints(&self, refuser: NodeId, items: &mut [Pending], retries: &Retries) {
        let lacks_hint = |item: &Pending| item.may_redirect && item.hint.is_none();
        let lacking = items.iter().filter(|item| lacks_hint(item));
        let slots = BTreeSet::from_iter(lacking.map(|item| item.slot));
        if slots.is_empty() {
            return;
        }

        let hints = self.router.hints(refuser, slots, retries.deadline).await;
        for item in items.iter_mut().filter(|item| lacks_hint(item)) {
            item.hint = hints.get(&item.slot).copied();
        }
    }
}

/// Passes on the `reply` to a message of `len` items, unless it does not say which have run.
fn checked<T>(reply: Result<Answers<T>, Status>, len: usize) -> Result<Answers<T>, Status> {
    let why = match &reply {
        Ok(answers) if answers.len() != len => {
            format!("the handler has returned {} results for {len} items", answers.len())
        }
        Err(status) if status.app_error::<NotHolder>().is_some() => {
            "the handler has returned `NotHolder` for a whole batch: return it for each item".into()
        }
        _ => return reply,
    };
    Err(Status::new(Code::Internal, why))
}

/// Returns the results of the `items` that have run, and the items that were refused.
fn sort_out<T>(items: Vec<Pending>, answers: Answers<T>) -> (Results<T>, Vec<Pending>) {
    let mut results = Vec::new();
    let mut refused = Vec::new();
    for (item, answer) in items.into_iter().zip(answers) {
        match answer {
            Ok(value) => results.push((item.index, Ok(value))),
            Err(NotHolder { hint }) if item.may_redirect => refused.push(Pending { hint, ..item }),
            Err(_) => refused.push(item),
        }
    }
    (results, refused)
}

fn failed<T>(items: &[Pending], error: impl Fn(&Pending) -> Status) -> Results<T> {
    items.iter().map(|item| (item.index, Err(error(item)))).collect()
}
