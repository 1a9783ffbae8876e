//! The lines that say what a program has done, for the report and the timeline of a failure.

use std::fmt;

use super::state::State;
use crate::base::trace::Topic;
use crate::base::trace::record::RecordKind;

/// A line that the cluster has not yet taken into the run's log.
pub(crate) struct Activity {
    /// The true time, in nanoseconds.
    pub(super) at: u64,
    pub(super) topic: Topic,
    pub(super) text: String,
}

impl State {
    /// Logs what `host` does, as a `phrase` such as `reaches "paid"`. `None` means the story.
    pub(super) fn log_activity(
        &mut self,
        host: Option<u32>,
        topic: Topic,
        phrase: fmt::Arguments<'_>,
    ) {
        if !self.trace.is_on() || self.runs_dead_code(host) {
            return;
        }
        self.record(host, || RecordKind::Note { text: format!("it {phrase}") });

        let text = match host {
            Some(host) => format!("host {host} {phrase}"),
            None => format!("the story {phrase}"),
        };
        self.activity.push(Activity { at: self.now, topic, text });
    }

    /// Logs the story's own `text`.
    pub(crate) fn log_note(&mut self, text: &str) {
        if self.trace.is_on() {
            self.record(None, || RecordKind::Note { text: text.to_owned() });
            let text = format!("note: {text}");
            self.activity.push(Activity { at: self.now, topic: Topic::Note, text });
        }
    }

    /// Returns whether the running code is of a process that has died, and would not really run.
    pub(super) fn runs_dead_code(&self, host: Option<u32>) -> bool {
        self.is_discarding || host.is_some_and(|host| self.has_crashed(host))
    }
}
