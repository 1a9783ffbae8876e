//! The inputs that the repository keeps for each target.
//!
//! `seeds/TARGET.hex` has one input per line, in hexadecimal. `crashes/TARGET.hex` has the inputs
//! that once made the target fail. Each of its lines is a name, a space and the input.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// One input from the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptInput {
    /// The path of its file, its line number, and its name if it has one.
    pub origin: String,
    /// The name of a crash. Seeds have none.
    pub name: Option<String>,
    /// The bytes that the target receives.
    pub bytes: Vec<u8>,
}

/// Reads the seeds of `target` from the fuzz folder `root`. A missing file counts as empty.
///
/// # Errors
/// If the file cannot be read, or a line is not hexadecimal.
pub fn seeds(root: &Path, target: &str) -> io::Result<Vec<KeptInput>> {
    let parse = |(origin, line): (String, String)| decode(origin, None, &line);
    lines(&seeds_file(root, target))?.into_iter().map(parse).collect()
}

/// Reads the inputs that once made `target` fail. A missing file counts as empty.
///
/// # Errors
/// If the file cannot be read, or a line is not a name and a hexadecimal input.
pub fn crashes(root: &Path, target: &str) -> io::Result<Vec<KeptInput>> {
    let parse = |(origin, line): (String, String)| match line.split_once(' ') {
        Some((name, hex)) if !name.is_empty() => {
            decode(format!("{origin} ({name})"), Some(name.to_owned()), hex)
        }
        _ => Err(io::Error::other(format!("{origin} does not begin with a name and a space"))),
    };
    lines(&crashes_file(root, target))?.into_iter().map(parse).collect()
}

/// Appends to the seeds of `target` each of `inputs` that is not among them yet.
///
/// # Errors
/// If the file cannot be read or written.
pub fn add_seeds(root: &Path, target: &str, inputs: &[Vec<u8>]) -> io::Result<()> {
    let mut all: Vec<Vec<u8>> = seeds(root, target)?.into_iter().map(|seed| seed.bytes).collect();
    for input in inputs {
        if !all.contains(input) {
            all.push(input.clone());
        }
    }
    let mut text = String::new();
    for input in all {
        for byte in input {
            write!(text, "{byte:02x}").expect("writing to a string cannot fail");
        }
        text.push('\n');
    }
    fs::create_dir_all(root.join("seeds"))?;
    fs::write(seeds_file(root, target), text)
}

fn seeds_file(root: &Path, target: &str) -> PathBuf {
    root.join("seeds").join(format!("{target}.hex"))
}

fn crashes_file(root: &Path, target: &str) -> PathBuf {
    root.join("crashes").join(format!("{target}.hex"))
}

/// Returns the position (`FILE:LINE`) and the text of each line. A missing file has no lines.
fn lines(file: &Path) -> io::Result<Vec<(String, String)>> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text?,
    };
    let locate =
        |(line, number): (&str, u32)| (format!("{}:{number}", file.display()), line.into());
    Ok(text.lines().zip(1..).map(locate).collect())
}

fn decode(origin: String, name: Option<String>, hex: &str) -> io::Result<KeptInput> {
    match from_hex(hex) {
        Some(bytes) => Ok(KeptInput { origin, name, bytes }),
        None => Err(io::Error::other(format!("{origin} is not hexadecimal"))),
    }
}

fn from_hex(line: &str) -> Option<Vec<u8>> {
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let byte = |pair: &[u8]| match *pair {
        [high, low] => u8::try_from(digit(high)? << 4 | digit(low)?).ok(),
        _ => None,
    };
    line.as_bytes().chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_added_once_and_read_back() {
        let root = tempfile::tempdir().unwrap();
        let inputs = [vec![0, 255, 16], vec![], vec![10]];
        add_seeds(root.path(), "target", &inputs[..2]).unwrap();
        add_seeds(root.path(), "target", &inputs).unwrap();
        let read = seeds(root.path(), "target").unwrap();
        assert_eq!(read.into_iter().map(|seed| seed.bytes).collect::<Vec<_>>(), inputs);
    }

    #[test]
    fn a_line_that_is_not_hexadecimal_is_named() {
        let root = tempfile::tempdir().unwrap();
        add_seeds(root.path(), "target", &[]).unwrap();
        for line in ["abc", "0g", "+1", "é"] {
            fs::write(seeds_file(root.path(), "target"), format!("00\n{line}\n")).unwrap();
            let error = seeds(root.path(), "target").unwrap_err().to_string();
            assert!(error.ends_with("target.hex:2 is not hexadecimal"), "{error}");
        }
    }

    #[test]
    fn a_crash_is_read_with_its_name_and_refused_without_one() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(crashes(root.path(), "target").unwrap(), []);
        fs::create_dir(root.path().join("crashes")).unwrap();
        let read = |text: &str| {
            fs::write(crashes_file(root.path(), "target"), text).unwrap();
            crashes(root.path(), "target").map_err(|error| error.to_string())
        };
        let kept = read("empty \nlate_ack 00ff\n").unwrap();
        assert!(kept[0].bytes.is_empty());
        assert_eq!((kept[1].name.as_deref(), &*kept[1].bytes), (Some("late_ack"), &[0, 255][..]));
        assert!(kept[1].origin.ends_with("target.hex:2 (late_ack)"), "{}", kept[1].origin);
        for (text, expected) in [
            ("00ff\n", ":1 does not begin with a name and a space"),
            (" 00ff\n", ":1 does not begin with a name and a space"),
            ("late_ack 0g\n", ":1 (late_ack) is not hexadecimal"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.ends_with(expected), "{error}");
        }
    }
}
