//! [`Writer`]: appends records, and starts checkpoints.

use std::sync::Arc;

use bytes::Bytes;
use redb::{Error, WriteTransaction};

use crate::Changes;
use crate::checkpoint::Checkpoint;
use crate::device::Device;
use crate::format::{HEADER_LEN, Head, SEAL_OFFSET, Segment, record_len};
use crate::state::State;

/// The place and the number of the next record.
#[derive(Clone, Copy)]
pub(crate) struct Cursor {
    pub(crate) segment: Segment,
    /// The bytes of the segment that hold records.
    pub(crate) used: usize,
    pub(crate) number: u64,
}

/// The share of a segment that records may fill before the other segment has had its checkpoint.
#[derive(Clone, Copy)]
pub(crate) enum FillLimit {
    Whole,
    ThreeQuarters,
}

pub(crate) struct Writer<C> {
    head: Head,
    cursor: Cursor,
    checkpoint: Option<Checkpoint>,
    has_failed: bool,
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
        Self { head, cursor, checkpoint: None, has_failed: false, device, state }
    }

    /// Returns the file's head, and the number of the next commit.
    pub(crate) fn position(&self) -> (Head, u64) {
        (self.head, self.cursor.number)
    }

    /// Returns whether `body` is short enough for a record. Longer ones would need a checkpoint so
    /// often that writing them twice gains nothing.
    pub(crate) fn takes(&self, body: &[u8]) -> bool {
        record_len(body) <= self.head.segment_len() / 4
    }

    /// Runs `commit`, unless an earlier one has failed for lack of space. Other errors of the disk
    /// are repeated by the device.
    pub(crate) fn attempt(
        &mut self,
        commit: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.has_failed {
            self.state.check_space()?;
        }
        commit(self).inspect_err(|_| self.has_failed = true)
    }

    pub(crate) fn append(&mut self, body: Bytes, room: FillLimit) -> Result<(), Error> {
        let record = self.head.encode(self.cursor.number, &body);
        let used = self.cursor.used + record.len();
        self.wait_for_checkpoint(used, room)?;
        if used > self.head.segment_len() {
            self.switch_segments()?;
        }
        let offset = self.head.offset(self.cursor.segment) + self.cursor.used as u64;
        self.device.write_and_sync(offset, &record)?;
        self.cursor.used += record.len();
        self.cursor.number += 1;
        self.seal()?;
        self.state.add(body)?;
        if self.device.medium.has_threads
            && self.checkpoint.is_none()
            && let Some(full) = self.state.full_segment()?
        {
            self.checkpoint = Some(Checkpoint::start(self.state.clone(), full));
        }
        Ok(())
    }

    /// Commits `write` straight to redb, which empties both segments.
    pub(crate) fn bypass(
        &mut self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.join_checkpoint()?;
        let number = self.cursor.number + 1;
        self.state.check_space()?;
        let saved = self.state.save_all(number, write);
        if let Err(Error::Io(error)) = &saved
            && !self.state.lacks_last_transaction()
        {
            // Reads must fail, because they could miss a commit that the next opening finds.
            self.device.fail(error);
        }
        saved?;
        self.cursor = Cursor { segment: Segment::First, used: 0, number };
        self.seal()
    }

    /// See [`Journal::empty`](crate::Journal::empty).
    pub(crate) fn empty(&mut self, regroup: impl FnOnce(&[&C]) -> Vec<C>) -> Result<(), Error> {
        self.join_checkpoint()?;
        // If the disk is full, this leaves a whole segment for further records.
        if self.cursor.used > 0 && self.state.full_segment()?.is_none() {
            self.switch_segments()?;
        }
        if self.state.full_segment()?.is_none() {
            return Ok(());
        }
        self.state.save_regrouped(regroup)?;
        // The segments are released in turn, because a replay can only begin at the start of one.
        while let Some(full) = self.state.full_segment()? {
            self.state.release(&full, |_| Ok(()))?;
            if self.cursor.used > 0 {
                self.switch_segments()?;
            }
        }
        Ok(())
    }

    /// Notes in the file that all commits so far were synced.
    pub(crate) fn seal(&self) -> Result<(), Error> {
        let seal = self.head.encode(self.cursor.number, &[]);
        Ok(self.device.write(SEAL_OFFSET, &seal[..HEADER_LEN])?)
    }

    /// Waits until records may fill `used` bytes of the current segment.
    fn wait_for_checkpoint(&mut self, used: usize, room: FillLimit) -> Result<(), Error> {
        let room = match room {
            FillLimit::Whole => self.head.segment_len(),
            FillLimit::ThreeQuarters => self.head.segment_len() / 4 * 3,
        };
        if used > room {
            return self.finish_checkpoint();
        }
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.keep_pace(used, room);
        }
        Ok(())
    }

    fn finish_checkpoint(&mut self) -> Result<(), Error> {
        self.join_checkpoint()?;
        // No segment is full if a thread has succeeded.
        let Some(full) = self.state.full_segment()? else { return Ok(()) };
        let mut saved = Ok(());
        let mut save = || saved = self.state.checkpoint(&full, 0..full.changes.parts());
        (self.device.medium.scope.0)(&mut save);
        saved
    }

    fn switch_segments(&mut self) -> Result<(), Error> {
        self.state.end_segment(self.cursor.number)?;
        self.cursor.segment = self.cursor.segment.other();
        self.cursor.used = 0;
        Ok(())
    }

    pub(crate) fn join_checkpoint(&mut self) -> Result<(), Error> {
        if let Some(checkpoint) = self.checkpoint.take() {
            checkpoint.finish();
        }
        Ok(self.device.check()?)
    }
}
