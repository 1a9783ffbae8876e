//! [`Lines`]: a `tracing` subscriber that keeps what the filter `info,openraft=error` shows.

use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The log lines of one test, each as its level, its target and its fields. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    /// Runs `test` with a new subscriber.
    pub(crate) fn capture(test: impl FnOnce(Self)) {
        let lines = Self::default();
        tracing::subscriber::with_default(lines.clone(), || test(lines));
    }

    /// Removes all lines, and returns those that contain `text`.
    pub(crate) fn take(&self, text: &str) -> Vec<String> {
        self.0.lock().expect("whole").drain(..).filter(|line| line.contains(text)).collect()
    }
}

impl Subscriber for Lines {
    fn enabled(&self, line: &Metadata<'_>) -> bool {
        let least = if line.target().starts_with("openraft") { Level::ERROR } else { Level::INFO };
        line.is_event() && *line.level() <= least
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = format!("{} {}:", event.metadata().level(), event.metadata().target());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(line, " {field}={value:?}").expect("a string takes any text");
        });
        self.0.lock().expect("whole").push(line);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
