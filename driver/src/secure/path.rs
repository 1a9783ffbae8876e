//! Keeps a secret or a key out of error messages when it was given in place of its file's path.

use std::io;
use std::path::{Path, PathBuf};

/// A file name with at least this many consecutive letters and digits may be a secret, or a part of
/// one, that was given in place of a path.
const SECRET_LEN_MIN: usize = 32;

/// Returns the path and the error to report for a file that could not be used.
pub(super) fn reportable(path: &Path, error: io::Error) -> (PathBuf, io::Error) {
    let (shown, why) = if path.as_os_str().is_empty() {
        ("", "the path is empty")
    } else if may_be_secret(&path.to_string_lossy()) && !path.exists() {
        (
            "<hidden>",
            "there is no such file, and the path looks like the contents of one: save them in a \
             file, and give its path",
        )
    } else {
        return (path.to_owned(), error);
    };
    (shown.into(), io::Error::new(error.kind(), why))
}

fn may_be_secret(path: &str) -> bool {
    // The starts of PEM in Base64, and of the bodies of private keys.
    let key_prefixes = ["LS0tLS1", "MII", "MIG", "MHc", "MC4C"];
    let start = path.trim_start_matches(['"', '\'', ' ']);
    let is_key =
        path.contains("-----BEGIN") || key_prefixes.iter().any(|prefix| start.starts_with(prefix));
    let has_base64_padding = path.trim_end().ends_with('=');
    let is_encoded = path.len() >= SECRET_LEN_MIN && (is_key || has_base64_padding);

    let name = path.rsplit('/').next().unwrap_or(path);
    let mut words = name.split(|char: char| !char.is_ascii_alphanumeric());
    is_encoded || words.any(|word| word.len() >= SECRET_LEN_MIN)
}
