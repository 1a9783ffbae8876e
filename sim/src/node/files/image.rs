//! [`Image`]: the bytes of a file, and its holes.

use std::ops::Range;

/// The bytes of a file. Bytes that were never written (holes) read as zeros, and use no disk space.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    bytes: Vec<u8>,
    /// The byte ranges that were never written: ascending, disjoint and not empty.
    holes: Vec<Range<usize>>,
}

impl Image {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the disk space that the file uses, in bytes: its length without the holes.
    pub(super) fn written_len(&self) -> usize {
        self.bytes.len() - self.holes.iter().map(Range::len).sum::<usize>()
    }

    /// Returns how many bytes from the start of `wanted` can be written with `room` free bytes.
    pub(super) fn fitting_len(&self, wanted: Range<usize>, mut room: usize) -> usize {
        let past_end = self.bytes.len()..usize::MAX;
        for hole in self.holes.iter().chain([&past_end]) {
            let filled = hole.start.max(wanted.start)..hole.end.min(wanted.end);
            if filled.len() > room {
                return filled.start + room - wanted.start;
            }
            room -= filled.len();
        }
        wanted.len()
    }

    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        let written = at..at + bytes.len();
        self.grow_to(written.end);
        self.bytes[written.clone()].copy_from_slice(bytes);
        self.close_holes(written);
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.grow_to(len);
        self.bytes.truncate(len);
        self.close_holes(len..usize::MAX);
    }

    /// Extends the file with a hole, if it is shorter than `len`.
    pub(super) fn grow_to(&mut self, len: usize) {
        if len > self.bytes.len() {
            self.holes.push(self.bytes.len()..len);
            self.bytes.resize(len, 0);
        }
    }

    fn close_holes(&mut self, closed: Range<usize>) {
        let first = self.holes.partition_point(|hole| hole.end <= closed.start);
        let end = self.holes.partition_point(|hole| hole.start < closed.end);
        if first < end {
            let rest = [self.holes[first].start..closed.start, closed.end..self.holes[end - 1].end];
            self.holes.splice(first..end, rest.into_iter().filter(|hole| !hole.is_empty()));
        }
    }
}
