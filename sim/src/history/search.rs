//! The search for a linearization (Wing and Gong, "Testing and verifying concurrent objects", 1993;
//! Lowe, "Testing for linearizability", 2017).
//!
//! The search builds an order from the front. An operation may come next if it began before any
//! remaining operation ended. The order must have every *ended* operation, and may use any of the
//! *unknown* ones, whose outcome the client never saw. The search skips a path that an earlier one
//! makes needless ([`Reached`]), and uses equal unknown operations in one order only ([`Twins`]).
//!
//! No one [`Strategy`] is fast on all histories. So three searches take turns, and the first
//! verdict counts. Each gives up at a limit of time or memory. If all do, the check fails.

use std::collections::{BTreeMap, VecDeque};

use super::reached::{Path, Reached};
use super::subsets::Subset;
use super::twins::Twins;
use super::window::{Placed, Spans};
use super::{Completion, Model, NotLinearizable, Operation};

/// The most work that one search does on one part.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The most operations that it applies to the model.
    pub(super) steps_max: u64,
    /// The most bytes, by a rough count, in paths that explain no more than an earlier one.
    pub(super) len_max: usize,
}

impl Limits {
    /// They allow a few million paths, which a wrong history with 18 overlapping writes needs.
    pub(super) const DEFAULT: Self = Self { steps_max: 100_000_000, len_max: 1 << 30 };
}

pub(super) fn check<M: Model>(
    operations: &[Operation<M>],
    limits: Limits,
) -> Result<(), NotLinearizable> {
    let mut parts: BTreeMap<u64, Vec<&Operation<M>>> = BTreeMap::new();
    for operation in operations {
        // A failed operation had no effect, so the order need not explain it.
        if !matches!(operation.outcome, Completion::Fail) {
            parts.entry(M::part(&operation.op)).or_default().push(operation);
        }
    }
    parts.into_values().try_for_each(|operations| Part::new(operations).check(limits))
}

/// The operations on one part of the state, in the order in which they began.
struct Part<'a, M: Model> {
    ended: Vec<&'a Operation<M>>,
    unknown: Vec<&'a Operation<M>>,
    /// The starts and ends of `ended`.
    spans: Spans,
}

impl<'a, M: Model> Part<'a, M> {
    fn new(operations: Vec<&'a Operation<M>>) -> Self {
        let spans = operations.iter().filter_map(|one| Some(one.called..one.ended?));
        let spans = Spans::new(spans.collect());
        let (ended, unknown) = operations.into_iter().partition(|one| one.ended.is_some());
        Self { ended, unknown, spans }
    }

    fn check(&self, limits: Limits) -> Result<(), NotLinearizable> {
        let twins = Twins::by_text(self.unknown.iter().map(|operation| &operation.op));
        let mut searches = vec![Search::new(self, Strategy::DepthFirst, twins.clone())];
        // The strategies differ only in when they try unknown operations.
        if !self.unknown.is_empty() {
            searches.push(Search::new(self, Strategy::FewestUnknownFirst, twins.clone()));
            searches.push(Search::new(self, Strategy::OnlyBeforeAnswers, twins));
        }

        let mut explained = 0;
        while let Some(search) = searches.iter_mut().min_by_key(|search| search.turns) {
            explained = explained.max(search.explained);
            if explained == self.ended.len() {
                return Ok(());
            }

            let Some(task) = search.tasks.pop_front() else {
                return Err(self.failure(explained));
            };
            search.run(task);
            searches.retain(|search| search.is_within(limits) && search.can_reach_verdict());
        }
        Err(NotLinearizable { has_given_up: true, ..self.failure(explained) })
    }

    /// Returns the number of unknown operations that may come after those in `placed`.
    fn unknown_begun(&self, placed: &Placed) -> usize {
        let first_end = self.spans.first_end(placed);
        self.unknown.partition_point(|operation| operation.called < first_end)
    }

    fn failure(&self, explained: usize) -> NotLinearizable {
        let operations = self.ended.iter().chain(&self.unknown).copied().map(line).collect();
        NotLinearizable { operations, explained, has_given_up: false }
    }
}

/// The time at which a search tries to continue a path with an unknown operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    /// As soon as the path is stuck. It suits a correct history that needs many unknown operations,
    /// but may reach a point with many large sets before a small one.
    DepthFirst,
    /// After all paths with fewer unknown operations. It suits a wrong history, because it reaches
    /// each point with its smallest sets first.
    FewestUnknownFirst,
    /// Only if that gives the next ended operation its answer, as a write does for a read. It suits
    /// a long correct history. It leaves out orders, so it cannot show that a history is wrong.
    OnlyBeforeAnswers,
}

/// A path, and the number of the first operation with which it has yet to be continued.
enum Task<S> {
    Ended { path: Path<S>, from: usize },
    Unknown { path: Path<S>, from: usize },
}

struct Search<'a, M: Model> {
    part: &'a Part<'a, M>,
    strategy: Strategy,
    twins: Twins,
    tasks: VecDeque<Task<M::State>>,
    reached: Reached<M::State>,
    /// The most ended operations that one path has.
    explained: usize,
    /// The number of tasks that have run.
    turns: u64,
    /// The number of operations that were applied to the model.
    steps: u64,
    /// The bytes that count against [`Limits::len_max`].
    len: usize,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(part: &'a Part<'a, M>, strategy: Strategy, twins: Twins) -> Self {
        let mut search = Self {
            part,
            strategy,
            twins,
            tasks: VecDeque::new(),
            reached: Reached::default(),
            explained: 0,
            turns: 0,
            steps: 0,
            len: 0,
        };
        search.visit(Placed::default(), M::State::default(), Subset::empty(part.unknown.len()));
        search
    }

    fn is_within(&self, limits: Limits) -> bool {
        self.steps <= limits.steps_max && self.len <= limits.len_max
    }

    fn can_reach_verdict(&self) -> bool {
        self.strategy != Strategy::OnlyBeforeAnswers || !self.tasks.is_empty()
    }

    fn run(&mut self, task: Task<M::State>) {
        self.turns += 1;
        match task {
            Task::Ended { path, from } => self.continue_with_ended(&path, from),
            Task::Unknown { path, from } if self.strategy == Strategy::OnlyBeforeAnswers => {
                self.continue_with_pair(&path, from);
            }
            Task::Unknown { path, from } => self.continue_with_unknown(&path, from),
        }
    }

    /// Continues `path` with the first ended operation that may come next, and has the right
    /// answer. The others wait, since a correct history seldom needs them.
    fn continue_with_ended(&mut self, path: &Path<M::State>, from: usize) {
        let part = self.part;
        for at in part.spans.candidates(path.placed(), from) {
            if let Some(state) = self.apply_ended(path.state(), at) {
                self.tasks.push_front(Task::Ended { path: path.clone(), from: at + 1 });
                return self.visit(path.placed().with(at), state, path.used.clone());
            }
        }

        let later = Task::Unknown { path: path.clone(), from: 0 };
        match self.strategy {
            Strategy::DepthFirst | Strategy::OnlyBeforeAnswers => self.tasks.push_front(later),
            Strategy::FewestUnknownFirst => self.tasks.push_back(later),
        }
    }

    /// Continues `path` with the first unknown operation that has begun, is not used yet, and
    /// changes the state.
    fn continue_with_unknown(&mut self, path: &Path<M::State>, from: usize) {
        let part = self.part;
        let begun = part.unknown_begun(path.placed());

        for at in from..begun {
            if !self.twins.is_next(at, &path.used) {
                continue;
            }

            let (state, _) = self.apply(path.state(), &part.unknown[at].op);
            if !self.is_effect_of_twins(at, begun, path.state(), &state) {
                *self = Self::new(part, self.strategy, Twins::none(part.unknown.len()));
                return;
            }

            if state != *path.state() {
                self.tasks.push_front(Task::Unknown { path: path.clone(), from: at + 1 });
                return self.visit(path.placed().clone(), state, path.used.with(at));
            }
        }
    }

    /// Continues `path` with an unknown operation, and an ended one whose answer needs it.
    fn continue_with_pair(&mut self, path: &Path<M::State>, from: usize) {
        let part = self.part;
        let mut unexplained = Vec::from_iter(part.spans.candidates(path.placed(), 0));
        unexplained.retain(|at| self.apply_ended(path.state(), *at).is_none());
        if unexplained.is_empty() {
            return;
        }

        let begun = &part.unknown[..part.unknown_begun(path.placed())];
        for (at, unknown) in begun.iter().enumerate().skip(from) {
            if !self.twins.is_next(at, &path.used) {
                continue;
            }

            let (between, _) = self.apply(path.state(), &unknown.op);
            for &next in &unexplained {
                if let Some(state) = self.apply_ended(&between, next) {
                    self.tasks.push_front(Task::Unknown { path: path.clone(), from: at + 1 });
                    return self.visit(path.placed().with(next), state, path.used.with(at));
                }
            }
        }
    }

    /// Returns whether all twins of the unknown operation `at` turn `before` into `after`. It tries
    /// those below `begun`.
    fn is_effect_of_twins(
        &mut self,
        at: usize,
        begun: usize,
        before: &M::State,
        after: &M::State,
    ) -> bool {
        let part = self.part;
        let twins = self.twins.of(at);
        let mut others = twins.iter().filter(|twin| **twin < begun && **twin != at);
        others.all(|twin| self.apply(before, &part.unknown[*twin].op).0 == *after)
    }

    /// Returns the state after the ended operation `at`, if it gets the answer that its client saw.
    fn apply_ended(&mut self, before: &M::State, at: usize) -> Option<M::State> {
        let operation = self.part.ended[at];
        let (state, answer) = self.apply(before, &operation.op);
        (operation.outcome == Completion::Ok(answer)).then_some(state)
    }

    fn apply(&mut self, before: &M::State, op: &M::Op) -> (M::State, M::Answer) {
        self.steps += 1;
        let mut state = before.clone();
        let answer = M::apply(&mut state, op);
        (state, answer)
    }

    /// Queues a path as the next task, unless an earlier path makes it needless.
    fn visit(&mut self, placed: Placed, state: M::State, used: Subset) {
        let Some((path, len)) = self.reached.insert(placed, state, used) else { return };

        // Progress is free, so that no history fails for its length.
        if path.placed().len() > self.explained {
            self.explained = path.placed().len();
        } else {
            self.len += len;
        }
        self.tasks.push_front(Task::Ended { path, from: 0 });
    }
}

fn line<M: Model>(operation: &Operation<M>) -> String {
    let Operation { op, outcome, called, ended } = operation;
    let ended = ended.map_or_else(|| "never".to_owned(), |ended| ended.to_string());
    format!("{called} to {ended}: {op:?}: {outcome:?}")
}
