//! [`Pacing`]: limits the share of the time that a file spends on reopening.
//!
//! Reopening reads the whole file. If a disk reports its lack of space only at a sync, no cheaper
//! operation shows whether it has room again.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use crate::model::lock;

/// The pause after a reopening, as a multiple of its duration. Reopening then takes at most a fifth
/// of the time.
const PAUSE_FACTOR: u32 = 4;

pub(super) struct Pacing {
    /// Returns the time since a fixed instant.
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    /// The end of the latest pause.
    resumes_at: Mutex<Duration>,
}

impl Pacing {
    pub(super) fn new(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self { clock: Box::new(clock), resumes_at: Mutex::default() }
    }

    #[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the disk is real")]
    pub(super) fn by_real_time() -> Self {
        let origin = std::time::Instant::now();
        Self::new(move || origin.elapsed())
    }

    /// Returns a pacing without pauses, for a disk on which no time passes within a call.
    #[cfg(any(feature = "sim", test))]
    pub(super) fn none() -> Self {
        Self::new(|| Duration::ZERO)
    }

    /// Runs `reopen`, and returns its result. During a pause, fails as a full disk does.
    pub(super) fn run<T>(&self, reopen: impl FnOnce() -> T) -> io::Result<T> {
        let began = (self.clock)();
        if began < *lock(&self.resumes_at) {
            let reason = "the disk is full, or was so when the file was last opened";
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }

        let result = reopen();
        let ended = (self.clock)();
        *lock(&self.resumes_at) = ended + ended.saturating_sub(began) * PAUSE_FACTOR;
        Ok(result)
    }
}
