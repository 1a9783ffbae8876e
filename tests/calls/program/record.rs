//! [`Record`]: everything that callers, handlers and the story did and saw, in one order.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::causes::Causes;
use super::op::{Begin, Host, Moment, Op, OpId, Order, Outcome, RunId, ServiceName, Via};

/// One process: a run of a node, or the guest.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) host: Host,
    /// When its leave began.
    pub(super) leaving: Option<Moment>,
    /// When its leave was complete.
    pub(super) left: Option<Moment>,
    pub(super) crashed: Option<Moment>,
}

/// Something that excuses some failures while it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The link between two hosts is too thin for the load.
    Thin(Host, Host),
    /// Connections between two hosts are reset, or carry nothing.
    Broken(Host, Host),
    /// Calls come faster than they are handled.
    Overload,
    /// The first host holds the second one as dead.
    Declared(Host, Host),
    /// From the start of a leave until everybody knows the next run.
    Left(RunId),
    /// From a crash until everybody knows the next run.
    Crashed(RunId),
    /// A node lacks a service.
    Absent(Host, ServiceName),
    /// The old key is being removed.
    KeyRemoval,
}

#[derive(Clone, Debug)]
pub(super) struct Episode {
    pub(super) trouble: Trouble,
    pub(super) time: Range<Duration>,
}

/// Calls that are judged together.
#[derive(Clone, Debug)]
pub(super) enum Group {
    /// More calls a second than their peer can handle.
    Flood(Vec<OpId>),
    /// More calls than slots, all dropped at once.
    Batch(Vec<OpId>),
    /// As many calls as there are slots, after everything else has ended.
    Probe(Vec<OpId>),
}

#[derive(Clone, Default)]
pub(super) struct History {
    tick: u64,
    pub(super) runs: Vec<Run>,
    pub(super) ops: Vec<Op>,
    pub(super) episodes: Vec<Episode>,
    pub(super) groups: Vec<Group>,
    /// Wrong bytes that were received.
    pub(super) damage: Vec<String>,
    /// Work or memory that remained when there should have been none.
    pub(super) remains: Vec<String>,
    /// Payloads that arrived before their receiver's clock had passed their sender's.
    pub(super) disorders: Vec<String>,
}

pub(super) struct Record {
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    history: Mutex<History>,
    causes: Mutex<Causes>,
    /// Request bodies that somebody still holds.
    pub(super) bodies: Arc<AtomicUsize>,
}

impl Record {
    pub(super) fn new(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Arc<Self> {
        let (history, causes, bodies) = Default::default();
        Arc::new(Self { clock: Box::new(clock), history, causes, bodies })
    }

    pub(super) fn causes(&self) -> MutexGuard<'_, Causes> {
        self.causes.lock().expect("not poisoned")
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("not poisoned")
    }

    /// Makes an entry at a new moment.
    pub(super) fn write<T>(&self, entry: impl FnOnce(&mut History, Moment) -> T) -> T {
        let mut history = self.history();
        history.tick += 1;
        let now = Moment { tick: history.tick, time: (self.clock)() };
        entry(&mut history, now)
    }

    pub(super) fn now(&self) -> Moment {
        self.write(|_, now| now)
    }

    pub(super) fn add_run(&self, host: Host) -> RunId {
        let runs = &mut self.history().runs;
        runs.push(Run { host, leaving: None, left: None, crashed: None });
        runs.len() - 1
    }

    /// Returns the latest run on `host`.
    pub(super) fn run_on(&self, host: Host) -> RunId {
        self.history().runs.iter().rposition(|run| run.host == host).expect("it has started")
    }

    pub(super) fn start(&self, order: Order, via: Via) -> OpId {
        self.write(|history, started| {
            let (id, from) = (history.ops.len(), history.runs[via.run].host);
            let (last_poll, end, begins, handler_end) = (started.tick, None, Vec::new(), None);
            let op = Op { id, from, order, via, started, last_poll, end, begins, handler_end };
            history.ops.push(op);
            id
        })
    }

    pub(super) fn polls(&self, id: OpId) {
        let mut history = self.history();
        history.ops[id].last_poll = history.tick;
    }

    /// Records the outcome of an operation, unless it has one.
    pub(super) fn end(&self, id: OpId, outcome: Outcome) {
        self.write(|history, now| _ = history.ops[id].end.get_or_insert((now, outcome)));
    }

    /// Records the first poll of a handler, and returns the operation.
    pub(super) fn begin(&self, id: OpId, run: RunId, removed: Option<Moment>) -> (Order, Via) {
        self.write(|history, at| {
            let op = &mut history.ops[id];
            op.begins.push(Begin { at, run, removed });
            (op.order, op.via)
        })
    }

    /// Begins an episode that lasts until [`Record::close`], and returns its index.
    pub(super) fn open(&self, trouble: Trouble) -> usize {
        self.write(|history, now| {
            history.episodes.push(Episode { trouble, time: now.time..Duration::MAX });
            history.episodes.len() - 1
        })
    }

    /// Ends an episode once `aftermath` has passed.
    pub(super) fn close(&self, episode: usize, aftermath: Duration) {
        self.write(|history, now| history.episodes[episode].time.end = now.time + aftermath);
    }

    /// Ends every episode that is still open, once `aftermath` has passed.
    pub(super) fn close_all(&self, aftermath: Duration) {
        self.write(|history, now| {
            for episode in history.episodes.iter_mut().filter(|it| it.time.end == Duration::MAX) {
                episode.time.end = now.time + aftermath;
            }
        });
    }

    pub(super) fn bodies_held(&self) -> usize {
        self.bodies.load(Ordering::SeqCst)
    }
}
