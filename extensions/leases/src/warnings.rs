//! Warnings about single slots, at a limited rate.

use std::fmt;
use std::mem::Discriminant;

use tracing::{debug, warn};

use crate::error::HandOverError;
use crate::set::{Set, State};
use crate::shared::LOG;

/// A kind of warning. Each kind has its own limit, so that one does not hide another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Warning {
    HandOver(Discriminant<HandOverError>),
    NeverTaken,
    NotEncoded,
    FieldDropped,
    SavedLocally,
    Unsaved,
    Spoiled,
    Failed(Step),
    Slow(Step),
}

/// A piece of work for a kept slot, which runs the program's code.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Load,
    ReadState,
    LoadCheckpoint,
    SaveCheckpoint,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Load => "a slot is not served, because `load`",
            Self::ReadState => "a slot is not served, because reading what was handed over",
            Self::LoadCheckpoint => "a slot is not served, because loading its checkpoint",
            Self::SaveCheckpoint => "a slot has unsaved changes, because saving its checkpoint",
        })
    }
}

/// Logs `message` about `slot`. A problem often hits all slots of a node at once, so only the first
/// of each kind in a term is a warning.
pub(crate) fn warn(set: &Set, slot: u32, kind: Warning, message: impl fmt::Display) {
    let local = set.shared.runtime.id();
    let name = &set.name;

    let is_first = set.read(|State { warnings, .. }, now| {
        warnings.retain(|(_, at)| now.mono.since(*at) < set.shared.term.0);
        let is_first = warnings.iter().all(|(other, _)| *other != kind);
        if is_first {
            warnings.push((kind, now.mono));
        }
        is_first
    });

    let message = chinwag::extension::printable(&message.to_string());
    if is_first {
        warn!(target: LOG, %local, name, slot, "{message} (further slots are logged at DEBUG)");
    } else {
        debug!(target: LOG, %local, name, slot, "{message}");
    }
}
