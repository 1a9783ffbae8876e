//! [`Moment`]: the seed, host and virtual time of the running code, for log lines.

use std::cell::Cell;
use std::fmt;
use std::mem::DropGuard;
use std::time::Duration;

thread_local! {
    static CURRENT: Cell<Option<Moment>> = const { Cell::new(None) };
}

/// The seed, host and virtual time of the code that a simulation runs.
///
/// All such code runs in a `tracing` span `sim` with these three fields, whose target is
/// `chinwag_sim`. A span of your own that lives across an `.await` keeps its first `sim` parent, so
/// its lines show an old time. To get the exact moment on every line, use this type as the
/// subscriber's timer:
///
/// ```
/// # use front_door as chinwag;
/// use chinwag::sim::check::Moment;
/// use tracing_subscriber::fmt::format::Writer;
///
/// let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
///     |line| Moment::current().map_or(Ok(()), |moment| write!(line, "{moment}"));
/// let _guard = tracing::subscriber::set_default(
///     tracing_subscriber::fmt().with_timer(timer).with_test_writer().finish(),
/// );
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Moment {
    /// The seed of the run.
    pub seed: u64,
    /// The index of the host, or `None` in the story (the test's own async function).
    pub host: Option<u32>,
    /// The true time since the simulation began, free of any host's clock error.
    pub time: Duration,
}

impl Moment {
    /// Returns the moment of the calling code; `None` outside of a simulation.
    pub fn current() -> Option<Self> {
        CURRENT.get()
    }

    /// Runs `work` inside the `sim` tracing span, with this moment as the current one.
    pub(crate) fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        let _restore = DropGuard::new(CURRENT.replace(Some(self)), |outer| CURRENT.set(outer));
        let Self { seed, host, time } = self;
        // The span has the error level, so that it is enabled whenever any log line is. It has no
        // parent, so that a host's lines do not inherit the spans of the test.
        tracing::error_span!(target: "chinwag_sim", parent: None, "sim", seed, host, ?time)
            .in_scope(work)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} at {:.6} s ", self.seed, self.time.as_secs_f64())?;
        match self.host {
            Some(host) => write!(f, "on host {host}"),
            None => f.write_str("in the story"),
        }
    }
}
