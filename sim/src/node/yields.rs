//! [`StoryYields`]: decides whether virtual time may advance after the story has yielded. It has no
//! effect on a story that uses tokio.

/// The most yields in a row that cost no virtual time. A story that yields more often is waiting
/// for the clock, so each further yield lasts until the next event. A stream makes its reader yield
/// after 64 chunks, so the story can read about 64,000 chunks at one instant.
const FREE_YIELDS_MAX: u32 = 1_000;

#[derive(Default)]
pub(crate) struct StoryYields {
    /// Whether the story has woken itself in its last poll.
    has_yielded: bool,
    free_yields_used: u32,
}

impl StoryYields {
    pub(super) const fn record_poll(&mut self, has_yielded: bool) {
        self.has_yielded = has_yielded;
        if !has_yielded {
            self.free_yields_used = 0;
        }
    }

    /// Uses up a free yield, if the story has yielded and has one left. Returns whether it did, in
    /// which case time must not advance. Call it when no task is ready.
    pub(super) const fn take_free_yield(&mut self) -> bool {
        let has_yielded = std::mem::replace(&mut self.has_yielded, false);
        if !has_yielded || self.free_yields_used == FREE_YIELDS_MAX {
            return false;
        }

        self.free_yields_used += 1;
        true
    }
}
