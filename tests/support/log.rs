//! [`Log`]: collects the lines that nodes log.
//!
//! In a test that creates a log, `TEST_LOG=debug` also prints the lines. Use it with `SIM_REPLAY`.

use std::cell::RefCell;
use std::fmt::{Debug, Write as _};
use std::sync::{Arc, LazyLock, Mutex, Once, OnceLock};

use chinwag::NodeRuntime;
use chinwag_sim::check::Moment;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static OF_THREAD: RefCell<Option<(Log, Level)>> = const { RefCell::new(None) };
}

static OF_PROCESS: OnceLock<Log> = OnceLock::new();

#[expect(clippy::disallowed_methods, reason = "it only decides what a test prints")]
static PRINTED: LazyLock<LevelFilter> = LazyLock::new(|| {
    let level = std::env::var("TEST_LOG").ok();
    level.map_or(LevelFilter::OFF, |level| level.parse().expect("TEST_LOG is a level"))
});

/// One logged event.
#[derive(Clone, Debug)]
pub struct Line {
    /// The event's level.
    pub level: Level,
    /// The event's target, such as `chinwag::node`.
    pub target: &'static str,
    /// The event's message.
    pub message: String,
    /// All fields, each as ` name=value `. `local` is the id of the node that logged the event.
    pub fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.fields, "{}={value:?} ", field.name()).expect("a string grows");
        if field.name() == "message" {
            self.message = format!("{value:?}");
        }
    }
}

/// Collected lines. Clones share them. Create it before any node starts.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<Line>>>);

impl Log {
    /// Collects the warnings and errors of this thread from now on. A simulated run has one thread.
    pub fn warnings() -> Self {
        let log = Self::default();
        log.collect_this_thread();
        log
    }

    /// Collects the lines of this thread that the filter `info,openraft=error` shows, from now on.
    pub fn infos() -> Self {
        let log = Self::default();
        install();
        OF_THREAD.set(Some((log.clone(), Level::INFO)));
        log
    }

    /// Adds the warnings and errors of this thread to this log from now on.
    pub fn collect_this_thread(&self) {
        install();
        OF_THREAD.set(Some((self.clone(), Level::WARN)));
    }

    /// Collects the lines of all levels and all threads, from the first call on. It suits only a
    /// test that has its process to itself.
    pub fn of_process() -> &'static Self {
        let log = OF_PROCESS.get_or_init(Self::default);
        install();
        log
    }

    /// Returns the lines of the node `id`.
    pub fn lines(&self, id: u64) -> Vec<Line> {
        let (lines, local) = (self.0.lock().expect("not poisoned"), format!(" local={id} "));
        lines.iter().filter(|line| line.fields.contains(&local)).cloned().collect()
    }

    /// Returns the fields of those lines of the node `id` that contain `text`.
    pub fn of(&self, id: u64, text: &str) -> Vec<String> {
        self.lines(id).into_iter().map(|line| line.fields).filter(|it| it.contains(text)).collect()
    }

    /// Removes all lines, and returns those that contain `text`, each as `LEVEL target: fields`.
    pub fn take(&self, text: &str) -> Vec<String> {
        let mut lines = self.0.lock().expect("not poisoned");
        let render = |it: Line| format!("{} {}: {}", it.level, it.target, it.fields.trim());
        lines.drain(..).map(render).filter(|line| line.contains(text)).collect()
    }
}

fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // Register a second subscriber. With only one, `tracing` lets a test that began without it
        // disable a log statement for all threads.
        std::mem::forget(tracing::Dispatch::new(Router));
        tracing::subscriber::set_global_default(Router).expect("it is the first");
    });
}

/// The subscriber of the process. It passes each event to the log that collects it.
struct Router;

impl Subscriber for Router {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_openraft = metadata.target().starts_with("openraft");
        let max = if is_openraft { Some(LevelFilter::ERROR) } else { self.max_level_hint() };
        metadata.is_event() && max.is_none_or(|max| *metadata.level() <= max)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        OF_PROCESS.get().is_none().then(|| PRINTED.max(LevelFilter::INFO))
    }

    fn event(&self, event: &Event<'_>) {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let node = NodeRuntime::try_current().map(|node| format!(" local={}", node.id()));
        let fields = node.unwrap_or_default() + " ";
        let mut line = Line { level, target, message: String::new(), fields };
        event.record(&mut line);
        if level <= *PRINTED {
            print(level, &line.fields);
        }
        let of_thread = OF_THREAD.try_with(|log| log.borrow().clone()).ok().flatten();
        let of_thread = of_thread.and_then(|(log, max)| (level <= max).then_some(log));
        if let Some(log) = of_thread.as_ref().or(OF_PROCESS.get()) {
            log.0.lock().expect("not poisoned").push(line);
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

#[allow(clippy::print_stderr, reason = "the environment has asked for it")]
fn print(level: Level, line: &str) {
    let moment = Moment::current().map(|moment| moment.to_string()).unwrap_or_default();
    eprintln!("{moment} {level}{line}");
}
