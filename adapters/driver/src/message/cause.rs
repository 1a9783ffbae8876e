//! Why rkyv failed. Without debug assertions its error is empty, and programs name that error type
//! in their bounds. So a failed operation runs once more, and the code that fails leaves a note.

use std::cell::RefCell;
use std::fmt::Display;

use rkyv::rancor::{self, Source};

#[derive(Default)]
struct Note {
    field: Option<&'static str>,
    why: Option<String>,
}

thread_local! {
    /// Present only while [`explain`] runs.
    static NOTE: RefCell<Option<Note>> = const { RefCell::new(None) };
}

/// Returns the cause of `error`. `again` repeats the operation that returned it.
#[cold]
pub(super) fn explain(error: &rancor::Error, again: &dyn Fn()) -> String {
    let outer = NOTE.replace(Some(Note::default()));
    again();
    let Note { field, why } = NOTE.replace(outer).unwrap_or_default();
    let why = why.unwrap_or_else(|| error.to_string());
    match field {
        Some(field) => format!("in `{field}`, {why}"),
        None => why,
    }
}

/// Notes that the operation failed in `field`, unless it failed in a field inside that one.
#[cold]
pub(super) fn in_field(field: &'static str) {
    with_note(|note| _ = note.field.get_or_insert(field));
}

/// The same for a field with the wrapper `W`. rkyv's own wrappers leave no note, but these two fail
/// for one reason each.
#[cold]
pub fn in_wrapped_field<W: ?Sized>(field: &'static str) {
    let reasons = [
        ("rkyv::with::AsString", "a path or a name is not UTF-8"),
        ("rkyv::with::AsUnixTime", "a time lies before 1970"),
    ];
    let known = reasons.iter().filter(|(wrapper, _)| std::any::type_name::<W>().contains(wrapper));
    let known: Vec<_> = known.map(|&(_, why)| why).collect();
    with_note(|note| {
        if note.field.is_none() && note.why.is_none() && !known.is_empty() {
            note.why = Some(known.join(", or "));
        }
    });
    in_field(field);
}

/// Notes `why`, and returns it as rkyv's error.
#[cold]
pub(super) fn fail<E: Source>(why: impl Display) -> E {
    let why = why.to_string();
    with_note(|note| note.why = Some(why.clone()));
    E::new(Cause(why))
}

fn with_note(change: impl FnOnce(&mut Note)) {
    // The note is gone if the thread is ending.
    _ = NOTE.try_with(|note| note.borrow_mut().as_mut().map(change));
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Cause(String);
