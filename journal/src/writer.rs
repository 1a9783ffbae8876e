//! [`Writer`]: appends records, and starts checkpoints.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use redb::{Error, WriteTransaction};

use crate::Changes;
use crate::device::Device;
use crate::format::{HEADER_LEN, Half, Head, SEAL_OFFSET, record_len};
use crate::state::State;

/// The place and the number of the next record.
#[derive(Clone, Copy)]
pub(crate) struct Cursor {
    pub(crate) half: Half,
    /// The bytes of the half that hold records.
    pub(crate) used: usize,
    pub(crate) number: u64,
}

pub(crate) struct Writer<C> {
    head: Head,
    cursor: Cursor,
    checkpoint: Option<Checkpoint>,
    device: Arc<Device>,
    state: Arc<State<C>>,
}

impl<C: Changes> Writer<C> {
    pub(crate) fn new(
        head: Head,
        cursor: Cursor,
        device: Arc<Device>,
        state: Arc<State<C>>,
    ) -> Self {
        Self { head, cursor, checkpoint: None, device, state }
    }

    /// Returns whether `body` is short enough for a record. Longer ones would need a checkpoint so
    /// often that writing them twice gains nothing.
    pub(crate) fn takes(&self, body: &[u8]) -> bool {
        record_len(body) <= self.head.half_len() / 4
    }

    pub(crate) fn append(&mut self, body: Bytes) -> Result<(), Error> {
        let record = self.head.encode(self.cursor.number, &body);
        if self.cursor.used + record.len() > self.head.half_len() {
            self.switch_halves()?;
        }
        let offset = self.head.offset(self.cursor.half) + self.cursor.used as u64;
        self.device.write_and_sync(offset, &record)?;
        self.cursor.used += record.len();
        self.cursor.number += 1;
        self.seal()?;
        self.state.add(body)?;
        if self.device.medium.has_threads
            && self.checkpoint.is_none()
            && self.state.has_full_half()?
        {
            self.checkpoint = Some(Checkpoint::start(self.state.clone()));
        }
        Ok(())
    }

    /// Commits `write` straight to redb, which empties both halves.
    pub(crate) fn bypass(
        &mut self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.join_checkpoint()?;
        let number = self.cursor.number + 1;
        self.state.save_all(number, write)?;
        self.cursor = Cursor { half: Half::First, used: 0, number };
        self.seal()
    }

    /// Notes in the file that all commits so far were synced.
    pub(crate) fn seal(&self) -> Result<(), Error> {
        let seal = self.head.encode(self.cursor.number, &[]);
        Ok(self.device.write(SEAL_OFFSET, &seal[..HEADER_LEN])?)
    }

    fn switch_halves(&mut self) -> Result<(), Error> {
        self.join_checkpoint()?;
        // This has nothing to do if a thread has succeeded.
        let mut saved = Ok(());
        (self.device.medium.scope.0)(&mut || saved = self.state.checkpoint());
        saved?;
        self.state.end_half(self.cursor.number)?;
        self.cursor.half = self.cursor.half.other();
        self.cursor.used = 0;
        Ok(())
    }

    fn join_checkpoint(&mut self) -> Result<(), Error> {
        drop(self.checkpoint.take());
        Ok(self.device.check()?)
    }
}

/// The thread of a checkpoint. Dropping it waits for the thread.
///
/// Its result is not needed. The device repeats an error of the disk. After any other failure, or
/// if no thread can start, the half stays full and the writer runs the checkpoint itself.
struct Checkpoint(Option<JoinHandle<Result<(), Error>>>);

impl Checkpoint {
    /// Uses no pool, because writers that wait for their checkpoints could take all its threads.
    fn start(state: Arc<State<impl Changes>>) -> Self {
        let thread = thread::Builder::new().name("chinwag-journal".to_owned());
        Self(thread.spawn(move || state.checkpoint()).ok())
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        drop(self.0.take().map(JoinHandle::join));
    }
}
