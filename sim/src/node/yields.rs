//! [`StoryYields`]: decides whether time stands still for a story without tokio that has yielded.

/// The most yields between two waits that take no time. A story that yields more often is waiting
/// for the clock, so each further yield lasts until the next event. A stream makes its reader yield
/// after 64 chunks, so the story can still read a long backlog at one instant.
const FREE_YIELDS_MAX: u32 = 1_000;

#[derive(Default)]
pub(crate) struct StoryYields {
    /// Whether the story has woken itself in its last poll.
    has_yielded: bool,
    free_count: u32,
}

impl StoryYields {
    pub(super) const fn record_poll(&mut self, has_yielded: bool) {
        self.has_yielded = has_yielded;
        if !has_yielded {
            self.free_count = 0;
        }
    }

    /// Returns whether the story runs again before time advances. Call it when no task is ready.
    pub(super) const fn hold_time(&mut self) -> bool {
        let has_yielded = std::mem::replace(&mut self.has_yielded, false);
        if !has_yielded || self.free_count == FREE_YIELDS_MAX {
            return false;
        }

        self.free_count += 1;
        true
    }
}
