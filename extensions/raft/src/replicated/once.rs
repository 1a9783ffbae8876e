//! [`Once`]: applies a repeated command only once, with the client sessions of Ongaro's
//! dissertation, "Consensus: Bridging Theory and Practice", §6.3.
//!
//! ```text
//!   handle: repeats a write ~~~> Once --> table: is the command new? --> your StateMachine
//!      |                           +----> outputs: the answers to repeated commands
//!   slots: those without a write
//! ```
//!
//! A *session* has several *slots*. Each slot carries one write at a time, and gives its writes
//! rising *sequence* numbers. With a session for each write, a burst would wait twice in the
//! leader's queue, and could push its own sessions out of the table.
//!
//! Logs and snapshots hold the types of this module. Neither their encodings nor the rules of the
//! table may change, because replicas of different releases must decide alike.

mod handle;
mod outputs;
mod slots;
mod table;

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

pub use self::handle::Sessions;
use self::outputs::{Outputs, SavedOutput};
pub(crate) use self::slots::Slots;
use self::table::{SavedTable, SessionId, SessionTable, WriteId, WriteVerdict};
use crate::StateMachine;

/// The default of [`Once::outputs_len_max`]. It is the default limit of a message.
const OUTPUTS_LEN_DEFAULT: usize = 16 << 20;

/// A wrapper for the state machine `S` that applies a repeated write only once: feature `redb`.
///
/// Start every replica with `Once::new(state)`, and write through [`Sessions`], which gives each
/// write a number. `Once` records the numbers that it has applied, and saves their outputs. If a
/// number arrives again, `Once` returns the saved output, and does not pass the command to `S`.
///
/// You cannot add this wrapper to an existing group, or remove it, because it changes the format of
/// the commands and snapshots. [`start`](crate::Replicated::start) and
/// [`recover`](crate::Replicated::recover) refuse a file that was written with `Once` if the state
/// lacks it, and the reverse. They check only the outermost type, so put any wrappers of your own
/// inside `Once`.
pub struct Once<S> {
    state: S,
    table: SessionTable,
    outputs: Outputs,
}

impl<S> Once<S> {
    /// Wraps `state`, which is the state before the first command.
    pub fn new(state: S) -> Self {
        Self { state, table: SessionTable::default(), outputs: Outputs::new(OUTPUTS_LEN_DEFAULT) }
    }

    /// Sets how many bytes of encoded outputs this replica saves to answer repeated writes. The
    /// default is 16 MiB, and replicas may use different limits. In a snapshot, the saved outputs
    /// take up to twice the limit.
    ///
    /// When the limit is reached, the oldest outputs are dropped. If a write is repeated after its
    /// output was dropped, it is still not applied again. But the writer gets an error for which
    /// `may_have_run()` is true, instead of the output.
    #[must_use]
    pub fn outputs_len_max(self, len_max: usize) -> Self {
        Self { outputs: Outputs::new(len_max), ..self }
    }
}

impl<S: StateMachine> Once<S> {
    /// Applies `command`, unless the table shows that this attempt must not be applied.
    fn write(&mut self, id: WriteId, command: S::Command) -> SessionReply<S::Output> {
        match self.table.record(id) {
            WriteVerdict::New { tick, previous } => {
                let output = self.state.apply(command);
                // A slot carries one write at a time, so no caller waits for its previous output.
                self.outputs.remove(previous);
                self.outputs.save(tick, &output);
                SessionReply::Output(output)
            }
            WriteVerdict::Repeated { tick } => {
                self.outputs.get(tick).map_or(SessionReply::NoOutput, SessionReply::Output)
            }
            WriteVerdict::Late => SessionReply::NoOutput,
            WriteVerdict::UnknownSession => SessionReply::UnknownSession,
        }
    }
}

impl<S: StateMachine> StateMachine for Once<S> {
    const NAME: &'static str = S::NAME;
    const IS_IN_ONCE: bool = true;
    type Command = SessionCommand<S::Command>;
    type Output = SessionReply<S::Output>;
    type Query = S::Query;
    type Answer = S::Answer;
    type Snapshot = SessionSnapshot<S::Snapshot>;

    fn apply(&mut self, command: Self::Command) -> Self::Output {
        match command {
            SessionCommand::OpenSession { random, sessions_max } => {
                let id = self.table.open(random);
                while let Some(forgotten) = self.table.forget_beyond(sessions_max) {
                    for tick in forgotten.ticks() {
                        self.outputs.remove(tick);
                    }
                }
                SessionReply::Opened(id)
            }
            SessionCommand::InSession(id, command) => self.write(id, command),
        }
    }

    fn query(&self, query: S::Query) -> S::Answer {
        self.state.query(query)
    }

    fn snapshot(&self) -> Self::Snapshot {
        SessionSnapshot {
            state: self.state.snapshot(),
            table: self.table.snapshot(),
            outputs: self.outputs.snapshot(),
        }
    }

    fn restore(&mut self, snapshot: Self::Snapshot) {
        self.state.restore(snapshot.state);
        self.table = SessionTable::from(snapshot.table);
        self.outputs.restore(snapshot.outputs);
    }
}

/// A command of [`Once`]. Only [`Sessions`] makes one.
#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub enum SessionCommand<C> {
    /// Opens a session, and forgets others until the table has at most `sessions_max`.
    #[non_exhaustive]
    OpenSession { random: u64, sessions_max: NonZeroU32 },
    /// One attempt of a write.
    #[non_exhaustive]
    InSession(WriteId, C),
}

/// The output of a [`SessionCommand`].
#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub enum SessionReply<O> {
    Opened(SessionId),
    /// The write was applied, by this attempt or an earlier one.
    Output(O),
    /// This attempt was not applied. The output of an earlier one is not saved.
    NoOutput,
    /// This attempt was not applied, and no later one in its session will be.
    UnknownSession,
}

/// A snapshot of [`Once`].
///
/// It adds no byte strings and no maps with numbers as keys. For these, the codec would decode the
/// whole snapshot once more, to check that they survive.
#[derive(Serialize, Deserialize)]
pub struct SessionSnapshot<T> {
    state: T,
    table: SavedTable,
    /// Replicas do not compare the value under this name: see `digest`.
    #[serde(rename = "chinwag.outputs")]
    outputs: Vec<SavedOutput>,
}
