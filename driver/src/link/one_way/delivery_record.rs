//! [`DeliveryRecord`]: the fate of one sender's one-way messages, and [`Owners`], which finds the
//! delivery records that a loss concerns (`docs/protocol.md` §5.6.6).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex};

use chinwag_core::id::Epoch;
use chinwag_core::rpc::Lost;

use crate::base::sync::lock;

/// The capacity, in spans, that an empty [`Owners`] keeps after a burst.
const KEPT_MAX: usize = 64;

/// The record of the messages that one [`OneWaySender`](crate::client::OneWaySender) has sent.
#[derive(Default)]
pub(crate) struct DeliveryRecord(Mutex<State>);

#[derive(Default)]
struct State {
    /// One past the number of the last message to each run (process lifetime) of the peer.
    ends: BTreeMap<Epoch, u64>,
    /// The latest loss. Its count includes the earlier losses that no flush has reported.
    lost: Option<Lost>,
}

impl DeliveryRecord {
    /// Returns one past the number of the last message to the peer's `run`, if there was one.
    pub(crate) fn end(&self, run: Epoch) -> Option<u64> {
        lock(&self.0).ends.get(&run).copied()
    }

    /// Takes the losses since the last call.
    pub(crate) fn take_lost(&self) -> Option<Lost> {
        lock(&self.0).lost.take()
    }

    fn add_lost(&self, mut lost: Lost) {
        let mut state = lock(&self.0);
        lost.count += state.lost.map_or(0, |earlier| earlier.count);
        state.lost = Some(lost);
    }
}

/// The delivery records of a channel's unsettled messages, in the order of the messages' numbers.
/// Messages without a delivery record have no entry.
#[derive(Default)]
pub(super) struct Owners(VecDeque<Span>);

/// Consecutive messages of one sender.
struct Span {
    numbers: Range<u64>,
    record: Arc<DeliveryRecord>,
}

impl Owners {
    /// Records that the newest messages to the peer's `run` have `numbers`, and belong to
    /// `record`.
    pub(super) fn push(&mut self, run: Epoch, numbers: Range<u64>, record: &Arc<DeliveryRecord>) {
        lock(&record.0).ends.insert(run, numbers.end);

        match self.0.back_mut() {
            Some(last)
                if last.numbers.end == numbers.start && Arc::ptr_eq(&last.record, record) =>
            {
                last.numbers.end = numbers.end;
            }
            _ => self.0.push_back(Span { numbers, record: record.clone() }),
        }
    }

    /// Adds `lost` to the delivery record of each sender that has a message among `numbers`. Losses
    /// must come in the order of their numbers.
    pub(super) fn handle_loss(&mut self, lost: Lost, numbers: &Range<u64>) {
        self.handle_settled(numbers.start);

        for span in self.0.iter().take_while(|span| span.numbers.start < numbers.end) {
            let start = span.numbers.start.max(numbers.start);
            let end = span.numbers.end.min(numbers.end);

            let mut share = lost;
            share.count = lost.count.min(end - start);
            span.record.add_lost(share);
        }
    }

    /// Forgets the messages below the number `settled`.
    pub(super) fn handle_settled(&mut self, settled: u64) {
        while self.0.pop_front_if(|span| span.numbers.end <= settled).is_some() {}
        if self.0.is_empty() {
            self.0.shrink_to(KEPT_MAX);
        }
    }
}
