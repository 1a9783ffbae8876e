//! The inputs that the repository keeps for each target.
//!
//! `seeds/TARGET.hex` has one input per line, in hexadecimal. `crashes/TARGET/` has one file for
//! each input that once made the target fail.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// One input from the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptInput {
    /// The path of its file, and for a seed its line number.
    pub origin: String,
    /// The bytes that the target receives.
    pub bytes: Vec<u8>,
}

/// Reads the seeds of `target` from the fuzz folder `root`. A missing file counts as empty.
///
/// # Errors
/// If the file cannot be read, or a line is not hexadecimal.
pub fn seeds(root: &Path, target: &str) -> io::Result<Vec<KeptInput>> {
    let file = seeds_file(root, target);
    let text = match fs::read_to_string(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        text => text?,
    };
    let parse = |(line, number): (&str, u32)| {
        let origin = format!("{}:{number}", file.display());
        match from_hex(line) {
            Some(bytes) => Ok(KeptInput { origin, bytes }),
            None => Err(io::Error::other(format!("{origin} is not hexadecimal"))),
        }
    };
    text.lines().zip(1..).map(parse).collect()
}

/// Reads the inputs that once made `target` fail, in the order of their names.
///
/// # Errors
/// If the folder exists and cannot be read.
pub fn crashes(root: &Path, target: &str) -> io::Result<Vec<KeptInput>> {
    let entries = match fs::read_dir(root.join("crashes").join(target)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    let read = |file: &PathBuf| {
        Ok(KeptInput { origin: file.display().to_string(), bytes: fs::read(file)? })
    };
    files.iter().map(read).collect()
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
}
