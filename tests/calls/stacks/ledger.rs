//! [`Ledger`]: records the work of all hosts, and checks the promises of `docs/rpc.md`.
//!
//! A *run* is one process of a host. A piece of *work* is a call, a stream or a flush.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::{Code, Event, NodeId, Status};
use chinwag_sim::{World, millis, secs};

use super::messages::Kind;
use super::{Trouble, is_stack};

/// The time before a receiver's leave from which a message may be too late for it, and the time
/// after its restart in which a sender may still address its earlier run.
const BEFORE_LEAVE: Duration = millis(50);
const AFTER_START: Duration = secs(1);

#[derive(Clone)]
pub(super) struct Ledger {
    world: World,
    trouble: Trouble,
    book: Arc<Mutex<Book>>,
}

/// The handle with which one process writes to the ledger.
#[derive(Clone)]
pub(super) struct Run {
    ledger: Ledger,
    number: usize,
}

#[derive(Default)]
struct Book {
    /// Whether the hosts begin new work.
    is_busy: bool,
    runs: Vec<RunRecord>,
    works: Vec<Work>,
    notes: Vec<NoteRecord>,
    /// The last note that has begun, by the runs of its sender and its receiver.
    last_notes: BTreeMap<(usize, usize), u64>,
    /// The kinds of work that have succeeded, with whether caller and callee were stacks.
    successes: BTreeSet<(Kind, bool, bool)>,
    /// Whether any host has declared another dead, which excuses lost messages.
    has_deaths: bool,
}

struct RunRecord {
    host: u32,
    started_at: Duration,
    leaves_at: Option<Duration>,
    has_exited: bool,
    /// The number of messages that a stack has reported as lost.
    lost: u64,
}

struct Work {
    kind: Kind,
    run: usize,
    to: u32,
    has_run: bool,
    outcome: Option<Result<(), Status>>,
}

struct NoteRecord {
    run: usize,
    to: u32,
    at: Duration,
    is_refused: bool,
    has_begun: bool,
}

pub(super) fn id_of(host: u32) -> NodeId {
    NodeId::new(u64::from(host) + 1)
}

fn host_of(id: NodeId) -> u32 {
    u32::try_from(id.get() - 1).expect("there are few hosts")
}

fn index(number: u64) -> usize {
    usize::try_from(number).expect("it was an index")
}

impl Ledger {
    pub(super) fn new(world: &World, trouble: Trouble) -> Self {
        Self { world: world.clone(), trouble, book: Arc::default() }
    }

    fn book(&self) -> MutexGuard<'_, Book> {
        self.book.lock().expect("no check has failed")
    }

    pub(super) fn start(&self, host: u32) -> Run {
        let started_at = self.world.now();
        let runs = &mut self.book().runs;
        runs.push(RunRecord { host, started_at, leaves_at: None, has_exited: false, lost: 0 });
        Run { ledger: self.clone(), number: runs.len() - 1 }
    }

    pub(super) fn set_busy(&self, is_busy: bool) {
        self.book().is_busy = is_busy;
    }

    /// Returns whether the work of all running processes has ended.
    pub(super) fn is_quiet(&self) -> bool {
        let book = self.book();
        book.works.iter().all(|work| work.outcome.is_some() || !book.is_latest(work.run))
    }

    pub(super) fn forget_successes(&self) {
        self.book().successes.clear();
    }

    pub(super) fn has_all_successes(&self) -> bool {
        self.book().successes.len() == 4 * Kind::ALL.len()
    }

    /// Checks that no message is lost without a reason, and that stacks have reported each loss.
    pub(super) fn check_messages(&self) {
        let book = self.book();
        let missing = || book.notes.iter().filter(|note| !note.is_refused && !note.has_begun);

        for (number, run) in book.runs.iter().enumerate() {
            let count = missing().filter(|note| note.run == number).count() as u64;
            let has_crashed = !run.has_exited && !book.is_latest(number);
            let is_reported = !is_stack(run.host) || has_crashed || run.lost >= count;
            assert!(is_reported, "host {} reports {} of {count} losses", run.host, run.lost);
        }

        if self.trouble != Trouble::Chaos && !book.has_deaths {
            for NoteRecord { run, to, at, .. } in missing() {
                let from = book.runs[*run].host;
                assert!(book.is_changing(*to, *at), "a note of {from} to {to} at {at:?} is lost");
            }
        }
    }
}

impl Book {
    fn is_latest(&self, run: usize) -> bool {
        self.runs[run + 1..].iter().all(|later| later.host != self.runs[run].host)
    }

    /// Returns whether `host` was about to leave at the time `at`, or had hardly come back.
    fn is_changing(&self, host: u32, at: Duration) -> bool {
        let mut runs = self.runs.iter().filter(|run| run.host == host);
        !runs.any(|run| {
            let is_staying = run.leaves_at.is_none_or(|leaves_at| at + BEFORE_LEAVE < leaves_at);
            run.started_at + AFTER_START < at && is_staying
        })
    }
}

impl Run {
    fn book(&self) -> MutexGuard<'_, Book> {
        self.ledger.book()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.book().is_busy
    }

    pub(super) fn leaves(&self) {
        let now = self.ledger.world.now();
        self.book().runs[self.number].leaves_at = Some(now);
    }

    /// Records the end of a stack, which must have ended all its work.
    pub(super) fn exits(&self) {
        let mut book = self.book();
        book.runs[self.number].has_exited = true;
        let mut own = book.works.iter().filter(|work| work.run == self.number);
        assert!(own.all(|work| work.outcome.is_some()), "work is open at the exit");
    }

    pub(super) fn sees(&self, event: &Event) {
        self.book().has_deaths |= matches!(event, Event::Died(_));
    }

    // ---- calls, streams and flushes ----

    /// Records new work, and returns its number.
    pub(super) fn begin(&self, kind: Kind, to: NodeId) -> u64 {
        let works = &mut self.book().works;
        works.push(Work { kind, run: self.number, to: host_of(to), has_run: false, outcome: None });
        works.len() as u64 - 1
    }

    /// Records that the handler of `work` runs here.
    pub(super) fn handles(&self, work: u64) {
        let mut book = self.book();
        let host = book.runs[self.number].host;
        let Work { to, has_run, outcome, .. } = &mut book.works[index(work)];
        assert_eq!(*to, host, "work {work} reaches another host");
        assert!(!*has_run, "work {work} runs twice");
        *has_run = true;

        if let Some(Err(status)) = outcome {
            assert!(status.may_have_run(), "work {work} runs after: {status}");
        }
    }

    /// Records the answer of a call or a stream.
    pub(super) fn end_call(&self, work: u64, answer: Result<u64, Status>) {
        let has_run = self.book().works[index(work)].has_run;
        match &answer {
            Ok(answer) => assert!(has_run && *answer == work, "work {work} gets a wrong answer"),
            Err(status) if status.may_have_run() => {
                assert!(self.ledger.trouble != Trouble::Leaves, "work {work} is cut: {status}");
            }
            Err(status) => assert!(!has_run, "work {work} has run: {status}"),
        }
        self.end(work, answer.map(drop));
    }

    /// Records the result of a flush, which has followed the accepted `notes`.
    pub(super) fn end_flush(&self, work: u64, notes: &[u64], result: Result<(), Status>) {
        let have_begun = notes.iter().all(|&note| self.book().notes[index(note)].has_begun);
        assert!(have_begun || result.is_err(), "a flush succeeds before {notes:?} have begun");
        self.end(work, result);
    }

    fn end(&self, work: u64, outcome: Result<(), Status>) {
        if let Err(status) = &outcome {
            let is_bug = matches!(status.code, Code::SchemaMismatch | Code::Internal);
            assert!(!is_bug, "work {work} fails: {status}");
        }

        let mut book = self.book();
        let Work { kind, run, to, .. } = book.works[index(work)];
        if outcome.is_ok() {
            let from = book.runs[run].host;
            book.successes.insert((kind, is_stack(from), is_stack(to)));
        }
        assert!(book.works[index(work)].outcome.replace(outcome).is_none(), "{work} ends twice");
    }

    // ---- one-way messages ----

    /// Calls `send` with the number of a new note, and returns that number if it was accepted.
    pub(super) fn send_note(
        &self,
        to: NodeId,
        send: impl FnOnce(u64) -> Result<(), Status>,
    ) -> Option<u64> {
        let at = self.ledger.world.now();
        let number = self.book().notes.len() as u64;
        let is_refused = send(number).is_err();

        let note =
            NoteRecord { run: self.number, to: host_of(to), at, is_refused, has_begun: false };
        self.book().notes.push(note);
        (!is_refused).then_some(number)
    }

    /// Records that the handler of the note `number` begins here.
    pub(super) fn handles_note(&self, number: u64) {
        let mut book = self.book();
        let note = &mut book.notes[index(number)];
        assert!(!note.is_refused, "the refused note {number} was sent");
        assert!(!note.has_begun, "note {number} begins twice");
        note.has_begun = true;

        let channel = (note.run, self.number);
        let last = book.last_notes.insert(channel, number);
        assert!(last < Some(number), "note {number} begins after {last:?}");
    }

    pub(super) fn reports_lost(&self, count: u64) {
        self.book().runs[self.number].lost += count;
    }
}
