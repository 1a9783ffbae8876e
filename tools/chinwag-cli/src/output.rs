//! Output formatting: tables, JSON lines and times.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

pub(crate) use chinwag_tokio::extension::printable;
use ratatui::text::Span;
use serde_json::Value;

use crate::session::Failure;

/// Whether the reader of stdout has closed the pipe, as `head` does.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);

/// Columns under headings, as wide as their widest cell. A column without any text is left out.
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(headings: &[&str]) -> Self {
        Self { rows: vec![headings.iter().map(ToString::to_string).collect()] }
    }

    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| printable(&cell)).collect());
    }

    fn text(&self) -> String {
        let mut lines = vec![String::new(); self.rows.len()];
        for column in 0..self.rows[0].len() {
            if self.rows[1..].iter().all(|row| row[column].is_empty()) {
                continue;
            }
            let widest = self.rows.iter().map(|row| width(&row[column])).max().unwrap_or_default();
            for (line, row) in lines.iter_mut().zip(&self.rows) {
                // A dash keeps the number of fields constant, for programs like awk.
                let cell = if row[column].is_empty() { "-" } else { &row[column] };
                line.push_str(cell);
                line.push_str(&" ".repeat(widest + 2 - width(cell)));
            }
        }
        lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
    }

    /// Prints the table, unless it has no rows.
    pub(crate) fn print(&self) -> Result<(), Failure> {
        if self.rows.len() == 1 { Ok(()) } else { bytes(self.text().as_bytes()) }
    }
}

/// Prints one JSON value as a line.
pub(crate) fn json(value: &Value) -> Result<(), Failure> {
    bytes(format!("{value}\n").as_bytes())
}

pub(crate) fn line(line: &str) -> Result<(), Failure> {
    bytes(format!("{}\n", printable(line)).as_bytes())
}

/// Prints `bytes`. A closed pipe is no error, so the command goes on to its own exit code.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            IS_CLOSED.store(true, Ordering::Relaxed);
            Ok(())
        }
        written => written.map_err(Failure::System),
    }
}

/// Returns whether a print has found the pipe closed. A command that repeats itself then stops.
pub(crate) fn is_closed() -> bool {
    IS_CLOSED.load(Ordering::Relaxed)
}

/// Prints a warning on stderr. A closed stderr must not stop the command.
pub(crate) fn warn(warning: &str) {
    let _ = writeln!(io::stderr(), "warning: {}", printable(warning));
}

/// Returns `value`, in quotes if white space or one of the `separators` would split it.
pub(crate) fn quoted(value: &str, separators: &[char]) -> String {
    let value = printable(value);
    let splits = |char: char| char.is_whitespace() || char == '"' || separators.contains(&char);
    if value.contains(splits) { format!("{value:?}") } else { value }
}

/// Formats an entry of metadata as `role=db` or `note="two words"`.
pub(crate) fn entry((key, value): (&str, &str)) -> String {
    format!("{}={}", quoted(key, &['=']), quoted(value, &[]))
}

/// Cuts the middle out of a name that is wider than `width_max`. Pods differ only at their ends.
pub(crate) fn shorten(name: &str, width_max: usize) -> String {
    if width(name) <= width_max {
        return name.to_owned();
    }
    let cuts = || name.char_indices().map(|(at, _)| name.split_at(at));
    let start =
        cuts().map(|(start, _)| start).take_while(|start| width(start) < width_max / 2).last();
    let end = cuts().rev().map(|(_, end)| end).take_while(|end| width(end) <= width_max / 2).last();
    format!("{}…{}", start.unwrap_or_default(), end.unwrap_or_default())
}

/// Returns the number of columns that `text` takes in a terminal.
pub(crate) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Formats a duration in at most two units: `12m 5s`, `3days 4h`.
pub(crate) fn age(time: Duration) -> String {
    let seconds = time.as_secs();
    let unit = match seconds {
        ..3_600 => 1,
        3_600..86_400 => 60,
        _ => 3_600,
    };
    humantime::format_duration(Duration::from_secs(seconds - seconds % unit)).to_string()
}

/// Formats nanoseconds since 1970 as `2026-12-18T21:14:05.123Z`.
pub(crate) fn moment(nanos: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_nanos(nanos)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_cells_and_empty_ones_are_left_out() {
        let mut table = Table::new(&["ID", "DC", "NAME", "STATE"]);
        table.row(["1", "", "ünï", "alive"].map(str::to_owned));
        table.row(["1000", "", "", "dead"].map(str::to_owned));
        assert_eq!(table.text(), "ID    NAME  STATE\n1     ünï   alive\n1000  -     dead\n");
    }

    #[test]
    fn a_member_moves_no_cursor() {
        assert_eq!(printable("a\u{1b}[2Jb\n"), "a\u{fffd}[2Jb\u{fffd}");
    }

    #[test]
    fn a_text_stays_inside_its_cell() {
        let mut table = Table::new(&["NAME", "STATE"]);
        for name in ["a\nb", "\u{202e}ab", "a\u{2028}b", "東京都"] {
            table.row([name, "alive"].map(str::to_owned));
        }
        let rows =
            ["NAME    STATE", "a�b     alive", "�ab     alive", "a�b     alive", "東京都  alive"];
        assert_eq!(Vec::from_iter(table.text().lines()), rows);
    }

    #[test]
    fn an_age_has_two_units() {
        for (seconds, text) in
            [(0, "0s"), (59, "59s"), (61, "1m 1s"), (3_661, "1h 1m"), (90_061, "1day 1h")]
        {
            assert_eq!(age(Duration::from_secs(seconds)), text);
        }
        assert_eq!(moment(1_234_000_000), "1970-01-01T00:00:01.234Z");
    }
}
