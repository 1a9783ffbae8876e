//! [`BackgroundShare`]: decides when background flows may send although normal ones are ready
//! (`docs/protocol.md` §5.16.2).
//!
//! The share is measured in the outgoing byte stream, and not in turns, because turns differ in
//! length and small messages take none.

/// Background flows get one byte in this many while normal flows are ready.
const DIVISOR: u64 = 8;

/// The most bytes by which a late background turn brings the next one forward. It covers the
/// longest normal turn. With more, background flows would save up a burst while they are idle.
const LATENESS_MAX: u64 = 256 * 1024;

/// The offset in the outgoing byte stream from which the next background turn is due.
#[derive(Debug, Default)]
pub(super) struct BackgroundShare {
    due_at: u64,
}

impl BackgroundShare {
    /// Returns whether background flows go first when the stream has reached `position`.
    #[inline]
    pub(super) fn is_due(&self, position: u64) -> bool {
        position >= self.due_at
    }

    /// Records a background turn that has filled the stream from `start` to `end`.
    pub(super) fn handle_turn(&mut self, start: u64, end: u64) {
        // A turn before `due_at` has used an idle link, so it does not postpone the later ones.
        let was_due_at = self.due_at.clamp(start.saturating_sub(LATENESS_MAX), start);
        self.due_at = was_due_at + DIVISOR * (end - start);
    }
}
