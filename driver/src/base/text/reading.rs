//! The tolerant reading of text files that people edit.
//!
//! Secrets, keyrings, certificates, member files, layouts files and fault plans are all read by
//! [`read`].

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use super::is_invisible;

/// Reads a text file, whichever editor or shell has saved it.
///
/// The file may be UTF-8, or UTF-16 with a byte order mark. Such marks are dropped anywhere in it,
/// because files get concatenated. Line endings become `\n`. Invalid bytes become U+FFFD, so that a
/// comment in another encoding does no harm.
///
/// # Errors
/// The operating system's errors, [`ErrorKind::FileTooLarge`] for more than `len_max` bytes, and
/// [`ErrorKind::InvalidData`] for UTF-16 without a mark. They do not name the path, so the caller
/// should add it.
pub fn read(path: impl AsRef<Path>, len_max: usize) -> io::Result<String> {
    let too_large = || {
        let limit = match len_max {
            _ if len_max.trailing_zeros() >= 20 => format!("{} MiB", len_max >> 20),
            _ if len_max.trailing_zeros() >= 10 => format!("{} KiB", len_max >> 10),
            _ => format!("{len_max} bytes"),
        };
        let why = format!("the file is too large: the limit is {limit}");
        io::Error::new(ErrorKind::FileTooLarge, why)
    };

    let file = File::open(path)?;
    let reported_len = match usize::try_from(file.metadata()?.len()) {
        Ok(len) if len <= len_max => len,
        _ => return Err(too_large()),
    };

    // Limit the read too, because a pipe or a device does not report its length. One byte beyond
    // the limit shows that the file is too large.
    let mut bytes = Vec::with_capacity(reported_len + 1);
    let len = file.take((len_max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    let text = if len > len_max { Err(too_large()) } else { decode(&bytes) };
    erase(bytes);
    text
}

/// Decodes `bytes` as their byte order mark says, or else as UTF-8, and tidies the result.
fn decode(bytes: &[u8]) -> io::Result<String> {
    let (decoded, ..) = encoding_rs::UTF_8.decode(bytes);
    let text = tidy(&decoded);
    if let Cow::Owned(copy) = decoded {
        erase(copy.into_bytes());
    }

    // Read as UTF-8, such a file would lose every line, some of them silently.
    if matches!(text.as_bytes(), [0, 1..=255, ..] | [1..=255, 0, ..]) {
        erase(text.into_bytes());
        let why = "it has zero bytes, as in UTF-16 without a byte order mark: save it as UTF-8";
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(text)
}

/// Overwrites `bytes`, because they may be a secret.
fn erase(mut bytes: Vec<u8>) {
    bytes.fill(0);
    std::hint::black_box(&bytes);
}

/// Copies `decoded` without invisible characters, with LF line endings, and with non-breaking
/// spaces as plain ones.
fn tidy(decoded: &str) -> String {
    let mut text = String::with_capacity(decoded.len());
    let mut follows_return = false;
    for char in decoded.chars().filter(|char| !is_invisible(*char)) {
        match char {
            '\n' if follows_return => {}
            '\r' => text.push('\n'),
            '\u{a0}' => text.push(' '),
            _ => text.push(char),
        }
        follows_return = char == '\r';
    }
    text
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs;

    use super::*;

    /// The ways in which editors and shells save `text`, each with its name.
    pub(crate) fn as_saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
        let windows = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{windows}");
        vec![
            ("as it is", text.into()),
            ("with a byte order mark", format!("\u{feff}{text}").into()),
            ("with CR LF", windows.clone().into()),
            ("with CR", text.replace('\n', "\r").into()),
            ("with the end mark of DOS", format!("{text}\u{1a}").into()),
            ("as UTF-16 LE", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
            ("as UTF-16 BE", marked.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ]
    }

    #[test]
    fn a_text_is_the_same_however_it_is_saved() {
        let text = "one\n\ntw\u{f6}\n";
        for (way, bytes) in as_saved(text) {
            assert_eq!(decode(&bytes).expect(way), text, "{way}");
        }
        assert_eq!(decode(b"# M\xfcller\none").expect("text"), "# M\u{fffd}ller\none");
    }

    #[test]
    fn utf_16_without_a_mark_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("members");
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes = Vec::from_iter("10.0.0.1:7000".encode_utf16().flat_map(order));
            fs::write(&path, bytes).expect("written");
            let error = read(&path, 1 << 10).expect_err("its encoding is unknown");
            assert!(error.to_string().contains("save it as UTF-8"), "{error}");
        }
    }

    #[test]
    fn a_file_past_the_limit_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("large");
        let file = File::create(&path).expect("created");
        file.set_len(1 << 10).expect("grown");
        assert_eq!(read(&path, 1 << 10).expect("it fits").len(), 1 << 10);
        file.set_len(300 << 20).expect("grown");
        let error = read(&path, 1 << 20).expect_err("too large");
        assert_eq!(error.to_string(), "the file is too large: the limit is 1 MiB");
        #[cfg(unix)]
        assert_eq!(read("/dev/zero", 100).expect_err("endless").kind(), ErrorKind::FileTooLarge);
    }
}
