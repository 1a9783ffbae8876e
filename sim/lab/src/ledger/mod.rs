//! The ledger, a record of all calls of the workload. It checks that each call ends once, that its
//! handler runs at most once, and that no handler runs if the call's status says so.

mod audit;
mod clear;
mod watch;

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::{Arc, Mutex};

use chinwag::protocol::time::Instant;
use chinwag::{Code, Status};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::pool::lock;
use chinwag_sim::__internals::checker::{Check, Oracle, Violation, ensure};
use serde::Serialize;

pub(crate) use self::audit::Audit;

/// How long after its deadline a call may end, by the caller's clock. It is short because a
/// simulated task sees an answer or a deadline at the instant it occurs.
const LATE_MAX: std::time::Duration = std::time::Duration::from_millis(100);

/// Counts of calls, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Calls {
    /// Calls begun, including one-way messages.
    pub begun: u64,
    /// The number of calls that were answered.
    pub answered: u64,
    /// Calls that failed with a status which says that no handler ran.
    pub never_ran: u64,
    /// Calls that failed with a status which says that a handler may have run.
    pub may_have_run: u64,
    /// The calls among `may_have_run` whose handler had begun when the call ended.
    pub had_run: u64,
    /// Calls dropped by their caller or lost with its process, and one-way messages that were sent.
    pub abandoned: u64,
    /// Calls that failed because membership reported the peer as gone.
    pub peer_gone: u64,
    /// Calls that failed because the peer did not offer the service.
    #[serde(rename = "unknown_service")]
    pub unknown: u64,
    /// Stream chunks received, by callers and by handlers.
    pub chunks: u64,
    /// Stream directions that had chunks and were read to their end.
    pub streams: u64,
}

impl Calls {
    /// Returns the counts as JSON.
    pub fn report(&self) -> serde_json::Value {
        serde_json::json!(self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Answered,
    NeverRan,
    MayHaveRun,
    Abandoned,
}

#[derive(Debug)]
struct Entry {
    from: HostId,
    to: HostId,
    runs: u32,
    ended: Option<Ending>,
    /// The error that the caller got, if the call failed.
    status: Option<Status>,
}

#[derive(Default)]
struct Books {
    entries: BTreeMap<u64, Entry>,
    open: BTreeMap<u64, HostId>,
    /// The number of handlers that have begun and have neither ended nor been dropped, by host.
    running: BTreeMap<HostId, i64>,
    calls: Calls,
    watched: watch::Watched,
    /// Whether a fault corrupts datagrams in this run. Nodes may then hold false epochs of peers.
    forges: bool,
    violation: Option<Violation>,
}

/// A shared record of all calls, which checks how they run and end. Clones share the record.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    books: Arc<Mutex<Books>>,
}

/// The ledger's handle of an open call. Dropping it records the call as abandoned, which is also
/// how a one-way message ends.
pub(crate) struct OpenCall {
    ledger: Ledger,
    pub(crate) id: u64,
    is_over: bool,
}

impl Ledger {
    /// Records a new call from host `from` to host `to`, and returns its handle.
    pub(crate) fn begin(&self, from: HostId, to: HostId) -> OpenCall {
        let mut books = lock(&self.books);
        let id = books.entries.len() as u64;
        books.entries.insert(id, Entry { from, to, runs: 0, ended: None, status: None });
        books.open.insert(id, from);
        books.watched.begins(id);
        books.calls.begun += 1;
        OpenCall { ledger: self.clone(), id, is_over: false }
    }

    /// Records and checks that a handler on `host` begins call `id`. The handler holds the returned
    /// guard while it runs. `is_offered` says whether the host still offers the service.
    pub(crate) fn runs(&self, id: u64, host: HostId, is_offered: bool) -> impl Drop + use<> {
        let mut books = lock(&self.books);
        *books.running.entry(host).or_default() += 1;
        books.watched.moves(id);
        let checked = books.runs(id, host, is_offered);
        books.note(checked);
        DropGuard::new(self.clone(), move |ledger| {
            *lock(&ledger.books).running.entry(host).or_default() -= 1;
        })
    }

    /// Sets whether a fault corrupts datagrams in this run. If so, the ledger does not check which
    /// epoch of its peer a call reaches.
    pub(crate) fn set_forges(&self, forges: bool) {
        lock(&self.books).forges = forges;
    }

    /// Stores the violation in `check`, if it is the first one.
    pub(crate) fn note(&self, check: Check) {
        lock(&self.books).note(check);
    }

    /// Returns the first recorded violation as an error, if there is one.
    pub(crate) fn check(&self) -> Check {
        match &lock(&self.books).violation {
            Some(violation) => Err(violation.clone()),
            None => Ok(()),
        }
    }

    /// Returns whether another host has an open call to `host` whose handler has begun.
    pub(crate) fn is_called(&self, host: HostId) -> bool {
        let books = lock(&self.books);
        let entries = books.open.keys().filter_map(|id| books.entries.get(id));
        let mut calls = entries.filter(|entry| entry.runs > 0);
        calls.any(|entry| entry.to == host && entry.from != host)
    }

    /// Fails if any of `hosts` still has an open outbound call or a running handler.
    pub(crate) fn is_quiet(&self, hosts: &[HostId]) -> Check {
        let books = lock(&self.books);

        let waiting: Vec<_> = books.open.iter().filter(|(_, from)| hosts.contains(from)).collect();
        ensure(waiting.is_empty(), Oracle::RpcPending, || {
            format!("these calls have not ended, by who made them: {waiting:?}")
        })?;

        let mut running = books.running.iter().filter(|(host, _)| hosts.contains(host));
        let is_idle = running.all(|(_, &count)| count == 0);
        ensure(is_idle, Oracle::RpcHandlers, || {
            format!("handlers that nobody waits for still run: {:?}", books.running)
        })
    }

    /// Returns the counts of calls so far, by outcome.
    pub(crate) fn calls(&self) -> Calls {
        lock(&self.books).calls
    }
}

impl Books {
    fn note(&mut self, check: Check) {
        if let Err(violation) = check {
            self.violation.get_or_insert(violation);
        }
    }

    /// Counts a run of the handler of call `id` on `host`, and checks that it may run.
    fn runs(&mut self, id: u64, host: HostId, is_offered: bool) -> Check {
        let Some(entry) = self.entries.get_mut(&id) else {
            return ensure(false, Oracle::RpcOnce, || {
                format!("host {host} answers call {id}, which nobody made")
            });
        };
        entry.runs += 1;

        ensure(entry.to == host, Oracle::RpcOnce, || {
            format!("host {host} answers call {id}: {entry:?}")
        })?;
        ensure(entry.runs == 1, Oracle::RpcOnce, || format!("call {id} runs again: {entry:?}"))?;
        ensure(entry.ended != Some(Ending::NeverRan), Oracle::RpcNeverRan, || {
            format!("call {id} runs after its caller was told that it never did: {entry:?}")
        })?;
        ensure(is_offered, Oracle::RpcRemoved, || {
            format!("host {host} answers call {id} after it removed the service")
        })
    }

    /// Records the end of call `id`, and checks that `ending` agrees with the runs of its handler.
    fn end(&mut self, id: u64, ending: Ending) -> Check {
        let Some(entry) = self.entries.get_mut(&id) else {
            return Ok(());
        };

        let was_ended = entry.ended.replace(ending);
        self.open.remove(&id);
        self.watched.ends(id);

        match ending {
            Ending::Answered => self.calls.answered += 1,
            Ending::NeverRan => self.calls.never_ran += 1,
            Ending::MayHaveRun => {
                self.calls.may_have_run += 1;
                self.calls.had_run += u64::from(entry.runs > 0);
            }
            Ending::Abandoned => self.calls.abandoned += 1,
        }

        ensure(was_ended.is_none(), Oracle::RpcOnce, || {
            format!("call {id} ends again: {entry:?}")
        })?;
        let is_right = match ending {
            Ending::Answered => entry.runs == 1,
            Ending::NeverRan => entry.runs == 0,
            Ending::MayHaveRun | Ending::Abandoned => entry.runs <= 1,
        };
        ensure(is_right, Oracle::RpcNeverRan, || {
            let Entry { from, to, runs, status, .. } = entry;
            format!(
                "call {id} of host {from} to {to} ends as {ending:?}, having run {runs} times: \
                    {status:?}"
            )
        })
    }
}

impl OpenCall {
    /// Records the call's `result`, and checks it against how often the handler ran.
    pub(crate) fn ends(mut self, result: Result<(), &Status>) {
        self.is_over = true;
        let ending = match result {
            Ok(()) => Ending::Answered,
            Err(status) if status.may_have_run() => Ending::MayHaveRun,
            Err(_) => Ending::NeverRan,
        };

        let mut books = lock(&self.ledger.books);
        if let Some(entry) = books.entries.get_mut(&self.id) {
            entry.status = result.err().cloned();
        }
        match result.map_err(|status| status.code) {
            Err(Code::PeerGone) => books.calls.peer_gone += 1,
            Err(Code::ConnectionLost) => books.watched.is_lost(self.id),
            Err(Code::UnknownService) => books.calls.unknown += 1,
            _ => {}
        }

        let checked = books.end(self.id, ending);
        books.note(checked);
    }

    /// Records a violation if the call ends at `now`, more than `LATE_MAX` after `deadline`, unless
    /// the caller was paused meanwhile.
    pub(crate) fn is_in_time(&self, now: Instant, deadline: Instant, was_paused: bool) {
        let is_late = now > deadline + LATE_MAX;
        self.ledger.note(ensure(!is_late || was_paused, Oracle::RpcDeadline, || {
            format!("call {} ends at {now:?}, its deadline was {deadline:?}", self.id)
        }));
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if !self.is_over {
            let mut books = lock(&self.ledger.books);
            let checked = books.end(self.id, Ending::Abandoned);
            books.note(checked);
        }
    }
}

/// A checker for one direction of a stream: chunks must arrive in order, each exactly once.
pub(crate) struct Pieces {
    ledger: Ledger,
    of: u64,
    /// The number of chunks that the sender sends if the call does not end early.
    count: u32,
    taken: u32,
}

impl Pieces {
    pub(crate) fn new(ledger: &Ledger, of: u64, count: u32) -> Self {
        Self { ledger: ledger.clone(), of, count, taken: 0 }
    }

    pub(crate) const fn taken(&self) -> u32 {
        self.taken
    }

    /// Checks a received chunk: it must belong to this call (`of` is its call id), have the next
    /// `number`, and be intact (`is_whole`).
    pub(crate) fn takes(&mut self, of: u64, number: u32, is_whole: bool) {
        let is_next = of == self.of && number == self.taken && number < self.count;
        self.ledger.note(ensure(is_next && is_whole, Oracle::RpcChunks, || {
            format!(
                "chunk {} of {} of call {} is {number} of call {of}, whole: {is_whole}",
                self.taken, self.count, self.of
            )
        }));

        self.taken += 1;
        let mut books = lock(&self.ledger.books);
        books.calls.chunks += 1;
        books.watched.moves(self.of);
    }

    /// Checks that all chunks were received. Call it when the stream has ended without an error.
    pub(crate) fn are_all(&self) {
        self.ledger.note(ensure(self.taken == self.count, Oracle::RpcChunks, || {
            format!("call {} ends well after {} of {} chunks", self.of, self.taken, self.count)
        }));

        if self.count > 0 {
            lock(&self.ledger.books).calls.streams += 1;
        }
    }
}

#[cfg(test)]
mod tests;
