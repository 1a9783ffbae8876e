//! Text that people write or read: the tolerant parsing of lists, and safe printing. The child
//! modules read and write text files, and word the warnings about likely typing mistakes.

mod reading;
mod warnings;
mod writing;

pub use self::reading::read;
#[cfg(test)]
pub(crate) use self::reading::tests::as_saved;
pub use self::warnings::{cluster_warning, seed_warnings, zero_warnings};
pub(crate) use self::writing::replace;
pub use self::writing::sync_folder_of;
#[cfg(feature = "secure")]
pub(crate) use self::writing::write_new;

/// The quotation marks that shells, files and word processors leave in a value.
pub(crate) const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Returns whether `char` is a byte order mark, a zero-width space, or the DOS end-of-file mark.
const fn is_invisible(char: char) -> bool {
    matches!(char, '\u{feff}' | '\u{200b}' | '\u{1a}')
}

/// Returns `text` without the white space and the invisible characters around it.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|char: char| char.is_whitespace() || is_invisible(char))
}

/// Splits a list of seeds at commas, semicolons and white space, and drops empty entries. Whether
/// each is `host:port` is not checked.
///
/// ```
/// let list = "db-1:7000, db-2:7000 [::1]:7000,";
/// let seeds: Vec<_> = chinwag::cluster::split_seeds(list).collect();
/// assert_eq!(seeds, ["db-1:7000", "db-2:7000", "[::1]:7000"]);
/// ```
pub fn seeds(list: &str) -> impl Iterator<Item = &str> {
    let entries = list.split([',', ';', '\n', '\r']).flat_map(|entry| {
        // `db 1:7000` is one seed with a mistake, and is reported whole.
        let are_several = entry.split_whitespace().all(|word| word.contains(':'));
        entry.split(move |char: char| are_several && char.is_whitespace())
    });
    entries.map(trim).filter(|seed| !seed.is_empty())
}

/// Replaces the characters that would move a terminal's cursor, begin a line or turn the direction
/// of writing. Use it before you print a peer's name, metadata or message.
///
/// ```
/// assert_eq!(chinwag::extension::printable("a\u{1b}[2Jb\n"), "a\u{fffd}[2Jb\u{fffd}");
/// ```
pub fn printable(text: &str) -> String {
    let is_unsafe = |char: char| {
        char.is_control()
            || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}')
            || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.replace(is_unsafe, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_seeds_is_the_same_however_it_is_typed() {
        for list in
            ["a:1,b:2", " a:1, b:2,", "a:1;b:2", "a:1  b:2", "\u{feff}a:1\r\nb:2\n", "a:1,,b:2"]
        {
            assert_eq!(seeds(list).collect::<Vec<_>>(), ["a:1", "b:2"], "{list:?}");
        }
        assert_eq!(seeds("db 1:7000").collect::<Vec<_>>(), ["db 1:7000"]);
        assert_eq!(seeds(" , ").count(), 0);
    }
}
