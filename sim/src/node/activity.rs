//! The lines that say what a program has done, for the report and the timeline of a failure.

use std::collections::BTreeMap;
use std::fmt;

use chinwag::NodeId;

use super::environment::Environment;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::Topic;
use crate::base::trace::record::RecordKind;

/// The words that stand before an id in the text of an error.
const ID_WORDS: [&str; 3] = ["node ", "member ", "voter "];
/// The number of digits from which a number is not equal to an id by chance.
const LONG_ID_LEN_MIN: usize = 10;

/// A line that the cluster has not yet taken into the run's log.
pub(super) struct Activity {
    /// The true time.
    pub(super) at: SimTime,
    pub(super) topic: Topic,
    pub(super) text: String,
}

/// The lines of a run whose trace is kept.
#[derive(Default)]
pub(super) struct ActivityLog {
    pub(super) lines: Vec<Activity>,
    /// The host on which each id has last started.
    pub(super) hosts_by_id: BTreeMap<NodeId, HostId>,
}

impl ActivityLog {
    /// Logs what `host` does, as a `phrase` such as `reaches "paid"`. `None` means the story.
    pub(super) fn log(
        &mut self,
        env: &mut Environment,
        host: Option<HostId>,
        topic: Topic,
        phrase: fmt::Arguments<'_>,
    ) {
        env.record(host, || RecordKind::Note { text: format!("it {phrase}") });

        let text = match host {
            Some(host) => format!("host {host} {phrase}"),
            None => format!("the story {phrase}"),
        };
        self.lines.push(Activity { at: env.now, topic, text });
    }

    /// Logs the story's own `text`.
    pub(super) fn log_note(&mut self, env: &mut Environment, text: &str) {
        env.record(None, || RecordKind::Note { text: text.to_owned() });

        let text = format!("note: {text}");
        self.lines.push(Activity { at: env.now, topic: Topic::Note, text });
    }

    /// Returns `text` with `host 1` in place of each known `node 2`, `member 2` or `voter 2`. A
    /// long id is replaced even without such a word, because it can be nothing else.
    pub(super) fn with_hosts(&self, text: &str) -> String {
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

    fn host_of(&self, id: &str) -> Option<HostId> {
        let id = NodeId::from(id.parse::<u64>().ok()?);
        self.hosts_by_id.get(&id).copied()
    }
}
