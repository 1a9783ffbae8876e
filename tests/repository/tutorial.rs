//! Follows `docs/tutorial.md` as a reader does.
//!
//! The text before each block of `rust` or `diff` ends with a file's name in backticks,
//! and a colon. A `rust` block is the whole file. A `diff` block changes it, in hunks that a line
//! `@@` separates.

use std::collections::BTreeMap;

/// Returns the Rust files, by name, that a reader has after `page`.
pub(crate) fn files(page: &str) -> BTreeMap<&str, String> {
    let mut files = BTreeMap::new();
    let parts: Vec<_> = page.split("```").collect();
    for [text, block] in parts.as_chunks().0 {
        let (language, code) = block.split_once('\n').expect("a block has lines");
        if language == "rust" {
            files.insert(file_name(text), code.to_owned());
        } else if language == "diff" {
            let name = file_name(text);
            let file = files.get_mut(name).unwrap_or_else(|| panic!("{name} was never shown"));
            for hunk in code.split("@@\n") {
                let old = without_lines('+', hunk);
                assert_eq!(file.matches(&old).count(), 1, "{name} must have this once:\n{old}");
                *file = file.replace(&old, &without_lines('-', hunk));
            }
        }
    }
    files
}

fn file_name(text: &str) -> &str {
    let name = text.trim_end().strip_suffix("`:").and_then(|text| text.rsplit('`').next());
    name.unwrap_or_else(|| panic!("this text must end with a file's name: {text}"))
}

/// Returns one side of a hunk: the lines that lack `mark`, without their first column.
fn without_lines(mark: char, hunk: &str) -> String {
    let lines = hunk.lines().filter(|line| !line.starts_with(mark));
    lines.flat_map(|line| [line.get(1..).unwrap_or_default(), "\n"]).collect()
}
