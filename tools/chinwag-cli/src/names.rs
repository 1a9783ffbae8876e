//! [`Names`]: the members' names, for the output and the command line.

use std::collections::BTreeMap;

use chinwag_admin::wire::GoneMember;
use chinwag_tokio::cluster::Snapshot;
use chinwag_tokio::{Member, NodeId};
use serde_json::Value;

use crate::output::{printable, quoted};
use crate::who::{ID_PREFIX, NAME_PREFIX};

/// The number of members that a list names before it only counts the rest.
pub(crate) const LISTED_MAX: usize = 10;

/// The words between the cause of a death and its observers.
const SEEN_BY: &str = ", seen by ";

/// The members that the tool has heard of, live or gone. Each word that it returns for a member
/// can be typed back, and then means no other member.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The name of each member, which is empty if it has none.
    by_id: BTreeMap<NodeId, String>,
    /// The number of members with each name.
    counts: BTreeMap<String, usize>,
}

impl Names {
    pub(crate) fn of(view: &Snapshot) -> Self {
        let mut names = Self::default();
        for member in view.members().iter().chain(view.gone().iter().map(|gone| &gone.member)) {
            names.add(member.id, member.name());
        }
        names
    }

    pub(crate) fn with_gone(mut self, gone: &[GoneMember]) -> Self {
        gone.iter().for_each(|gone| self.add(gone.id.into(), &gone.name));
        self
    }

    /// Adds a member, unless it has a name already.
    pub(crate) fn add(&mut self, id: NodeId, name: &str) {
        let known = self.by_id.entry(id).or_default();
        if known.is_empty() && !name.is_empty() {
            name.clone_into(known);
            *self.counts.entry(name.to_owned()).or_default() += 1;
        }
    }

    /// Returns the member's name as it is, or an empty text.
    pub(crate) fn get(&self, id: impl Into<NodeId>) -> &str {
        self.by_id.get(&id.into()).map_or("", String::as_str)
    }

    /// Returns `2`, or `id:2` if another member has the name `2`.
    pub(crate) fn id_word(&self, id: impl Into<NodeId>) -> String {
        let id = id.into();
        let digits = id.to_string();
        if self.is_name_of_other(id, &digits) { format!("{ID_PREFIX}{digits}") } else { digits }
    }

    /// Returns the member's `name`, after `name:` if it would be taken for an id or an option.
    pub(crate) fn name_word(&self, id: impl Into<NodeId>, name: &str) -> String {
        let id = id.into();
        let is_other_id = |other: NodeId| other != id && self.by_id.contains_key(&other);
        let is_mistakable = name.parse().map(NodeId::new).is_ok_and(is_other_id)
            || [ID_PREFIX, NAME_PREFIX, "-"].iter().any(|prefix| name.starts_with(prefix));

        let prefix = if is_mistakable { NAME_PREFIX } else { "" };
        format!("{prefix}{}", quoted(name, &[',']))
    }

    /// Returns the cells of a table's columns for the id and for the name.
    pub(crate) fn cells(&self, id: impl Into<NodeId>) -> [String; 2] {
        let id = id.into();
        [self.id_word(id), self.name_word(id, self.get(id))]
    }

    /// Returns the member's name, or its id if the name does not identify it.
    pub(crate) fn label(&self, id: impl Into<NodeId>) -> String {
        let id = id.into();
        self.label_as(id, self.get(id))
    }

    /// Returns the words for one member in a sentence: its label, with its id if that is short.
    pub(crate) fn title(&self, id: NodeId, name: &str) -> String {
        let label = self.label_as(id, name);
        if self.identifies(id, name) && is_short(id) {
            format!("{label} ({})", self.id_word(id))
        } else {
            label
        }
    }

    pub(crate) fn title_of(&self, member: &Member) -> String {
        self.title(member.id, member.name())
    }

    fn label_as(&self, id: NodeId, name: &str) -> String {
        if name.is_empty() {
            self.id_word(id)
        } else if self.identifies(id, name) {
            self.name_word(id, name)
        } else {
            format!("{ID_PREFIX}{id} ({})", quoted(name, &[',']))
        }
    }

    /// Returns whether only this member has `name`, and whether that can be typed, also in a list.
    fn identifies(&self, id: NodeId, name: &str) -> bool {
        let can_be_typed = !name.is_empty() && !name.contains(',') && printable(name) == name;
        can_be_typed && !self.is_name_of_other(id, name)
    }

    fn is_name_of_other(&self, id: NodeId, name: &str) -> bool {
        let own = usize::from(self.get(id) == name);
        self.counts.get(name).is_some_and(|count| *count > own)
    }

    /// Returns the labels of the first few `ids`, and the number of the others.
    pub(crate) fn list<I: Copy + Into<NodeId>>(&self, ids: &[I]) -> String {
        self.join(ids, ", ")
    }

    /// Returns a [list](Self::list) with another `separator`.
    pub(crate) fn join<I: Copy + Into<NodeId>>(&self, ids: &[I], separator: &str) -> String {
        let labels: Vec<_> = ids.iter().take(LISTED_MAX).map(|id| self.label(*id)).collect();
        match ids.len() - labels.len() {
            0 => labels.join(separator),
            more => format!("{} and {more} more", labels.join(separator)),
        }
    }

    /// Replaces the ids in a text such as `refused, seen by 3 and 7`, as nodes write it.
    pub(crate) fn name_observers(&self, death: &str) -> String {
        let Some((cause, observers)) = death.split_once(SEEN_BY) else { return death.to_owned() };
        let words = observers.split_inclusive([' ', ',']).map(|word| {
            let digits = word.trim_end_matches([' ', ',']);
            let label = digits.parse::<u64>().map(|id| self.label(id) + &word[digits.len()..]);
            label.unwrap_or_else(|_| word.to_owned())
        });
        format!("{cause}{SEEN_BY}{}", words.collect::<String>())
    }

    /// Adds two fields beside each of the `keys` of `line`, whose values hold ids. `KEY_str` has
    /// the ids as strings, because many programs round large numbers. `KEY_name` has their names;
    /// for `id` it is called `name`.
    pub(crate) fn annotate(&self, mut line: Value, keys: &[&str]) -> Value {
        for key in keys {
            let Some(ids) = line.get(key).cloned() else { continue };
            line[format!("{key}_str")] = map_ids(&ids, &|id| id.to_string().into());
            let name_key = if *key == "id" { "name".into() } else { format!("{key}_name") };
            if line.get(&name_key).is_none() {
                line[name_key] = map_ids(&ids, &|id| self.get(id).into());
            }
        }
        line
    }
}

/// Replaces every number in `ids`, at any depth.
fn map_ids(ids: &Value, replace: &dyn Fn(u64) -> Value) -> Value {
    match ids {
        Value::Array(all) => all.iter().map(|ids| map_ids(ids, replace)).collect(),
        Value::Object(all) => Value::Object(
            all.iter().map(|(key, ids)| (key.clone(), map_ids(ids, replace))).collect(),
        ),
        id => id.as_u64().map_or(Value::Null, replace),
    }
}

/// Returns whether people can read and type `id`. An id that is made from a name has about 20
/// digits.
pub(crate) fn is_short(id: NodeId) -> bool {
    id.get() < 100_000_000
}

/// Returns a key that sorts members by their short ids, and else by their names.
pub(crate) fn order(id: NodeId, name: &str) -> (u64, String, NodeId) {
    (if is_short(id) { id.get() } else { u64::MAX }, name.to_owned(), id)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names() -> Names {
        let mut names = Names::default();
        for (id, name) in [(1, "a"), (2, "twin"), (3, "twin"), (4, ""), (u64::MAX, "z")] {
            names.add(id.into(), name);
        }
        names
    }

    #[test]
    fn a_label_tells_members_apart() {
        assert_eq!(names().list(&[1, 2, 3, 4]), "a, id:2 (twin), id:3 (twin), 4");
        assert!(names().list(&Vec::from_iter(10..110)).ends_with("18, 19 and 90 more"));
    }

    #[test]
    fn a_word_that_would_mean_something_else_gets_a_prefix() {
        let members = [
            (1, "0", "0 (id:1)"),
            (2, "1", "name:1 (id:2)"),
            (3, "2", "name:2 (3)"),
            (4, "4", "4 (4)"),
            (5, "", "id:5"),
            (6, "5", "name:5 (6)"),
            (7, "03", "name:03 (7)"),
            (8, "id:1", "name:id:1 (8)"),
            (9, "-v", "name:-v (9)"),
            (10, "my db", "\"my db\" (10)"),
            (11, "a,b", "id:11 (\"a,b\")"),
        ];
        let mut names = Names::default();
        members.iter().for_each(|(id, name, _)| names.add(NodeId::new(*id), name));
        for (id, name, title) in members {
            assert_eq!(names.title(NodeId::new(id), name), title);
        }
    }

    #[test]
    fn observers_are_named_and_other_numbers_are_not() {
        let death = format!("silence, seen by 1, 14 and {}", u64::MAX);
        assert_eq!(names().name_observers(&death), "silence, seen by a, 14 and z");
        assert_eq!(names().name_observers("1 events"), "1 events");
    }

    #[test]
    fn ids_keep_their_numbers_and_gain_strings_and_names() {
        let line = json!({ "id": u64::MAX, "by": { "ready": [1, 4] }, "nobody": null });
        let expected = json!({
            "id": u64::MAX, "id_str": "18446744073709551615", "name": "z",
            "by": { "ready": [1, 4] },
            "by_str": { "ready": ["1", "4"] }, "by_name": { "ready": ["a", ""] },
            "nobody": null, "nobody_str": null, "nobody_name": null,
        });
        assert_eq!(names().annotate(line, &["id", "by", "nobody", "absent"]), expected);
    }
}
