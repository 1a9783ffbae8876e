//! [`Calls`]: the facts about this node's calls that outlast a connection.
//!
//! A call that was never sent moves to the next connection, and gets a new id there
//! (`docs/protocol.md` §5.9.8). Its handle stays. A unary call that has not moved has no entry.

use alloc::collections::{BTreeMap, BTreeSet};

use super::ids::{Call, Place};
use crate::rpc::Shape;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Calls {
    /// The present place of each call that has moved.
    places: BTreeMap<Call, Place>,
    /// The inverse of `places`.
    handles: BTreeMap<Place, Call>,
    /// The calls that send chunks.
    uploads: BTreeSet<Call>,
    /// The calls that have no deadline and only read chunks, with the time of their last read.
    subscriptions: BTreeMap<Call, Instant>,
}

impl Calls {
    /// Records a new call, and returns its handle.
    #[inline]
    pub(super) fn begin(
        &mut self,
        now: Instant,
        at: Place,
        shape: Shape,
        has_deadline: bool,
    ) -> Call {
        let call = Call(at);
        if shape.streams_in {
            self.uploads.insert(call);
        } else if shape.streams_out && !has_deadline {
            self.subscriptions.insert(call, now);
        }
        call
    }

    /// Records that a call has moved, and returns its handle.
    pub(super) fn handle_moved(&mut self, from: Place, to: Place) -> Call {
        let call = self.handles.remove(&from).unwrap_or(Call(from));
        self.handles.insert(to, call);
        self.places.insert(call, to);
        call
    }

    /// Records that the user has taken a chunk of `call`.
    pub(super) fn handle_read(&mut self, now: Instant, call: Call) {
        if let Some(read_at) = self.subscriptions.get_mut(&call) {
            *read_at = now;
        }
    }

    /// Forgets the call that has ended at this place, and returns its handle.
    #[inline]
    pub(super) fn end(&mut self, at: Place) -> Call {
        let call = self.handles.remove(&at).unwrap_or(Call(at));
        self.places.remove(&call);
        self.uploads.remove(&call);
        self.subscriptions.remove(&call);
        call
    }

    pub(super) fn handle_of(&self, place: Place) -> Call {
        self.handles.get(&place).copied().unwrap_or(Call(place))
    }

    pub(super) fn place_of(&self, call: Call) -> Place {
        self.places.get(&call).copied().unwrap_or(call.0)
    }

    pub(super) fn is_upload(&self, call: Call) -> bool {
        self.uploads.contains(&call)
    }

    /// Returns the place of each subscription, and the time of its last read.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = (Place, Instant)> {
        self.subscriptions.iter().map(|(&call, &read_at)| (self.place_of(call), read_at))
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let has_moved = !self.places.is_empty() || !self.handles.is_empty();
        !has_moved && self.uploads.is_empty() && self.subscriptions.is_empty()
    }
}
