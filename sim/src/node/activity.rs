//! The lines that say what a program has done, for the report and the timeline of a failure.

use std::fmt;

use chinwag::NodeId;

use super::state::State;
use crate::base::trace::Topic;
use crate::base::trace::record::RecordKind;

/// The words that stand before an id in the text of an error.
const ID_WORDS: [&str; 3] = ["node ", "member ", "voter "];
/// The number of digits from which a number is not equal to an id by chance.
const LONG_ID_LEN_MIN: usize = 10;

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

    /// Logs a failed call of `host`, whose `phrase` names nodes by their ids.
    pub(super) fn log_failed_call(&mut self, host: Option<u32>, phrase: fmt::Arguments<'_>) {
        if self.trace.is_on() {
            let phrase = self.with_hosts(&phrase.to_string());
            self.log_activity(host, Topic::FailedCall, format_args!("{phrase}"));
        }
    }

    /// Returns `text` with `host 1` in place of each known `node 2`, `member 2` or `voter 2`. A
    /// long id is replaced even without such a word, because it can be nothing else.
    fn with_hosts(&self, text: &str) -> String {
        let mut named = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
            let (before, tail) = rest.split_at(start);
            let len = tail.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(tail.len());
            let (number, after) = tail.split_at(len);

            let without_word = ID_WORDS.iter().find_map(|word| before.strip_suffix(word));
            let is_id = without_word.is_some() || len >= LONG_ID_LEN_MIN;
            match self.host_of(number) {
                Some(host) if is_id => {
                    named += without_word.unwrap_or(before);
                    named += &format!("host {host}");
                }
                _ => named += &rest[..start + len],
            }
            rest = after;
        }
        named + rest
    }

    fn host_of(&self, id: &str) -> Option<u32> {
        let id = NodeId::from(id.parse::<u64>().ok()?);
        self.hosts_by_id.get(&id).copied()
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
