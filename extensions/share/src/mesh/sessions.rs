//! [`Sessions`]: this node's state for each member that reads from it. A session continues when its
//! stream moves to another connection.

use std::collections::BTreeMap;

use super::protocol::{Effects, Protocol, Run, Source, TaskWaker};
use super::stream_token::{StreamToken, TokenCounter};

/// The serving side of an extension's streams: the state machine that produces updates, and a
/// session (state that outlasts a change of connection) for each member that reads them.
pub(crate) struct Sessions<P: Protocol> {
    pub(crate) source: P::Source,
    all: BTreeMap<Run, Session>,
    tokens: TokenCounter,
}

struct Session {
    token: StreamToken,
    /// Whether the session's stream has ended with `Moved`, and the reader has not resumed it yet.
    is_parked: bool,
}

impl<P: Protocol> Sessions<P> {
    pub(super) fn new(source: P::Source) -> Self {
        Self { source, all: BTreeMap::new(), tokens: TokenCounter::default() }
    }

    /// Begins a session (this node's state for one reading member) for `reader`, and ends its
    /// earlier one, if any. Returns the token that identifies the new session's stream.
    pub(super) fn begin(&mut self, reader: Run, effects: &mut Effects) -> StreamToken {
        self.end(reader, effects);
        let token = self.tokens.issue(reader, TaskWaker::default());
        self.source.attach(reader, token.waker.clone());
        self.all.insert(reader, Session { token: token.clone(), is_parked: false });
        token
    }

    /// Resumes the session of `reader` on a new stream, and returns that stream's token. Returns
    /// `None` unless the session is parked (waiting for a new stream) under `number`.
    pub(super) fn resume(
        &mut self,
        reader: Run,
        number: u64,
        effects: &mut Effects,
    ) -> Option<StreamToken> {
        let session = self.all.get_mut(&reader)?;
        if !session.is_parked || session.token.number != number {
            return None;
        }

        let token = self.tokens.issue(reader, session.token.waker.clone());
        *session = Session { token: token.clone(), is_parked: false };
        effects.note_progress();
        Some(token)
    }

    pub(super) fn park(&mut self, reader: Run) {
        self.all.entry(reader).and_modify(|session| session.is_parked = true);
    }

    /// Returns whether the stream to `reader` is between two connections.
    pub(crate) fn is_parked(&self, reader: Run) -> bool {
        self.all.get(&reader).is_some_and(|session| session.is_parked)
    }

    pub(super) fn has(&self, token: &StreamToken) -> bool {
        self.all.get(&token.run).is_some_and(|session| session.token.number == token.number)
    }

    /// Discards this node's state for the reading member `reader`, if any, and wakes the stream to
    /// that member, which then fails.
    pub(crate) fn end(&mut self, reader: Run, effects: &mut Effects) {
        if let Some(session) = self.all.remove(&reader) {
            self.source.detach(reader, effects);
            effects.wake(&session.token.waker);
            effects.note_progress();
        }
    }

    pub(super) fn end_all(&mut self, effects: &mut Effects) {
        while let Some((&reader, _)) = self.all.first_key_value() {
            self.end(reader, effects);
        }
    }

    pub(super) fn wake_all(&self, effects: &mut Effects) {
        self.all.values().for_each(|session| effects.wake(&session.token.waker));
    }
}
