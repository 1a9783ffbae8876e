//! The determinism check: a seed is run twice, and the two traces are compared event by event.

use std::ops::Range;

use crate::base::system::overrides;
use crate::base::trace::record::Record;

/// The interval between the seeds that are run twice by default, to check determinism.
const TWICE_EVERY: u64 = 16;

/// Returns the advice that is printed when two runs of one seed differ. It lists the usual causes.
pub fn causes() -> String {
    let (advice, of_system) = match overrides::are_linked() {
        true => (String::new(), "fastrand; UUIDs of version 7; "),
        false => (
            format!("{} ", overrides::ADVICE),
            "the order of a HashMap or HashSet; `rand` and other random sources; the real clock, \
             also inside of a library, as in the `date` header of hyper, axum and tonic; ",
        ),
    };

    format!(
        "Something outside of the seed changes the run. {advice}Look for: {of_system}\
         the order of a map with ahash or foldhash, such as hashbrown's; \
         `tokio::select!` without `biased;`, and `tokio::sync::watch` (both repeat after \
         `world.use_tokio()`); \
         channels from a killed process to several tokio tasks; \
         threads; timers and sockets of another runtime; addresses in memory; \
         a static or an Arc that keeps state from one run to the next."
    )
}

/// The selection of seeds that are run twice to check determinism.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Twice {
    /// Every 16th seed, starting with the first of the range.
    #[default]
    Some,
    /// Every seed.
    All,
}

impl Twice {
    /// Returns whether the seed at offset `number` from the first seed is run twice.
    pub const fn holds(self, number: u64) -> bool {
        match self {
            Self::Some => number.is_multiple_of(TWICE_EVERY),
            Self::All => true,
        }
    }
}

/// Returns the last event that two traces have in common and the first two that differ, as lines of
/// text; `None` if the traces are equal.
pub(crate) fn difference(one: &[Record], other: &[Record]) -> Option<String> {
    let shared = one.iter().zip(other).take_while(|(one, other)| one == other).count();
    if shared == one.len() && shared == other.len() {
        return None;
    }

    let last = if shared == 0 { "their beginning".to_owned() } else { line(one.get(shared - 1)) };
    let one = line(one.get(shared));
    let other = line(other.get(shared));
    Some(format!(
        "the last event that both runs have: {last}\nthe next event of one run: {one}\n\
         the next event of the other: {other}"
    ))
}

/// Returns `record` as JSON, or says that the trace has ended.
fn line(record: Option<&Record>) -> String {
    let Some(record) = record else { return "nothing: the run is over".to_owned() };
    serde_json::to_string(record).unwrap_or_else(|error| error.to_string())
}

/// Parses a range of seeds such as `0..100`. Returns `None` if the text is no range, or the range
/// is empty.
pub fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    let seeds = first.parse().ok()?..end.parse().ok()?;
    if seeds.is_empty() { None } else { Some(seeds) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::host::HostId;
    use crate::base::time::SimTime;
    use crate::base::trace::record::RecordKind;

    fn note(at: SimTime, text: &str) -> Record {
        Record { at, node: Some(HostId::new(1)), what: RecordKind::Note { text: text.into() } }
    }

    #[test]
    fn seeds_are_a_range() {
        assert_eq!(parse_seeds("3..9"), Some(3..9));
        assert_eq!(parse_seeds("3"), None);
        assert_eq!(parse_seeds("9..9"), None, "nothing would run");
    }

    #[test]
    fn the_first_seed_is_always_run_twice_and_one_in_sixteen_after_it() {
        assert_eq!((0..48).filter(|&number| Twice::Some.holds(number)).count(), 3);
        assert!(Twice::Some.holds(0) && !Twice::Some.holds(1));
        assert!((0..48).all(|number| Twice::All.holds(number)));
    }

    #[test]
    fn where_two_traces_part_is_shown() {
        let one = [
            note(SimTime::ZERO, "a"),
            note(SimTime::from_nanos(1_000_000_000), "b"),
            note(SimTime::from_nanos(2_000_000_000), "c"),
        ];
        assert_eq!(difference(&one, &one), None);
        let other = [note(SimTime::ZERO, "a"), note(SimTime::from_nanos(1_000_000_000), "x")];
        let text = difference(&one, &other).expect("they differ");
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].contains(r#""text":"a""#), "{text}");
        assert!(lines[1].contains(r#""text":"b""#), "{text}");
        assert!(lines[2].contains(r#""text":"x""#), "{text}");
        let text = difference(&one[..1], &one).expect("one is longer");
        assert!(text.contains("nothing: the run is over"), "{text}");
        let text = difference(&one, &[]).expect("one is empty");
        assert!(text.contains("their beginning"), "{text}");
    }
}
