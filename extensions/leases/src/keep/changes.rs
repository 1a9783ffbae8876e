//! [`Changes`]: the changes of one state that no checkpoint has yet, and the commits among them.

use std::mem;

use chinwag::protocol::time::Instant;
use tokio::sync::oneshot;

/// The result of a commit's save, with the reason for a failure.
pub(super) type Confirmation = Result<(), String>;

/// The reason for the next save of a state, the least pressing first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Nothing,
    /// The state may have changed, and is saved when its interval has passed.
    Routine,
    /// A commit waits.
    Commit,
    /// The lease is over, and no node has taken the state.
    LastCall,
}

#[derive(Default)]
pub(super) struct Changes {
    /// The changes that the next save covers.
    next: SaveBatch,
    /// The changes that the running save covers.
    saving: SaveBatch,
    is_last_call: bool,
}

/// The changes that share a save.
#[derive(Default)]
struct SaveBatch {
    /// The time of the oldest change, or `None` if there is no change.
    since: Option<Instant>,
    commits: Vec<oneshot::Sender<Confirmation>>,
}

impl Changes {
    /// Records a change. `now` is called only for the first one since a save has begun.
    pub(super) fn add(&mut self, now: impl FnOnce() -> Instant) {
        self.next.since.get_or_insert_with(now);
    }

    /// Returns a receiver for the result of the next save. It fails if there will be no such save.
    pub(super) fn add_commit(&mut self) -> oneshot::Receiver<Confirmation> {
        let (sender, receiver) = oneshot::channel();
        self.next.commits.push(sender);
        receiver
    }

    pub(super) fn make_last_call(&mut self) {
        self.is_last_call = true;
    }

    /// Assigns all changes so far to a save that begins now. Returns whether there are any.
    pub(super) fn begin_save(&mut self) -> bool {
        self.saving = mem::take(&mut self.next);
        self.saving.since.is_some()
    }

    /// Ends the running save, and gives `confirmation` to its commits. Returns their number.
    pub(super) fn end_save(&mut self, is_saved: bool, confirmation: &Confirmation) -> usize {
        let SaveBatch { since, commits } = mem::take(&mut self.saving);
        if !is_saved {
            self.next.since = since.or(self.next.since);
        }

        let count = commits.len();
        for commit in commits {
            _ = commit.send(confirmation.clone());
        }
        count
    }

    /// Fails the waiting commits. Their changes stay unsaved.
    pub(super) fn fail_commits(&mut self) {
        self.next.commits.clear();
        self.saving.commits.clear();
    }

    /// Fails the waiting commits, and forgets all changes, because the state is no longer here.
    pub(super) fn clear(&mut self) {
        self.next = SaveBatch::default();
        self.saving = SaveBatch::default();
    }

    pub(super) fn need(&self) -> Need {
        if self.is_last_call {
            Need::LastCall
        } else if !self.next.commits.is_empty() {
            Need::Commit
        } else if self.next.since.is_some() {
            Need::Routine
        } else {
            Need::Nothing
        }
    }

    /// Returns whether the caller of any commit still waits.
    pub(super) fn has_commits(&self) -> bool {
        self.saving.commits.iter().chain(&self.next.commits).any(|commit| !commit.is_closed())
    }

    /// Returns the time of the oldest change that is not saved, if there is one.
    pub(super) fn unsaved_since(&self) -> Option<Instant> {
        self.saving.since.or(self.next.since)
    }
}
