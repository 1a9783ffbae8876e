//! Quoting for the commands that a report offers to be pasted into a shell.

use std::ffi::OsStr;

/// Returns `word` as one argument of a POSIX shell, with quotes if it needs them.
pub fn quoted(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    let quoted = shlex::Quoter::new().allow_nul(true).quote(&word);
    quoted.expect("only a zero byte could be refused").into_owned()
}
