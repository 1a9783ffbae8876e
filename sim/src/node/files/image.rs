//! [`Image`]: the bytes of a file, and its holes.

use std::ops::Range;
use std::sync::Arc;

/// The bytes in a page.
const PAGE_LEN: usize = 16 << 10;

/// The bytes of a file. Bytes that were never written (holes) read as zeros, and use no disk space.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    len: usize,
    /// The bytes, with zeros past `len`. Clones share a page until they write to it, because each
    /// slow sync keeps a copy of its disk.
    pages: Vec<Arc<[u8; PAGE_LEN]>>,
    /// The byte ranges that were never written: ascending, disjoint and not empty.
    holes: Vec<Range<usize>>,
}

impl Image {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len];
        self.read(0, &mut bytes);
        bytes
    }

    /// Reads from offset `at` into `buf`, up to the end. Returns the number of bytes read.
    pub(super) fn read(&self, at: usize, buf: &mut [u8]) -> usize {
        let len = self.len.saturating_sub(at).min(buf.len());
        let mut done = 0;
        while done < len {
            let page = &self.pages[(at + done) / PAGE_LEN][(at + done) % PAGE_LEN..];
            let part_len = page.len().min(len - done);
            buf[done..][..part_len].copy_from_slice(&page[..part_len]);
            done += part_len;
        }
        len
    }

    /// Returns the disk space that the file uses, in bytes: its length without the holes.
    pub(super) fn written_len(&self) -> usize {
        self.len - self.holes.iter().map(Range::len).sum::<usize>()
    }

    /// Returns how many bytes from the start of `wanted` can be written with `room` free bytes.
    pub(super) fn fitting_len(&self, wanted: Range<usize>, mut room: usize) -> usize {
        // Only bytes in a hole or past the end need new space.
        let past_end = self.len..usize::MAX;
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
        self.close_holes(written);

        let mut done = 0;
        while done < bytes.len() {
            let page = self.rest_of_page(at + done);
            let part_len = page.len().min(bytes.len() - done);
            page[..part_len].copy_from_slice(&bytes[done..][..part_len]);
            done += part_len;
        }
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.grow_to(len);
        self.len = len;
        self.pages.truncate(len.div_ceil(PAGE_LEN));

        // The bytes past the new end must read as zeros if the file grows again.
        if !len.is_multiple_of(PAGE_LEN) {
            self.rest_of_page(len).fill(0);
        }
        self.close_holes(len..usize::MAX);
    }

    /// Extends the file with a hole, if it is shorter than `len`.
    pub(super) fn grow_to(&mut self, len: usize) {
        if len > self.len {
            self.holes.push(self.len..len);
            self.len = len;
        }
        if len > self.pages.len() * PAGE_LEN {
            self.pages.resize(len.div_ceil(PAGE_LEN), Arc::new([0; PAGE_LEN]));
        }
    }

    /// Returns the bytes from offset `at` to the end of their page, for writing.
    fn rest_of_page(&mut self, at: usize) -> &mut [u8] {
        &mut Arc::make_mut(&mut self.pages[at / PAGE_LEN])[at % PAGE_LEN..]
    }

    fn close_holes(&mut self, closed: Range<usize>) {
        let first = self.holes.partition_point(|hole| hole.end <= closed.start);
        let end = self.holes.partition_point(|hole| hole.start < closed.end);
        if first < end {
            // The first and the last of the overlapping holes may reach beyond `closed`.
            let before = self.holes[first].start..closed.start;
            let after = closed.end..self.holes[end - 1].end;
            let rest = [before, after].into_iter().filter(|hole| !hole.is_empty());
            self.holes.splice(first..end, rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use chinwag::protocol::rng::Rng;

    use super::*;

    #[test]
    fn an_image_holds_what_a_vector_would_and_leaves_its_clones_alone() {
        let mut rng = Rng::new(1);
        let mut below = |bound: usize| rng.below(bound.try_into().expect("small")) as usize;
        let mut image = Image::default();
        let mut expected = Vec::new();
        for step in 1..=u8::MAX {
            let clone = image.clone();
            let before = expected.clone();

            let at = below(3) * PAGE_LEN + below(3) * below(PAGE_LEN / 2);
            if below(3) == 0 {
                image.set_len(at);
                expected.resize(at, 0);
            } else {
                let bytes = vec![step; 1 + below(2 * PAGE_LEN)];
                image.write(at, &bytes);
                expected.resize(expected.len().max(at + bytes.len()), 0);
                expected[at..][..bytes.len()].copy_from_slice(&bytes);
            }

            assert!(image.to_vec() == expected, "step {step}");
            assert!(clone.to_vec() == before, "step {step}");
        }
    }
}
