//! Lists the fields of a received value that its type may have ignored, in groups to check.
//!
//! A name is *suspect* if the copy lacks it somewhere. Each check decodes the whole value, and a
//! batch can have one name thousands of times, known in some places and unknown in others. So the
//! fields of a name are grouped by each *clue* to the type that reads them, such as an enum's tag.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::item::{Item, Kind};

/// The most values of a clue. One with more is data, such as the position in a long list.
const CLUE_VALUES_MAX: usize = 32;
/// The most entries of a struct. The keys of a larger map are data, and count as one name.
const FIELDS_MAX: usize = 256;

/// An entry of a map whose key is text, and whose value is not null.
#[derive(Clone)]
pub(super) struct Field<'a> {
    pub(super) name: &'a [u8],
    /// The offset of the key.
    pub(super) start: usize,
    /// The offsets of the value.
    pub(super) value: Range<usize>,
}

/// Returns the groups of the suspect fields of `received`. Each has its fields in their order.
pub(super) fn groups<'a>(received: Item<'a>, copy: Item<'a>) -> Vec<Vec<Field<'a>>> {
    let mut search = Search::new(received);
    search.compare(received, copy);

    // The comparison sees nothing below an alias, and pairs the wrong elements of a `HashSet`.
    let mut surplus = BTreeMap::new();
    count_names(received, 0, 1, &mut surplus);
    count_names(copy, 0, -1, &mut surplus);
    surplus.retain(|_, count| *count > 0);
    search.names.extend(surplus.into_keys().map(|(_, name)| name));

    if search.names.is_empty() {
        return Vec::new();
    }
    search.collect(received, 0);

    // Outer fields come first, because the fields inside an ignored one need no check.
    let mut namesakes = Vec::from_iter(search.found.into_values());
    namesakes.sort_by_key(|namesakes| namesakes.fields[0].start);
    namesakes.into_iter().flat_map(Namesakes::into_groups).collect()
}

/// Adds `step` to the count of each name in `item`, by its depth.
fn count_names<'a>(
    item: Item<'a>,
    depth: usize,
    step: isize,
    counts: &mut BTreeMap<(usize, Item<'a>), isize>,
) {
    for (position, inner) in item.items().enumerate() {
        let is_key = item.kind() == Kind::Map && position % 2 == 0;
        if is_key && inner.kind() == Kind::Text {
            *counts.entry((depth, inner)).or_default() += step;
        }
        count_names(inner, depth + 1, step, counts);
    }
}

/// A property of a field's place. The numbers are the depths of enclosing items.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Clue<'a> {
    /// Whether the copy lacks the field at the same place.
    IsMissing,
    /// The key or the position that leads to the field.
    Step(usize),
    /// The keys of a map, by which serde tells untagged variants apart.
    Keys(usize),
    /// The text under this key of a map, which may be a tag.
    Text(usize, Item<'a>),
    /// The field's offset. It gives each field of a rare name a group of its own.
    Offset,
}

/// The walk through one received value.
struct Search<'a> {
    whole: Item<'a>,
    /// The suspect names.
    names: BTreeSet<Item<'a>>,
    /// The offsets of the fields that the copy lacks at the same place.
    missing: BTreeSet<usize>,
    /// The clues from the items around the present one, with their values.
    clues: Vec<(Clue<'a>, u64)>,
    /// The suspect fields by name. Those of maps that are no structs are under `None`.
    found: BTreeMap<Option<Item<'a>>, Namesakes<'a>>,
}

impl<'a> Search<'a> {
    fn new(whole: Item<'a>) -> Self {
        Self {
            whole,
            names: BTreeSet::new(),
            missing: BTreeSet::new(),
            clues: Vec::new(),
            found: BTreeMap::new(),
        }
    }

    /// Records the fields of `received` that `copy` lacks at the same place.
    fn compare(&mut self, received: Item<'a>, copy: Item<'a>) {
        if received == copy {
            return;
        }

        let received = received.untagged();
        let copy = copy.untagged();
        match (received.kind(), copy.kind()) {
            (Kind::List, Kind::List) => {
                for (received, copy) in received.items().zip(copy.items()) {
                    self.compare(received, copy);
                }
            }
            (Kind::Map, Kind::Map) => {
                let copied = BTreeMap::from_iter(copy.entries());
                for (key, value) in received.entries() {
                    if let Some(copy) = copied.get(&key) {
                        self.compare(value, *copy);
                    } else if key.kind() == Kind::Text && !value.is_null() {
                        self.names.insert(key);
                        self.missing.insert(key.range_in(self.whole).start);
                    }
                }
            }
            _ => {}
        }
    }

    /// Adds the fields in `item` that have a suspect name to `found`.
    fn collect(&mut self, item: Item<'a>, depth: usize) {
        if item.kind() == Kind::Map {
            return self.collect_entries(item, depth);
        }

        for (position, inner) in (0..).zip(item.items()) {
            self.clues.push((Clue::Step(depth), position));
            self.collect(inner, depth + 1);
            self.clues.pop();
        }
    }

    fn collect_entries(&mut self, map: Item<'a>, depth: usize) {
        let entries = Vec::from_iter(map.entries());
        let may_be_struct = entries.len() <= FIELDS_MAX;

        let outer_len = self.clues.len();
        if may_be_struct {
            let keys = entries.iter().map(|(key, _)| key.digest()).fold(0, u64::wrapping_add);
            self.clues.push((Clue::Keys(depth), keys));

            let texts = entries.iter().filter(|(_, value)| value.kind() == Kind::Text);
            self.clues.extend(texts.map(|(key, text)| (Clue::Text(depth, *key), text.digest())));
        }

        for (key, value) in entries {
            if self.names.contains(&key) && !value.is_null() {
                self.add(may_be_struct.then_some(key), key, value);
            }

            self.clues.push((Clue::Step(depth), key.digest()));
            self.collect(key, depth + 1);
            self.collect(value, depth + 1);
            self.clues.pop();
        }
        self.clues.truncate(outer_len);
    }

    fn add(&mut self, name: Option<Item<'a>>, key: Item<'a>, value: Item<'a>) {
        let start = key.range_in(self.whole).start;
        let field = Field { name: key.content(), start, value: value.range_in(self.whole) };

        let is_missing = self.missing.contains(&start);
        let own = [(Clue::IsMissing, is_missing.into()), (Clue::Offset, start as u64)];
        let clues = self.clues.iter().copied().chain(own);
        self.found.entry(name).or_default().add(field, clues);
    }
}

/// The fields that have one name.
#[derive(Default)]
struct Namesakes<'a> {
    fields: Vec<Field<'a>>,
    /// For each value of each clue, the positions in `fields`.
    by_clue: BTreeMap<Clue<'a>, BTreeMap<u64, Vec<usize>>>,
}

impl<'a> Namesakes<'a> {
    fn add(&mut self, field: Field<'a>, clues: impl Iterator<Item = (Clue<'a>, u64)>) {
        for (clue, value) in clues {
            let by_value = self.by_clue.entry(clue).or_default();
            if by_value.len() <= CLUE_VALUES_MAX {
                by_value.entry(value).or_default().push(self.fields.len());
            }
        }
        self.fields.push(field);
    }

    /// Returns each distinct group once, the largest first.
    fn into_groups(self) -> impl Iterator<Item = Vec<Field<'a>>> {
        let useful = self.by_clue.into_values().filter(|values| values.len() <= CLUE_VALUES_MAX);
        let distinct = BTreeSet::from_iter(useful.flat_map(BTreeMap::into_values));

        let mut groups = Vec::from_iter(distinct);
        groups.sort_by_key(|group| std::cmp::Reverse(group.len()));

        let fields = self.fields;
        groups.into_iter().map(move |group| group.iter().map(|at| fields[*at].clone()).collect())
    }
}
