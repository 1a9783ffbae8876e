//! [`Recovery`]: replays the records that redb lacks, and tells a crash from damage.

use bytes::Bytes;
use redb::Error;

use crate::Changes;
use crate::device::Device;
use crate::format::{HEADER_LEN, Head, SEAL_OFFSET, SECTOR_LEN, Segment, record_len};
use crate::state::{self, FullSegment};
use crate::writer::Cursor;

/// Both segments of a file that is being opened.
pub(crate) struct Recovery<C> {
    head: Head,
    older: Replay<C>,
    newer: Replay<C>,
}

/// One segment, and the records that were replayed from its start.
struct Replay<C> {
    bytes: Vec<u8>,
    changes: C,
    end: Cursor,
}

impl<C: Changes> Recovery<C> {
    /// Replays the commits from the number `first` on. Writes nothing.
    pub(crate) fn read(device: &Device, head: Head, first: u64) -> Result<Self, Error> {
        let mut older = Replay::read(device, head, Segment::First, first)?;
        if older.end.used == 0 {
            older = Replay::read(device, head, Segment::Second, first)?;
        }
        let newer = Replay::read(device, head, older.end.segment.other(), older.end.number)?;

        // A header or a seal is written only after all commits before its number were synced.
        let missing = newer.end.number;
        let mut seal = [0; HEADER_LEN];
        device.read(SEAL_OFFSET, &mut seal)?;
        let sectors = older.bytes.chunks(SECTOR_LEN).chain(newer.bytes.chunks(SECTOR_LEN));
        let headers = sectors.chain([&seal[..]]).filter_map(|sector| head.decode(sector));
        if headers.map(|header| header.number).max() > Some(missing) {
            return Err(Error::Corrupted(format!("commit {missing} of the journal is unreadable")));
        }
        Ok(Self { head, older, newer })
    }

    /// Writes the replayed records again, because a failed sync leaves them readable but unsaved.
    ///
    /// Also zeroes the two sectors at which an incomplete record can begin. Its number will be used
    /// again, and a later torn write could otherwise complete it.
    pub(crate) fn repair(&mut self, device: &Device) -> Result<(), Error> {
        for Replay { bytes, end, .. } in [&mut self.older, &mut self.newer] {
            bytes.truncate(end.used + SECTOR_LEN);
            bytes[end.used..].fill(0);
            device.write(self.head.offset(end.segment), bytes)?;
        }
        Ok(device.sync()?)
    }

    /// Returns the segment that awaits its checkpoint, and the changes and the end of the other
    /// one.
    pub(crate) fn finish(self) -> (Option<FullSegment<C>>, C, Cursor) {
        let Self { older, newer, .. } = self;
        if older.end.used == 0 {
            (None, newer.changes, newer.end)
        } else if newer.end.used == 0 {
            (None, older.changes, older.end)
        } else {
            let full = FullSegment { changes: older.changes, next: older.end.number };
            (Some(full), newer.changes, newer.end)
        }
    }
}

impl<C: Changes> Replay<C> {
    fn read(device: &Device, head: Head, segment: Segment, first: u64) -> Result<Self, Error> {
        let mut bytes = vec![0; head.segment_len()];
        device.read(head.offset(segment), &mut bytes)?;
        let mut changes = C::default();
        let mut end = Cursor { segment, used: 0, number: first };
        while let Some(record) = head.decode(&bytes[end.used..])
            && record.number == end.number
            && let Some(body) = record.body()
        {
            state::add(&mut changes, Bytes::copy_from_slice(body))?;
            end.used += record_len(body);
            end.number += 1;
        }
        Ok(Self { bytes, changes, end })
    }
}
