//! Finds out why an rkyv operation failed. Without debug assertions rkyv's error is empty, and its
//! type cannot change, because programs name it in their bounds. So a failed operation runs again,
//! and the failing code writes the cause into a thread-local note.

use std::cell::RefCell;
use std::fmt::Display;

use rkyv::rancor::{self, Source};

#[derive(Default)]
struct Note {
    field: Option<&'static str>,
    why: Option<String>,
}

thread_local! {
    /// The failed field and the cause, as recorded so far. It is `Some` only while [`explain`]
    /// runs.
    static NOTE: RefCell<Option<Note>> = const { RefCell::new(None) };
}

/// Returns a description of the cause of `error`. `again` must repeat the failed operation.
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

/// Records that the operation failed in `field`, unless a field nested in it is already recorded.
#[cold]
pub(super) fn in_field(field: &'static str) {
    with_note(|note| _ = note.field.get_or_insert(field));
}

/// Records that the operation failed in `field`, which has the rkyv wrapper `W`. rkyv's wrappers
/// record no cause, so this supplies it for `AsString` and `AsUnixTime`, which have only one each.
#[cold]
pub fn in_wrapped_field<W: ?Sized>(field: &'static str) {
    in_field_with(std::any::type_name::<W>(), field);
}

fn in_field_with(wrappers: &str, field: &'static str) {
    let reasons = [
        ("rkyv::with::AsString", "a path or a name is not UTF-8"),
        ("rkyv::with::AsUnixTime", "a time lies before 1970"),
    ];
    let known = reasons.iter().filter(|(wrapper, _)| wrappers.contains(wrapper));
    let known: Vec<_> = known.map(|&(_, why)| why).collect();
    with_note(|note| {
        if note.field.is_none() && note.why.is_none() && !known.is_empty() {
            note.why = Some(known.join(", or "));
        }
    });
    in_field(field);
}

/// Records `why` as the cause of the failure, and returns it as an rkyv error.
#[cold]
pub(super) fn fail<E: Source>(why: impl Display) -> E {
    let why = why.to_string();
    with_note(|note| note.why = Some(why.clone()));
    E::new(Cause(why))
}

fn with_note(change: impl FnOnce(&mut Note)) {
    // The thread-local is gone if the thread is exiting.
    _ = NOTE.try_with(|note| note.borrow_mut().as_mut().map(change));
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Cause(String);
