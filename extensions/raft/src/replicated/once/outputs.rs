//! [`Outputs`]: the saved output of each slot's last write, within a bound in bytes.
//!
//! Two versions of a program can encode one output with different sizes, and so drop different
//! outputs. Therefore nothing here decides whether a command is applied. Outputs stay encoded, so
//! that one which no longer decodes cannot spoil a snapshot.

use std::char::TryFromCharError;
use std::collections::BTreeMap;

use chinwag::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::table::Tick;
use crate::log::{decode, encode};

/// Encoded outputs, by the ticks of their writes.
pub(super) struct Outputs {
    encoded: BTreeMap<Tick, Bytes>,
    /// The bytes of all outputs together.
    len: usize,
    len_max: usize,
}

impl Outputs {
    pub(super) fn new(len_max: usize) -> Self {
        Self { encoded: BTreeMap::new(), len: 0, len_max }
    }

    /// Saves `output`, unless it does not encode or exceeds the bound by itself.
    pub(super) fn save<O: Serialize + DeserializeOwned>(&mut self, tick: Tick, output: &O) {
        if let Ok(bytes) = encode(output) {
            // The encoder's buffer has spare capacity, which the bound would not count.
            self.insert(tick, Bytes::copy_from_slice(&bytes));
        }
    }

    pub(super) fn get<O: Serialize + DeserializeOwned>(&self, tick: Tick) -> Option<O> {
        let bytes = self.encoded.get(&tick)?;
        decode(bytes.clone()).ok()
    }

    pub(super) fn remove(&mut self, tick: Tick) {
        if let Some(bytes) = self.encoded.remove(&tick) {
            self.len -= bytes.len();
        }
    }

    pub(super) fn snapshot(&self) -> Vec<SavedOutput> {
        self.encoded.iter().map(|(&tick, bytes)| SavedOutput(tick, bytes.clone())).collect()
    }

    pub(super) fn restore(&mut self, saved: Vec<SavedOutput>) {
        *self = Self::new(self.len_max);
        // The snapshot may come from a replica with a higher bound, so `insert` applies this one's.
        for SavedOutput(tick, bytes) in saved {
            self.insert(tick, bytes);
        }
    }

    fn insert(&mut self, tick: Tick, bytes: Bytes) {
        if bytes.len() > self.len_max {
            return;
        }

        self.len += bytes.len();
        self.encoded.insert(tick, bytes);

        while self.len > self.len_max {
            let (_, oldest) = self.encoded.pop_first().expect("`len` counts only saved outputs");
            self.len -= oldest.len();
        }
    }
}

/// An output in a [`SessionSnapshot`](super::SessionSnapshot), which avoids byte strings. So each
/// byte is written as the character with its number.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "(Tick, String)", try_from = "(Tick, String)")]
pub(super) struct SavedOutput(Tick, Bytes);

impl From<SavedOutput> for (Tick, String) {
    fn from(SavedOutput(tick, bytes): SavedOutput) -> Self {
        (tick, bytes.iter().copied().map(char::from).collect())
    }
}

impl TryFrom<(Tick, String)> for SavedOutput {
    type Error = TryFromCharError;

    fn try_from((tick, text): (Tick, String)) -> Result<Self, Self::Error> {
        let bytes: Box<[u8]> = text.chars().map(u8::try_from).collect::<Result<_, _>>()?;
        Ok(Self(tick, bytes.into()))
    }
}
