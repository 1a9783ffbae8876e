//! [`Names`]: the members' names, for the output and the command line.

use std::collections::BTreeMap;

use chinwag_admin::GoneMember;
use chinwag_tokio::cluster::Snapshot;
use chinwag_tokio::{Member, NodeId};
use serde_json::Value;

/// The number of members that a list names before it only counts the rest.
pub(crate) const LISTED_MAX: usize = 10;

/// The words between the cause of a death and its observers.
const SEEN_BY: &str = ", seen by ";

/// The names of the members that the tool has heard of, live or gone.
#[derive(Debug, Default)]
pub(crate) struct Names {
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

    /// Adds a member, unless its name is empty or it has one already.
    pub(crate) fn add(&mut self, id: NodeId, name: &str) {
        if !name.is_empty() && !self.by_id.contains_key(&id) {
            self.by_id.insert(id, name.to_owned());
            *self.counts.entry(name.to_owned()).or_default() += 1;
        }
    }

    pub(crate) fn get(&self, id: impl Into<NodeId>) -> Option<&str> {
        self.by_id.get(&id.into()).map(String::as_str)
    }

    /// Returns the member's name. The id is added if the name is not unique, and stands alone if
    /// there is no name.
    pub(crate) fn label(&self, id: impl Into<NodeId>) -> String {
        let id = id.into();
        match self.get(id) {
            None => id.to_string(),
            Some(name) if self.counts[name] > 1 => format!("{name} ({id})"),
            Some(name) => name.to_owned(),
        }
    }

    /// Returns the labels of the first few `ids`, and the number of the others.
    pub(crate) fn list<I: Copy + Into<NodeId>>(&self, ids: &[I]) -> String {
        let labels: Vec<_> = ids.iter().take(LISTED_MAX).map(|id| self.label(*id)).collect();
        match ids.len() - labels.len() {
            0 => labels.join(", "),
            more => format!("{} and {more} more", labels.join(", ")),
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
                line[name_key] = map_ids(&ids, &|id| self.get(id).unwrap_or_default().into());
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

/// Returns the words for one member in a sentence: its name, with its id if that is short.
pub(crate) fn title(id: NodeId, name: &str) -> String {
    match name {
        "" => id.to_string(),
        _ if is_short(id) => format!("{name} ({id})"),
        _ => name.to_owned(),
    }
}

pub(crate) fn title_of(member: &Member) -> String {
    title(member.id, member.name())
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
        assert_eq!(names().list(&[1, 2, 3, 4]), "a, twin (2), twin (3), 4");
        assert!(names().list(&Vec::from_iter(10..110)).ends_with("18, 19 and 90 more"));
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
