//! [`LastValues`]: the values of members that have left, which one watch has not reported yet.

use std::collections::BTreeMap;

use super::entry::{Entry, Place};
use crate::limits::LAST_VALUES_LEN_MAX;

#[derive(Default)]
pub(super) struct LastValues {
    entries: BTreeMap<Place, Entry>,
    /// The size of all keys and values, in bytes.
    len: usize,
}

impl LastValues {
    /// Keeps `entry` if there is room for it.
    pub(super) fn insert(&mut self, place: &Place, entry: &Entry) {
        self.remove(place);
        if self.len + len_of(entry) <= LAST_VALUES_LEN_MAX {
            self.len += len_of(entry);
            self.entries.insert(place.clone(), entry.clone());
        }
    }

    pub(super) fn remove(&mut self, place: &Place) {
        if let Some(entry) = self.entries.remove(place) {
            self.len -= len_of(&entry);
        }
    }

    pub(super) fn pop(&mut self) -> Option<(Place, Entry)> {
        let (place, entry) = self.entries.pop_first()?;
        self.len -= len_of(&entry);
        Some((place, entry))
    }
}

fn len_of(entry: &Entry) -> usize {
    entry.key.len() + entry.value.len()
}
