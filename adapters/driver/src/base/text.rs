//! Tolerant reading of text files and lists that people edit, and atomic writing of files.
//!
//! Secrets, keyrings, certificates, member files and fault plans are all read by [`read`].

use std::borrow::Cow;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::Path;

use chinwag_core::excerpt;

/// The quotation marks that shells, files and word processors leave in a value.
pub(crate) const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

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
/// let seeds: Vec<_> = chinwag::text::seeds("db-1:7000, db-2:7000 [::1]:7000,").collect();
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
/// assert_eq!(chinwag::text::printable("a\u{1b}[2Jb\n"), "a\u{fffd}[2Jb\u{fffd}");
/// ```
pub fn printable(text: &str) -> String {
    let is_unsafe = |char: char| {
        char.is_control()
            || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}')
            || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.replace(is_unsafe, "\u{fffd}")
}

/// Returns a warning if a cluster's name has characters that a shell or a file has probably added.
#[doc(hidden)]
pub fn cluster_warning(name: &str) -> Option<String> {
    let quoted = excerpt(name);
    if name.contains(char::REPLACEMENT_CHARACTER) {
        return Some(format!(
            "the cluster name {quoted:?} has a character that could not be decoded: save the file \
             that holds it as UTF-8"
        ));
    }
    let bare = trim(name).trim_matches(QUOTES);
    (bare != name || name.contains(char::is_control)).then(|| {
        format!(
            "the cluster name {quoted:?} has white space, quotes or invisible characters, and they \
             count: nodes whose name lacks them are in another cluster"
        )
    })
}

/// Returns a warning for each seed in `list` that has a character which no host name has, such as
/// a stray quote. That is no error, because a node can still join through its other seeds.
#[doc(hidden)]
pub fn seed_warnings(list: &str) -> impl Iterator<Item = String> {
    seeds(list).filter_map(|seed| {
        let (host, _port) = seed.rsplit_once(':')?;
        let stray =
            host.chars().find(|char| !char.is_alphanumeric() && !"-._:[]".contains(*char))?;
        let kind = if QUOTES.contains(&stray) { "quote" } else { "character" };
        let seed = excerpt(seed);
        Some(format!(
            "the seed {seed:?} has the stray {kind} {stray:?}, so its host will not be found"
        ))
    })
}

/// Returns a warning for each setting that is zero. An entry has the setting's name, whether it is
/// zero, and the effect of a zero.
#[doc(hidden)]
pub fn zero_warnings(settings: &[(&str, bool, &str)]) -> Vec<String> {
    let mut warnings = Vec::new();
    for &(name, is_zero, effect) in settings {
        if is_zero {
            warnings.push(format!("`{name}` is zero, which does not turn it off: {effect}"));
        }
    }
    warnings
}

/// Atomically replaces the file at `path` with one that contains `text`. On Unix the new file has
/// the permissions `mode`, less the umask.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    // Remove a temporary file left by a crash, which would keep its old permissions.
    let _missing = fs::remove_file(&fresh);
    write_new(fresh.as_ref(), text, mode)?;
    fs::rename(&fresh, path)?;
    sync_folder_of(path)
}

/// Syncs the directory that holds `path`, so that the file's new name survives a power cut.
///
/// It does nothing where that is impossible: on systems other than Unix, on a file system that
/// cannot sync directories, and in a directory that the process may not read. A power cut can undo
/// the name there.
///
/// # Errors
/// The operating system's other errors. They do not name the path.
pub fn sync_folder_of(path: &Path) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    if !cfg!(unix) {
        return Ok(());
    }
    let folder = path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
    match File::open(folder).and_then(|folder| folder.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => {
            Ok(())
        }
        synced => synced,
    }
}

/// Creates a file with `text` and syncs it to disk. Fails if the file exists. Permissions are as
/// for [`replace`].
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has modes"))]
pub(crate) fn write_new(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.write(true).create_new(true).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
pub(crate) mod tests {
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

    /// procfs refuses to sync a directory, as some shared folders do.
    #[cfg(target_os = "linux")]
    #[test]
    fn only_a_folder_that_cannot_be_synced_is_tolerated() {
        let refusal = File::open("/proc").and_then(|it| it.sync_all()).expect_err("refused");
        assert_eq!(refusal.kind(), ErrorKind::InvalidInput);
        sync_folder_of(Path::new("/proc/version")).expect("tolerated");
        sync_folder_of(Path::new("in the working directory")).expect("synced");
        let error = sync_folder_of(Path::new("no such folder/file")).expect_err("missing");
        assert_eq!(error.kind(), ErrorKind::NotFound);
    }

    #[test]
    fn only_stray_characters_in_a_seed_cause_a_warning() {
        assert_eq!(seed_warnings("db-1.shop_eu.:1, [::1]:2 10.0.0.1:3").count(), 0);
        assert_eq!(seed_warnings("\"a:1, a':1, “a:1, $HOST:1, seeds=a:1").count(), 5);
    }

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
