//! The expected messages. In `expected.txt`, each follows the name of its mistake.

/// The wildcard for text that differs between hosts.
const ANY: char = '…';

pub(crate) struct Row {
    pub(crate) mistake: &'static str,
    pub(crate) line: &'static str,
}

pub(crate) fn rows() -> Vec<Row> {
    let lines = include_str!("expected.txt").lines().filter(|line| !line.is_empty());
    let lines: Vec<&str> = lines.collect();
    let rows = lines.chunks(2).map(|pair| Row { mistake: pair[0], line: pair[1] });
    // Only Unix has such permissions.
    rows.filter(|row| cfg!(unix) || !row.line.contains("chmod")).collect()
}

/// Whether `said` is `line`, in which `…` stands for any text.
pub(crate) fn matches(line: &str, said: &str) -> bool {
    let mut parts = line.split(ANY);
    let Some(mut rest) = parts.next().and_then(|first| said.strip_prefix(first)) else {
        return false;
    };
    let mut parts = parts.peekable();
    while let Some(part) = parts.next() {
        let found = if parts.peek().is_none() { rest.rfind(part) } else { rest.find(part) };
        let Some(at) = found else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.is_empty()
}

#[test]
fn what_stands_for_any_text_matches_any_text() {
    for (line, said, expected) in [
        ("a b", "a b", true),
        ("a b", "a b c", false),
        ("a …", "a b c", true),
        ("a … c", "a b c", true),
        ("a … c", "a b d", false),
        ("… c", "a b", false),
        ("x …", "a b", false),
        ("…a", "aba", true),
    ] {
        assert_eq!(matches(line, said), expected, "{line} / {said}");
    }
}
