//! A linearizability checker. It records the operations and answers that clients saw, and searches
//! for one sequential order that explains every answer.
//!
//! ```
//! # use front_door as chinwag;
//! use chinwag::sim::history::RegisterOp::{Read, Write};
//! use chinwag::sim::history::{History, Register};
//!
//! let history = History::<Register>::default();
//! let write = history.begin(Write(7));   // at every call
//! let read = history.begin(Read);        // at the same time, by another client
//! write.ok(None);                        // ended, with an answer
//! read.ok(Some(7));
//! // No answer: it may have taken effect, now or later, or not.
//! drop(history.begin(Write(8)));
//! history.check().expect("linearizable");
//! ```
//!
//! The search is that of Wing and Gong, with Lowe's cache of visited states. Its cost grows in
//! proportion to the length of the history, but doubles with each overlapping operation. So it
//! suits few clients, with a dozen operations open at once. Dozens of unknown outcomes are cheap if
//! each write replaces the earlier ones with a value of its own, or if they are of a few equal
//! kinds. If a model has independent parts ([`Model::part`]), such as the keys of a store, each
//! part is searched separately.

mod models;
mod reached;
mod search;
mod subsets;
mod twins;
mod window;

use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex};

pub use models::{KeyValue, KeyValueOp, Register, RegisterOp};

use self::search::Limits;
use crate::base::pool::lock;

/// The sequential specification of a service: the effect and the answer of each operation.
pub trait Model: 'static {
    /// The state that operations work on.
    type State: Clone + Eq + Hash + Default;
    /// An operation that a client requests.
    type Op: Clone + fmt::Debug;
    /// The answer to an operation.
    type Answer: Clone + Eq + fmt::Debug;

    /// Applies `op` to `state`, and returns the correct answer.
    fn apply(state: &mut Self::State, op: &Self::Op) -> Self::Answer;

    /// Returns the number of the part of the state that `op` uses, such as the hash of a key.
    /// Operations on different parts must not affect each other.
    fn part(op: &Self::Op) -> u64 {
        let _one_whole = op;
        0
    }
}

/// The way in which an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion<A> {
    /// The operation succeeded with this answer.
    Ok(A),
    /// The operation certainly had no effect, and never will.
    Fail,
    /// The outcome is unknown: the operation may have taken effect, may do so later, or may never.
    Unknown,
}

/// An operation as its client saw it.
pub struct Operation<M: Model> {
    /// The operation that the client requested.
    pub op: M::Op,
    /// The way in which the operation ended.
    pub outcome: Completion<M::Answer>,
    /// The position of the operation's start in the sequence of all starts and ends.
    pub called: usize,
    /// The position of the operation's end in the same sequence as `called`, or `None` if its
    /// outcome is unknown.
    pub ended: Option<usize>,
}

impl<M: Model> Clone for Operation<M> {
    fn clone(&self) -> Self {
        let Self { op, outcome, called, ended } = self;
        Self { op: op.clone(), outcome: outcome.clone(), called: *called, ended: *ended }
    }
}

/// A log of client operations and their outcomes. Clones record into the same log.
pub struct History<M: Model> {
    book: Arc<Mutex<Book<M>>>,
}

struct Book<M: Model> {
    operations: Vec<Operation<M>>,
    moments: usize,
}

impl<M: Model> Default for History<M> {
    fn default() -> Self {
        Self { book: Arc::new(Mutex::new(Book { operations: Vec::new(), moments: 0 })) }
    }
}

impl<M: Model> Clone for History<M> {
    fn clone(&self) -> Self {
        Self { book: self.book.clone() }
    }
}

impl<M: Model> History<M> {
    /// Records that a client starts `op` now. Returns the handle that records its outcome.
    pub fn begin(&self, op: M::Op) -> Pending<M> {
        let mut book = lock(&self.book);
        let called = book.moment();
        book.operations.push(Operation { op, outcome: Completion::Unknown, called, ended: None });
        Pending { history: self.clone(), at: book.operations.len() - 1 }
    }

    /// Returns the recorded operations, in the order in which they began.
    pub fn operations(&self) -> Vec<Operation<M>> {
        lock(&self.book).operations.clone()
    }

    /// Checks that the history is linearizable: each operation can take effect at one moment
    /// between its start and its end, so that every answer matches the model. A history without a
    /// successful operation always passes.
    ///
    /// # Errors
    /// [`NotLinearizable`], with the part of the history that has no such order. The check also
    /// fails if it gives up on a part, after about 300 million steps or 3 GiB of memory.
    pub fn check(&self) -> Result<(), NotLinearizable> {
        search::check::<M>(&self.operations(), Limits::DEFAULT)
    }
}

impl<M: Model> Book<M> {
    fn moment(&mut self) -> usize {
        self.moments += 1;
        self.moments
    }
}

/// An operation that has begun and not yet ended. Dropping it leaves its outcome unknown.
#[must_use = "say how the operation ends"]
pub struct Pending<M: Model> {
    history: History<M>,
    at: usize,
}

impl<M: Model> Pending<M> {
    /// Records that the operation succeeded with `answer`.
    pub fn ok(self, answer: M::Answer) {
        self.end(Completion::Ok(answer));
    }

    /// Records that the operation had no effect, and never will.
    pub fn fail(self) {
        self.end(Completion::Fail);
    }

    /// Leaves the outcome unknown: the operation may take effect at any later time, or never.
    /// Dropping the handle does the same.
    pub fn unknown(self) {}

    fn end(self, outcome: Completion<M::Answer>) {
        let mut book = lock(&self.history.book);
        let ended = book.moment();
        let operation = &mut book.operations[self.at];
        operation.outcome = outcome;
        operation.ended = Some(ended);
    }
}

/// The error for a history in which no order of the operations was found to explain their answers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} these operations, at best {explained} of {}:\n  {}\n",
    if *has_given_up { GIVEN_UP } else { "no order explains" },
    operations.len(),
    operations.join("\n  ")
)]
pub struct NotLinearizable {
    /// One line of text for each operation of the failing part.
    pub operations: Vec<String>,
    /// The largest number of completed operations that the search could put in a valid order.
    pub explained: usize,
    /// Whether the search has reached its limit, so that an order may still exist.
    pub has_given_up: bool,
}

const GIVEN_UP: &str = "too many operations overlap or have no outcome, so the search gave up \
                        before it could explain";

#[cfg(test)]
mod tests;
