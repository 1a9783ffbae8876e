//! The search for a linearization (Wing and Gong, "Testing and verifying concurrent objects", 1993;
//! Lowe, "Testing for linearizability", 2017).
//!
//! The search builds an order from the front. An operation may come next if it began before any
//! remaining operation ended. The order must have every *ended* operation, and may use any of the
//! *unknown* ones, whose outcome the client never saw.
//!
//! A *point* is a set of placed ended operations with the resulting state. The search skips a point
//! that it has reached before with a subset of the unknown operations, because that path has every
//! continuation that this one has.
//!
//! No one [`Strategy`] is fast on all histories. So two searches take turns, and the first verdict
//! counts. Both are complete, and neither gives up.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::rc::Rc;

use super::subsets::{Subset, Subsets};
use super::window::{Placed, Spans};
use super::{Completion, Model, NotLinearizable, Operation};

pub(super) fn check<M: Model>(operations: &[Operation<M>]) -> Result<(), NotLinearizable> {
    let mut parts: BTreeMap<u64, Vec<&Operation<M>>> = BTreeMap::new();
    for operation in operations {
        // A failed operation had no effect, so the order need not explain it.
        if !matches!(operation.outcome, Completion::Fail) {
            parts.entry(M::part(&operation.op)).or_default().push(operation);
        }
    }
    parts.into_values().try_for_each(|operations| Part::new(operations).check())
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

    fn check(&self) -> Result<(), NotLinearizable> {
        let mut searches = vec![Search::new(self, Strategy::DepthFirst)];
        // The strategies differ only in when they try unknown operations.
        if !self.unknown.is_empty() {
            searches.push(Search::new(self, Strategy::FewestUnknownFirst));
        }

        loop {
            let search = searches.iter_mut().min_by_key(|search| search.steps);
            let search = search.expect("there is a search");
            if search.explained == self.ended.len() {
                return Ok(());
            }

            let Some(task) = search.tasks.pop_front() else {
                let operations = self.ended.iter().chain(&self.unknown).copied().map(line);
                let operations = operations.collect();
                return Err(NotLinearizable { operations, explained: search.explained });
            };
            search.run(task);
        }
    }
}

/// The time at which a search tries to continue a path with an unknown operation.
#[derive(Clone, Copy)]
enum Strategy {
    /// As soon as the path is stuck. It suits a correct history that needs many unknown operations,
    /// but may reach a point with many large sets before a small one.
    DepthFirst,
    /// After all paths with fewer unknown operations. It suits a wrong history, because it reaches
    /// each point with its smallest sets first. But it tries every choice among equal operations.
    FewestUnknownFirst,
}

#[derive(PartialEq, Eq, Hash)]
struct Point<S> {
    placed: Placed,
    state: S,
}

/// The end of a valid order: its point, and the unknown operations in it.
struct Path<S> {
    point: Rc<Point<S>>,
    used: Subset,
}

/// A path, and the kind of operations with which it has yet to be continued.
enum Task<S> {
    Ended(Path<S>),
    Unknown(Path<S>),
}

/// The sets of unknown operations with which each point was reached. The hasher needs no seed:
/// lookups do not depend on it, and the map is never iterated.
type Reached<S> = hashbrown::HashMap<Rc<Point<S>>, Subsets, BuildHasherDefault<DefaultHasher>>;

struct Search<'a, M: Model> {
    part: &'a Part<'a, M>,
    strategy: Strategy,
    tasks: VecDeque<Task<M::State>>,
    reached: Reached<M::State>,
    /// The most ended operations that one path has.
    explained: usize,
    /// The number of operations that were applied to the model.
    steps: u64,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(part: &'a Part<'a, M>, strategy: Strategy) -> Self {
        let mut search = Self {
            part,
            strategy,
            tasks: VecDeque::new(),
            reached: Reached::default(),
            explained: 0,
            steps: 0,
        };
        let start = Point { placed: Placed::default(), state: M::State::default() };
        search.visit(start, Subset::empty(part.unknown.len()));
        search
    }

    fn run(&mut self, task: Task<M::State>) {
        match task {
            Task::Ended(path) => {
                let later =
                    Task::Unknown(Path { point: path.point.clone(), used: path.used.clone() });
                match self.strategy {
                    Strategy::DepthFirst => self.tasks.push_front(later),
                    Strategy::FewestUnknownFirst => self.tasks.push_back(later),
                }
                self.continue_with_ended(&path);
            }
            Task::Unknown(path) => self.continue_with_unknown(&path),
        }
    }

    /// Visits the points after each ended operation that may come next, and has the right answer.
    fn continue_with_ended(&mut self, Path { point, used }: &Path<M::State>) {
        let part = self.part;

        // The task that is queued last runs first, and that should be the oldest operation's.
        for at in part.spans.candidates(&point.placed).rev() {
            let operation = part.ended[at];
            let (state, answer) = self.apply(&point.state, &operation.op);
            if operation.outcome == Completion::Ok(answer) {
                self.visit(Point { placed: point.placed.with(at), state }, used.clone());
            }
        }
    }

    /// Visits the points after each unknown operation that has begun, and is not used yet.
    fn continue_with_unknown(&mut self, Path { point, used }: &Path<M::State>) {
        let part = self.part;
        let first_end = part.spans.first_end(&point.placed);
        let begun = part.unknown.partition_point(|operation| operation.called < first_end);

        for at in (0..begun).rev().filter(|at| !used.has(*at)) {
            let (state, _) = self.apply(&point.state, &part.unknown[at].op);
            if state != point.state {
                self.visit(Point { placed: point.placed.clone(), state }, used.with(at));
            }
        }
    }

    fn apply(&mut self, before: &M::State, op: &M::Op) -> (M::State, M::Answer) {
        self.steps += 1;
        let mut state = before.clone();
        let answer = M::apply(&mut state, op);
        (state, answer)
    }

    /// Queues the path to `point` as the next task, unless an earlier path makes it needless.
    fn visit(&mut self, point: Point<M::State>, used: Subset) {
        self.explained = self.explained.max(point.placed.len());

        let entry = self.reached.entry(Rc::new(point));
        let point = entry.key().clone();
        if entry.or_default().insert(&used) {
            self.tasks.push_front(Task::Ended(Path { point, used }));
        }
    }
}

fn line<M: Model>(operation: &Operation<M>) -> String {
    let Operation { op, outcome, called, ended } = operation;
    let ended = ended.map_or_else(|| "never".to_owned(), |ended| ended.to_string());
    format!("{called} to {ended}: {op:?}: {outcome:?}")
}
