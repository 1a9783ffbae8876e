//! Parsing and formatting of durations such as `250ms`.

use std::time::Duration;

use chinwag_core::excerpt;

/// Parses a duration such as `120s`, `1.5s`, `250ms` or `2m`.
///
/// # Errors
/// A message for the user if `text` is not such a duration.
pub fn span(text: &str) -> Result<Duration, String> {
    let wrong = || format!("`{}` is not a span of time such as 120s, 250ms or 2m", excerpt(text));
    let at = text.find(|letter: char| letter.is_ascii_alphabetic()).ok_or_else(wrong)?;
    let (number, unit) = text.split_at(at);

    let unit = match unit {
        "ns" => 1e-9,
        "us" => 1e-6,
        "ms" => 0.001,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3_600.0,
        _ => return Err(wrong()),
    };

    let number: f64 = number.parse().map_err(|_| wrong())?;
    Duration::try_from_secs_f64(number * unit).map_err(|_| wrong())
}

/// Formats `span` in the largest of the units s, ms, us and ns that gives a whole number.
pub(crate) fn span_text(span: Duration) -> String {
    let count = span.as_nanos();
    let units = [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "us")];
    let (of, unit) =
        units.into_iter().find(|(of, _)| count.is_multiple_of(*of)).unwrap_or((1, "ns"));
    format!("{}{unit}", count / of)
}

/// Rounds `span` for a report: to whole milliseconds, unless it is shorter than one.
pub(crate) fn rounded(span: Duration) -> Duration {
    if span < Duration::from_millis(1) {
        return span;
    }
    let later = span.saturating_add(Duration::from_micros(500));
    Duration::new(later.as_secs(), later.subsec_millis() * 1_000_000)
}
