//! A recipe for repeating a write that may have been applied (`docs/raft.md`). Copy this file.
//!
//! Each command carries its client's id and a sequence number. The state keeps the last number and
//! output of each client, and answers a repeated command from there. A client has one write under
//! way at a time.

use std::collections::BTreeMap;

use chinwag::{Code, Status};
use chinwag_openraft::{Replicated, StateMachine};
use serde::{Deserialize, Serialize};

/// The number of times that [`Session::write`] sends a command, each with the handle's timeout.
const ATTEMPTS: u32 = 5;

/// The state machine `S`, which applies each [`Numbered`] command at most once.
///
/// It keeps one output for every client that has ever written. If clients come and go, add a
/// command that removes a client, and write it when that client is known to have ended.
pub struct Once<S: StateMachine> {
    state: S,
    /// The sequence number and the output of the last command, by the id of its client.
    last: BTreeMap<u64, (u64, S::Output)>,
}

/// A command with the numbers that identify it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Numbered<C> {
    /// An id that no other client has, or has had.
    pub client: u64,
    /// A number that rises with each new command of the client, and stays for a repeated one.
    pub sequence: u64,
    /// The command itself.
    pub command: C,
}

impl<S: StateMachine> Once<S> {
    /// Wraps the state before the first command.
    pub fn new(state: S) -> Self {
        Self { state, last: BTreeMap::new() }
    }
}

impl<S: StateMachine<Output: Clone>> StateMachine for Once<S> {
    const NAME: &'static str = S::NAME;
    type Command = Numbered<S::Command>;
    /// `None` for a late copy of a command after which its client has written another.
    type Output = Option<S::Output>;
    type Query = S::Query;
    type Answer = S::Answer;
    type Snapshot = (S::Snapshot, BTreeMap<u64, (u64, S::Output)>);

    fn apply(&mut self, Numbered { client, sequence, command }: Self::Command) -> Self::Output {
        match self.last.get(&client) {
            Some((last, output)) if sequence <= *last => {
                (sequence == *last).then(|| output.clone())
            }
            _ => {
                let output = self.state.apply(command);
                self.last.insert(client, (sequence, output.clone()));
                Some(output)
            }
        }
    }

    fn query(&self, query: S::Query) -> S::Answer {
        self.state.query(query)
    }

    fn snapshot(&self) -> Self::Snapshot {
        (self.state.snapshot(), self.last.clone())
    }

    fn restore(&mut self, (state, last): Self::Snapshot) {
        self.state.restore(state);
        self.last = last;
    }
}

/// One client of a group that runs [`Once`].
pub struct Session<S: StateMachine<Output: Clone>> {
    group: Replicated<Once<S>>,
    client: u64,
    sequence: u64,
}

impl<S: StateMachine<Command: Clone, Output: Clone>> Session<S> {
    /// Begins a session. `client` must be new, such as a number from `node.runtime().seed()`.
    pub fn new(group: Replicated<Once<S>>, client: u64) -> Self {
        Self { group, client, sequence: 0 }
    }

    /// Writes `command`, and repeats it while its result is unknown. It is applied at most once.
    ///
    /// # Errors
    /// As [`Replicated::write`], if the result is still unknown after the last attempt.
    pub async fn write(&mut self, command: S::Command) -> Result<S::Output, Status> {
        self.sequence += 1;
        let numbered = Numbered { client: self.client, sequence: self.sequence, command };
        let mut result = self.group.write(numbered.clone()).await;
        for _ in 1..ATTEMPTS {
            if !result.as_ref().is_err_and(Status::may_have_run) {
                break;
            }
            // A repetition that never ran says nothing about the first attempt.
            result = self.group.write(numbered.clone()).await.map_err(Status::having_run);
        }
        result?.ok_or_else(|| Status::new(Code::AppError, "another session has this client's id"))
    }
}
