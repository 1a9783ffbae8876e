//! [`Contents`]: the cached and the durable bytes of one file, and their damage in a power cut.

use chinwag::protocol::rng::Rng;

use super::image::Image;
use super::up_to;
use crate::base::choices::Odds;

/// The bytes in a sector, the unit in which a disk writes.
pub(super) const SECTOR_LEN: usize = 512;
/// The odds that a power cut damages a file with unsynced changes. The answer 1 loses all changes,
/// 2 loses the latest ones, and 3 loses random sectors.
const DAMAGE: Odds = Odds { per_million: 900_000, most: 3 };

/// The contents of one file, in the page cache and on the disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    cached: Image,
    durable: Image,
    /// The unsynced changes, which the next sync applies to `durable`, oldest first.
    changes: Vec<Change>,
    /// Whether a failed sync has dropped writes. If so, `durable` plus `changes` may differ from
    /// `cached`.
    has_dropped_writes: bool,
}

#[derive(Clone, Debug)]
enum Change {
    Write {
        at: usize,
        bytes: Vec<u8>,
    },
    SetLen(usize),
    /// A write that a failed sync has dropped. It only extends the file to this length.
    GrowTo(usize),
}

impl Contents {
    /// Returns the file as a process reads it.
    pub(super) fn image(&self) -> &Image {
        &self.cached
    }

    /// Writes `bytes` at the offset `at`. They must not be empty.
    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        self.change(Change::Write { at, bytes: bytes.to_vec() });
    }

    pub(super) fn set_len(&mut self, len: usize) {
        if len != self.cached.len() {
            self.change(Change::SetLen(len));
        }
    }

    pub(super) fn sync(&mut self) {
        for change in self.changes.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    /// Returns the shorter of the file's lengths on the disk and in the cache. The bytes below it
    /// may still differ.
    pub(super) fn common_len(&self) -> usize {
        self.durable.len().min(self.cached.len())
    }

    /// Flips the `bits` of the byte at offset `at`, on the disk and in the cache.
    pub(super) fn flip(&mut self, at: usize, bits: u8) {
        for image in [&mut self.durable, &mut self.cached] {
            let mut byte = [0];
            image.read(at, &mut byte);
            image.write(at, &[byte[0] ^ bits]);
        }
    }

    /// Replaces each unsynced write by its effect on the length, so that its data stays only in the
    /// cache. Linux does the same: it marks pages clean when it fails to write them, so the next
    /// sync skips them.
    pub(super) fn fail_sync(&mut self) {
        for change in &mut self.changes {
            if let Change::Write { at, bytes } = change {
                *change = Change::GrowTo(*at + bytes.len());
                self.has_dropped_writes = true;
            }
        }
    }

    /// Simulates a power cut: keeps a random part of the unsynced changes. Returns a description of
    /// the loss, or `None` if the contents are intact.
    pub(super) fn cut_power(
        &mut self,
        choose: &mut impl FnMut(Odds) -> u32,
    ) -> Option<&'static str> {
        let had_dropped_writes = std::mem::take(&mut self.has_dropped_writes);
        let loss = self.save_at_power_cut(choose);
        // If nothing is lost, the cache equals the disk, and `?` returns.
        let how = if had_dropped_writes { "what was written before a failed sync" } else { loss? };

        // A lost change does no damage if the disk holds the same bytes without it.
        let is_damaged = self.cached.to_vec() != self.durable.to_vec();
        self.cached = self.durable.clone();
        if is_damaged { Some(how) } else { None }
    }

    /// Makes a random part of the unsynced changes durable. Returns a description of the lost part,
    /// or `None` if all were saved.
    fn save_at_power_cut(&mut self, choose: &mut impl FnMut(Odds) -> u32) -> Option<&'static str> {
        if self.changes.is_empty() {
            return None;
        }

        let damage = choose(DAMAGE);
        if damage == 0 {
            self.sync();
            return None;
        }

        let changes = std::mem::take(&mut self.changes);
        match damage {
            1 => Some("all that was not synced"),
            2 => {
                self.save_torn_prefix(&changes, choose);
                Some("the end of what was not synced")
            }
            _ => {
                let seed = choose(Odds::up_to(u32::from(u16::MAX)));
                let mut rng = Rng::new(seed.into());
                for change in &changes {
                    change.apply_random_sectors(&mut self.durable, &mut rng);
                }
                Some("sectors of what was not synced")
            }
        }
    }

    /// Makes `changes` durable up to a random one, which is torn: if it is a write, only a part
    /// from its start is saved. `changes` must not be empty.
    fn save_torn_prefix(&mut self, changes: &[Change], choose: &mut impl FnMut(Odds) -> u32) {
        // Choice 0 tears the newest change.
        let newest = changes.len() - 1;
        let torn = newest - choose(up_to(newest)) as usize;
        for change in &changes[..torn] {
            change.apply(&mut self.durable);
        }

        if let Change::Write { at, bytes } = &changes[torn] {
            let kept = choose(up_to(bytes.len() - 1)) as usize;
            self.durable.write(*at, &bytes[..kept]);
        }
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.cached);
        self.changes.push(change);
    }
}

impl Change {
    fn apply(&self, file: &mut Image) {
        match self {
            Self::Write { at, bytes } => file.write(*at, bytes),
            Self::SetLen(len) => file.set_len(*len),
            Self::GrowTo(len) => file.grow_to(*len),
        }
    }

    /// Applies the change partly: the file gets its new length, but each written sector is saved
    /// with a chance of one half. Unsaved sectors past the old end read as zeros.
    fn apply_random_sectors(&self, file: &mut Image, rng: &mut Rng) {
        let Self::Write { at, bytes } = self else { return self.apply(file) };
        file.grow_to(at + bytes.len());

        let mut done = 0;
        while done < bytes.len() {
            let rest_of_sector = SECTOR_LEN - (at + done) % SECTOR_LEN;
            let len = rest_of_sector.min(bytes.len() - done);
            if rng.below(2) == 0 {
                file.write(at + done, &bytes[done..done + len]);
            }
            done += len;
        }
    }
}
