//! The warnings that nodes log, kept apart for each test.
//!
//! `PROMISES_LOG=debug` also prints the log, for one run with `SIM_REPLAY`.

use std::cell::RefCell;
use std::fmt::{Debug, Write as _};
use std::sync::{Arc, LazyLock, Mutex, Once};

use chinwag::NodeRuntime;
use chinwag_sim::check::Moment;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static CURRENT: RefCell<Option<Warnings>> = const { RefCell::new(None) };
}

#[expect(clippy::disallowed_methods, reason = "it only decides what a test prints")]
static PRINTED: LazyLock<LevelFilter> = LazyLock::new(|| {
    let level = std::env::var("PROMISES_LOG").ok();
    level.map_or(LevelFilter::OFF, |level| level.parse().expect("PROMISES_LOG is a level"))
});

/// Installs the subscriber of this process. Call it before any node starts.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // While `tracing` knows only one subscriber, a test that began without it can switch off
        // a line for all threads.
        std::mem::forget(tracing::Dispatch::new(Router));
        tracing::subscriber::set_global_default(Router).expect("it is the first");
    });
}

/// Lines at the level `WARN` or above, each with its fields and its node, as in ` local=1`.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Collects the warnings of this thread from now on. A simulated run has one thread.
    pub(crate) fn of_this_thread() -> Self {
        let warnings = Self::default();
        warnings.collect_this_thread();
        warnings
    }

    pub(crate) fn collect_this_thread(&self) {
        CURRENT.set(Some(self.clone()));
    }

    /// Returns the lines of the node `id` that contain `text`.
    pub(crate) fn of(&self, id: u64, text: &str) -> Vec<String> {
        let (lines, local) = (self.0.lock().expect("not poisoned"), format!(" local={id} "));
        lines.iter().filter(|it| it.contains(&local) && it.contains(text)).cloned().collect()
    }
}

struct Router;

impl Subscriber for Router {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= PRINTED.max(LevelFilter::WARN)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(PRINTED.max(LevelFilter::WARN))
    }

    fn event(&self, event: &Event<'_>) {
        let node = NodeRuntime::try_current().map(|node| format!(" local={}", node.id()));
        let (mut line, level) = (Line(node.unwrap_or_default() + " "), *event.metadata().level());
        event.record(&mut line);
        if level <= *PRINTED {
            print(level, &line.0);
        }
        if level <= Level::WARN
            && let Ok(Some(warnings)) = CURRENT.try_with(|current| current.borrow().clone())
        {
            warnings.0.lock().expect("not poisoned").push(line.0);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[expect(clippy::print_stderr, reason = "the environment has asked for it")]
fn print(level: Level, line: &str) {
    let moment = Moment::current().map(|moment| moment.to_string()).unwrap_or_default();
    eprintln!("{moment} {level}{line}");
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, "{}={value:?} ", field.name()).expect("a string grows");
    }
}
