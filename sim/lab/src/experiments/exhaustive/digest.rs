//! [`Digest`]: the hash by which a search recognises a state.

use std::fmt::Write as _;

/// A 128-bit hash of formatted text, computed without building the string.
#[derive(Default)]
pub(super) struct Digest(pub(super) [u64; 2]);

impl Digest {
    pub(super) fn add(&mut self, text: &std::fmt::Arguments<'_>) {
        self.write_fmt(*text).expect("digests take all");
    }

    fn add_word(&mut self, word: u64) {
        self.0[0] = (self.0[0] ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        self.0[1] = (self.0[1].rotate_left(23) ^ word).wrapping_mul(0xd6e8_feb8_6659_fd93);
    }

    pub(super) fn value(&self) -> u128 {
        u128::from(self.0[0]) << 64 | u128::from(self.0[1])
    }
}

impl std::fmt::Write for Digest {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        let (words, rest) = text.as_bytes().as_chunks::<8>();
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);

        for word in words {
            self.add_word(u64::from_le_bytes(*word));
        }
        self.add_word(u64::from_le_bytes(last));
        Ok(())
    }

    /// Hashes one character. This is a fast path: `Debug` prints bodies one character at a time.
    fn write_char(&mut self, character: char) -> std::fmt::Result {
        self.add_word(character.into());
        Ok(())
    }
}
