//! Lines have at most 100 columns: rustfmt does not break comments, long strings or what stands in
//! macros, and nothing else looks at Markdown.

/// Columns of a line at most.
pub(crate) const COLUMNS_MAX: usize = 100;
/// Columns of code in the pages of a crate's documentation: as many as docs.rs shows in a window of
/// 1,300 pixels.
const PAGE_COLUMNS_MAX: usize = 96;
/// Files of Markdown that a program writes.
const GENERATED: [&str; 1] = ["docs/benchmarks.md"];

/// The lines of a file that are too wide, by their numbers.
pub(crate) fn wide_lines(name: &str, text: &str) -> Vec<usize> {
    let is_wide = |line: &str| line.chars().count() > COLUMNS_MAX;
    if GENERATED.contains(&name) {
        return Vec::new();
    }
    let mut wide = Vec::new();
    let mut is_fenced = false;
    for (number, line) in (1..).zip(text.lines()) {
        let is_markdown = name.ends_with(".md");
        if is_markdown && line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        }
        let may_be_wide = if is_markdown {
            is_fenced || is_row(line) || line.contains("](") || line.contains("://")
        } else {
            documentation(line).is_some_and(is_row)
        };
        let is_cut = is_fenced && is_page(name) && line.chars().count() > PAGE_COLUMNS_MAX;
        if is_cut || !may_be_wide && is_wide(line) {
            wide.push(number);
        }
    }
    wide
}

/// Whether a file is a page of a crate's documentation: the guides in docs/ are shown as they are.
fn is_page(name: &str) -> bool {
    let is_of_crate = !name.starts_with("docs/") && name != "README.md";
    is_of_crate && (name.contains("/docs/") || name.ends_with("/README.md"))
}

/// A row of a table, which is no row any more in two lines.
fn is_row(line: &str) -> bool {
    line.trim_start().starts_with('|')
}

/// The text of a line of documentation, which is Markdown as well.
fn documentation(line: &str) -> Option<&str> {
    let line = line.trim_start();
    line.strip_prefix("//!").or_else(|| line.strip_prefix("///"))
}

#[test]
fn wide_lines_are_found_where_they_can_be_broken() {
    let wide = "ä ".repeat(51);
    let narrow = "ä ".repeat(50);
    let code = format!("{wide}\n{narrow}\n// {wide}\n| {wide}\n//! | {wide}\n/// {wide}\n");
    assert_eq!(wide_lines("a.rs", &code), [1, 3, 4, 6]);
    let prose = format!(
        "{wide}\n{narrow}\n| {wide}\n[{wide}](b)\nhttps://{wide}\n```text\n{wide}\n```\n{wide}\n"
    );
    assert_eq!(wide_lines("a.md", &prose), [1, 9]);
    assert_eq!(wide_lines("docs/benchmarks.md", &prose), [0; 0]);
    assert_eq!(wide_lines("sim/docs/a.md", &prose), [1, 7, 9], "code is cut off on docs.rs");
}
