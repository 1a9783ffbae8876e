//! [`Checkpoint`]: the thread that saves a full segment in redb, part by part.
//!
//! In a large database, each changed key rewrites its own pages. One transaction for a whole
//! segment would occupy a slow disk for seconds, and need free space for a copy of all those pages.
//! Shorter segments would avoid that too, but then fewer changes would share a page.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};

use redb::Error;

use crate::Changes;
use crate::state::{FullSegment, State};

/// A running checkpoint. Dropping it waits for its current transaction, and cancels the others.
///
/// Its result is not needed. After a failure, or if no thread can start, the segment stays full.
/// The writer then runs the checkpoint itself, and gets the error.
pub(crate) struct Checkpoint {
    parts: usize,
    /// The number of parts that are saved or in the current transaction, as last received.
    begun: usize,
    /// New values of `begun`. Declared before the thread, which ends when this is dropped.
    progress: Receiver<usize>,
    /// The value of `begun` for which a commit waits. The next transaction reaches it, so that a
    /// large commit does not wait for the syncs of many small ones.
    awaited: Arc<AtomicUsize>,
    _thread: Joined,
}

impl Checkpoint {
    /// Uses no pool, because writers that wait for their checkpoints could take all its threads.
    pub(crate) fn start<C: Changes>(state: Arc<State<C>>, full: Arc<FullSegment<C>>) -> Self {
        let parts = full.changes.parts();
        let (sender, progress) = mpsc::channel();
        let awaited = Arc::new(AtomicUsize::new(0));
        let end_awaited = awaited.clone();
        let save = move || {
            let mut next_parts = 0..1;
            loop {
                state.checkpoint(&full, next_parts.clone())?;
                let saved = next_parts.end;
                if saved == parts {
                    return Ok(());
                }

                // The next transaction saves one part, or all those for which a commit waits.
                let end = end_awaited.load(Ordering::Relaxed).max(saved + 1);
                next_parts = saved..end;
                if sender.send(end).is_err() {
                    // The checkpoint was dropped.
                    return Ok(());
                }
            }
        };
        let thread = thread::Builder::new().name("chinwag-journal".to_owned()).spawn(save);
        Self { parts, begun: 1, progress, awaited, _thread: Joined(thread.ok()) }
    }

    /// Waits until the checkpoint is as far along as the records, which have `used` some of their
    /// `room`. Otherwise one commit would later wait for all the rest.
    pub(crate) fn keep_pace(&mut self, used: usize, room: usize) {
        let due = used / room.div_ceil(self.parts);
        self.awaited.store(due, Ordering::Relaxed);
        while self.begun < due
            && let Ok(begun) = self.progress.recv()
        {
            self.begun = begun;
        }
    }

    /// Waits until all parts are saved, or one has failed.
    pub(crate) fn finish(self) {
        self.awaited.store(self.parts, Ordering::Relaxed);
        self.progress.iter().for_each(drop);
    }
}

/// A thread that is joined when it is dropped.
struct Joined(Option<JoinHandle<Result<(), Error>>>);

impl Drop for Joined {
    fn drop(&mut self) {
        drop(self.0.take().map(JoinHandle::join));
    }
}
