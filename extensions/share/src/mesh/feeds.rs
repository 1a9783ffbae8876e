//! [`Feeds`]: the streams that this node reads, one from each member that runs the extension.

use std::collections::BTreeMap;

use chinwag::cluster::{Snapshot, State};
use chinwag::monitoring::Counter;
use chinwag::{Member, NodeId};

use super::protocol::{Detached, Effects, Protocol, Run, Sink, TaskWaker};
use super::stream_token::{StreamToken, TokenCounter};

/// The protocol version. A node announces an extension by storing this value in its metadata, under
/// the extension's name.
pub(super) const VERSION: &str = "1";

/// Returns whether the metadata of `member` announces this version of the extension `P`.
pub(crate) fn announces<P: Protocol>(member: &Member) -> bool {
    member.has(P::NAME, VERSION)
}

/// The reading side of an extension's streams: the *sink* (the state machine that applies updates),
/// and the status of the stream from each member.
pub(crate) struct Feeds<P: Protocol> {
    pub(crate) sink: P::Sink,
    all: BTreeMap<NodeId, Feed>,
    tokens: TokenCounter,
    broken: Counter,
}

struct Feed {
    token: StreamToken,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Opening,
    Attached,
    /// The member has left the cluster, but its stream is still read for the last chunks.
    Draining,
    Broken,
    /// The member has sent its last chunk, but is still in the member list.
    Finished,
}

impl<P: Protocol> Feeds<P> {
    pub(super) fn new(sink: P::Sink, broken: Counter) -> Self {
        Self { sink, all: BTreeMap::new(), tokens: TokenCounter::default(), broken }
    }

    /// Starts or cancels the stream from `member` after a membership change. With `READS_LEAVERS`,
    /// the open stream of a member that has left is read to its end instead. Returns a token if
    /// the caller must spawn a task to read a new stream.
    pub(super) fn handle_member(
        &mut self,
        member: &Member,
        effects: &mut Effects,
    ) -> Option<StreamToken> {
        let run = Run::of(member);
        let is_live = member.state.is_live();
        let is_wanted = is_live && announces::<P>(member);
        effects.note_progress();

        if let Some(feed) = self.all.get_mut(&run.id) {
            let is_same = feed.token.run == run;
            let has_left = is_same && member.state == State::Left;

            // The end of another run of the member does not affect this stream.
            if !is_same && !is_live {
                return None;
            }
            // A leaver can still send updates, so its open stream is read to the end.
            if has_left && feed.phase == Phase::Attached && P::READS_LEAVERS {
                feed.phase = Phase::Draining;
                return None;
            }
            // The present reader task goes on.
            if is_same && is_wanted && feed.phase != Phase::Draining {
                return None;
            }

            let how = if has_left { Detached::Left } else { Detached::Gone };
            self.remove(run.id, how, effects);
        }

        if !is_wanted {
            return None;
        }
        let token = self.tokens.issue(run, TaskWaker::default());
        self.all.insert(run.id, Feed { token: token.clone(), phase: Phase::Opening });
        Some(token)
    }

    /// Cancels the streams of members that are missing from `view` or have restarted, after
    /// membership events were lost.
    pub(super) fn handle_lost_events(&mut self, view: &Snapshot, effects: &mut Effects) {
        let runs = self.all.values().map(|feed| feed.token.run);
        let gone: Vec<_> = runs.filter(|run| view.get(run.id).map(Run::of) != Some(*run)).collect();

        for run in gone {
            let mut former = view.gone().iter().map(|gone| &gone.member);
            let has_left =
                former.any(|member| Run::of(member) == run && member.state == State::Left);
            let how = if has_left { Detached::Left } else { Detached::Gone };
            self.remove(run.id, how, effects);
        }
        effects.note_progress();
    }

    /// Returns the members that have left the cluster, and whose streams are still read.
    pub(crate) fn leavers(&self) -> impl Iterator<Item = Run> {
        self.all.values().filter(|feed| feed.phase == Phase::Draining).map(|feed| feed.token.run)
    }

    pub(super) fn has(&self, token: &StreamToken) -> bool {
        self.all.get(&token.run.id).is_some_and(|feed| feed.token.number == token.number)
    }

    /// Tells the sink that `run` has missed a deadline, unless its stream has ended for good.
    pub(crate) fn give_up(&mut self, run: Run, effects: &mut Effects) {
        if self.phase(run).is_some_and(|phase| phase != Phase::Finished) {
            self.sink.handle_late(run, effects);
        }
    }

    pub(crate) fn has_finished(&self, run: Run) -> bool {
        self.phase(run) == Some(Phase::Finished)
    }

    fn phase(&self, run: Run) -> Option<Phase> {
        self.all.get(&run.id).filter(|feed| feed.token.run == run).map(|feed| feed.phase)
    }

    /// Records that a new stream is open. Here and below, `token` must have passed `has`.
    pub(super) fn handle_attached(&mut self, token: &StreamToken) {
        self.all.entry(token.run.id).and_modify(|feed| feed.phase = Phase::Attached);
        self.sink.attach(token.run, token.waker.clone());
    }

    /// Records that a stream has failed or could not be opened. Tells the sink once per outage.
    pub(super) fn handle_broken(&mut self, token: &StreamToken, effects: &mut Effects) {
        let Some(feed) = self.all.get_mut(&token.run.id) else { return };
        let before = std::mem::replace(&mut feed.phase, Phase::Broken);
        let was_open = matches!(before, Phase::Attached | Phase::Draining);
        self.broken.add(was_open.into());

        match before {
            Phase::Broken => {}
            // A member that has left accepts no new stream.
            Phase::Draining => self.remove(token.run.id, Detached::Left, effects),
            _ => self.sink.detach(token.run, Detached::Broken, effects),
        }
        effects.note_progress();
    }

    /// Records that the member has sent all its data and is leaving.
    pub(super) fn handle_finished(&mut self, token: &StreamToken, effects: &mut Effects) {
        let Some(feed) = self.all.get_mut(&token.run.id) else { return };
        let before = std::mem::replace(&mut feed.phase, Phase::Finished);
        if before == Phase::Draining {
            self.all.remove(&token.run.id);
        }

        self.sink.detach(token.run, Detached::Finished, effects);
        effects.note_progress();
    }

    fn remove(&mut self, id: NodeId, how: Detached, effects: &mut Effects) {
        let Some(feed) = self.all.remove(&id) else { return };
        effects.wake(&feed.token.waker);
        if feed.phase != Phase::Finished {
            self.sink.detach(feed.token.run, how, effects);
        }
    }

    pub(super) fn cancel_all(&mut self, effects: &mut Effects) {
        std::mem::take(&mut self.all).values().for_each(|feed| effects.wake(&feed.token.waker));
    }
}
