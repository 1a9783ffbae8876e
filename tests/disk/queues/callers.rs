//! Runs the clients of a workload against a model.

use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::events::{Events, Step};
use super::raft::Raft;
use super::store::Store;
use super::workload::{Client, Part, Pattern, Workload};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queues {
    Real,
    Reference,
}

/// One write, as its caller sees it.
#[derive(Clone, Copy)]
pub(crate) struct Write<'a> {
    pub(crate) client: &'a Client,
    pub(crate) client_number: usize,
    pub(crate) called_at: Instant,
    pub(crate) has_ended: bool,
    /// The time until the answer, if the caller has got one.
    pub(crate) took: Option<Duration>,
}

pub(crate) trait Model {
    /// Handles a step of `writes[number]`. Each write gets one of `Answer`, `Fail` and `GiveUp`.
    fn handle(&mut self, step: Step, number: usize, writes: &[Write], events: &mut Events);
}

/// Returns all writes of `workload`, after they have ended.
pub(crate) fn run(workload: &Workload, queues: Queues) -> Vec<Write<'_>> {
    run_while(workload, queues, &|_| true).expect("any result is accepted")
}

/// Like [`run`], but returns `None` as soon as a write ends that `accepts` does not accept.
pub(crate) fn run_while<'a>(
    workload: &'a Workload,
    queues: Queues,
    accepts: &dyn Fn(&Write) -> bool,
) -> Option<Vec<Write<'a>>> {
    let mut events = Events::default();
    let mut writes = Vec::new();
    // For each client, the writes that wait for a worker of its pool.
    let mut unbegun = Vec::new();
    for (client_number, client) in workload.clients.iter().enumerate() {
        let called_at = Instant::ZERO + client.start;
        let write = Write { client, client_number, called_at, has_ended: false, took: None };
        let mut numbers = writes.len()..writes.len() + client.count as usize;
        writes.resize(numbers.end, write);
        let (count, interval) = match client.pattern {
            Pattern::Burst => (client.count, Duration::ZERO),
            Pattern::Stream(interval) => (client.count, interval),
            Pattern::Pool(workers) => (workers, Duration::ZERO),
        };
        for (nth, number) in (0..count).zip(&mut numbers) {
            events.push(called_at + interval * nth, Step::Call, number);
        }
        unbegun.push(numbers);
    }
    let mut model: Box<dyn Model> = match workload.cluster.part {
        Part::Store => Box::new(Store::new(workload.cluster, queues, writes.len())),
        _ => Box::new(Raft::new(workload.cluster, queues, writes.len())),
    };
    while let Some((step, number)) = events.pop() {
        let write = &mut writes[number];
        match step {
            Step::Call => {
                write.called_at = events.now;
                events.push(events.now + write.client.patience(), Step::GiveUp, number);
            }
            Step::Answer | Step::Fail | Step::GiveUp if write.has_ended => continue,
            Step::Answer | Step::Fail | Step::GiveUp => {
                write.has_ended = true;
                if let Step::Answer = step {
                    write.took = Some(events.now.since(write.called_at));
                }
                if !accepts(write) {
                    return None;
                }
                if let Some(next) = unbegun[write.client_number].next() {
                    events.push(events.now, Step::Call, next);
                }
            }
            _ => {}
        }
        model.handle(step, number, &writes, &mut events);
    }
    Some(writes)
}
