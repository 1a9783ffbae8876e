//! Parsing and formatting of durations such as `250ms`.

use std::time::Duration;

use chinwag_core::time::parse_duration;

/// Parses a duration such as `1m 30s`, `1.5s` or `250ms`.
///
/// # Errors
/// A message for the user if `text` is not such a duration.
pub fn span(text: &str) -> Result<Duration, String> {
    parse_duration(text).or_else(|error| parse_float_with_unit(text).ok_or(error))
}

/// Parses a float with one unit, and rounds it to nanoseconds. Scripts write plans with values such
/// as `0.30000000000000004s`, which [`parse_duration`] refuses.
fn parse_float_with_unit(text: &str) -> Option<Duration> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];

    let count: f64 = number.parse().ok()?;
    let unit = parse_duration(&format!("1{unit}")).ok()?;
    Duration::try_from_secs_f64(count * unit.as_secs_f64()).ok()
}

/// Formats `span` in the largest of the units s, ms, us and ns that gives a whole number.
pub fn span_text(span: Duration) -> String {
    let count = span.as_nanos();
    let units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "us")];
    let (unit_nanos, unit) =
        units.into_iter().find(|(nanos, _)| count.is_multiple_of(*nanos)).unwrap_or((1, "ns"));
    format!("{}{unit}", count / unit_nanos)
}

/// Rounds `span` for a report: to whole milliseconds, unless it is shorter than one.
pub(crate) fn rounded(span: Duration) -> Duration {
    if span < Duration::from_millis(1) {
        return span;
    }
    let later = span.saturating_add(Duration::from_micros(500));
    Duration::new(later.as_secs(), later.subsec_millis() * 1_000_000)
}
