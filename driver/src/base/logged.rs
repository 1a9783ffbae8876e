//! Captures log output for unit tests.

use std::fmt::{Debug, Write as _};
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{Interest, with_default};
use tracing::{Event, Metadata, Subscriber};

use crate::base::sync::lock;

/// Runs `act` twice. Returns what the second run logs on this thread: the level and the message of
/// each line.
///
/// The first run registers the log statements with `tracing`. If another test reached one first, on
/// a thread without a subscriber, that statement could stay disabled.
pub(crate) fn logged(act: impl Fn()) -> Vec<String> {
    act();
    let lines = Arc::<Mutex<Vec<String>>>::default();
    with_default(Listener(lines.clone()), &act);
    std::mem::take(&mut *lock(&lines))
}

struct Listener(Arc<Mutex<Vec<String>>>);

impl Subscriber for Listener {
    /// Returns `sometimes`, so that each thread asks its own subscriber whether to log.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = EventText(format!("{} ", event.metadata().level()));
        event.record(&mut line);
        lock(&self.0).push(line.0);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct EventText(String);

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            let _ = write!(self.0, "{value:?}");
        }
    }
}
