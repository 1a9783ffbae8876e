//! [`ReplayWindow`]: a sliding window of the datagram counters seen in a session
//! (`docs/protocol.md` §2.9). It also detects duplicates among one node's broadcasts (§4.10).

/// The size of the replay window: the number of most recent counters that may arrive out of order,
/// once each. A datagram with an older counter is dropped.
pub(crate) const WINDOW: u64 = 1_024;

/// The length of the bitmap in 64-bit words. It has one more word than the window needs, so that a
/// whole word can be cleared when the newest counter enters it (RFC 6479).
const WORDS: u64 = WINDOW / 64 + 1;
const WORDS_LEN: usize = 17;
const _: () = assert!(WORDS_LEN as u64 == WORDS);

/// A replay window: the highest counter seen, and one bit per recent counter that is set once that
/// counter has been seen.
#[derive(Clone, Debug)]
pub(crate) struct ReplayWindow {
    newest: u64,
    seen: [u64; WORDS_LEN],
}

impl ReplayWindow {
    pub(crate) const fn new() -> Self {
        Self { newest: 0, seen: [0; WORDS_LEN] }
    }

    /// Returns whether `counter` is unseen and not too old for the window. Counters start at 1.
    pub(crate) fn is_new(&self, counter: u64) -> bool {
        if counter > self.newest {
            return true;
        }
        self.covers(counter) && self.seen[word(counter)] & bit(counter) == 0
    }

    /// Returns whether the window still covers `counter`, which must not exceed the highest one
    /// seen.
    pub(crate) fn covers(&self, counter: u64) -> bool {
        counter > 0 && self.newest - counter < WINDOW
    }

    pub(crate) fn take(&mut self, counter: u64) {
        if counter > self.newest {
            // The bitmap is a ring, so the words that the window enters still hold old counters.
            let entered = (counter / 64 - self.newest / 64).min(WORDS);
            for at in 1..=entered {
                self.seen[word((self.newest / 64 + at) * 64)] = 0;
            }
            self.newest = counter;
        }
        self.seen[word(counter)] |= bit(counter);
    }
}

fn word(counter: u64) -> usize {
    usize::try_from(counter / 64 % WORDS).unwrap_or(0)
}

const fn bit(counter: u64) -> u64 {
    1 << (counter % 64)
}
