//! Tests that compare this build with bytes recorded from earlier releases
//! (`tests/upgrade/golden/README.md`).

extern crate std;

mod datagrams;
mod frames;
mod values;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Display;
use core::iter::repeat_n;
use core::time::Duration;

use crate::time::{Instant, Now, WallTime};

/// The cluster name in the bytes recorded from earlier releases.
const CLUSTER: &str = "golden";

/// The clock time at which all byte recordings of earlier releases begin.
const START: Now =
    Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_700_000_000_000_000_000) };

/// Returns the time `seconds` after [`START`].
fn after(seconds: u64) -> Now {
    let passed = Duration::from_secs(seconds);
    Now { mono: START.mono + passed, wall: START.wall + passed }
}

/// A file of expected values recorded from earlier releases, in `tests/upgrade/golden/`. Its lines
/// are `name = value`.
pub(crate) struct Golden {
    file: &'static str,
    text: String,
}

impl Golden {
    pub(crate) fn open(file: &'static str) -> Self {
        let path = format!("{}/../tests/upgrade/golden/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        Self { file, text }
    }

    fn value(&self, name: &str) -> &str {
        let value = self.text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" ="));
        value.unwrap_or_else(|| panic!("tests/upgrade/golden/{} has no `{name}`", self.file)).trim()
    }

    /// Returns the value `name` as bytes. It is written as hexadecimal words, where `61*3` means
    /// `616161`.
    fn bytes(&self, name: &str) -> Vec<u8> {
        let byte = |digits: &str| u8::from_str_radix(digits, 16).expect("two hexadecimal digits");
        let mut bytes = Vec::new();
        for word in self.value(name).split_whitespace() {
            match word.split_once('*') {
                Some((digits, count)) => {
                    bytes.extend(repeat_n(byte(digits), count.parse().expect("a count")));
                }
                None => bytes.extend((0..word.len()).step_by(2).map(|at| byte(&word[at..at + 2]))),
            }
        }
        bytes
    }

    /// Asserts that `value`, as text, equals the recorded value `name`.
    #[track_caller]
    pub(crate) fn assert(&self, name: &str, value: impl Display) {
        assert_eq!(
            value.to_string(),
            self.value(name),
            "`{name}` of tests/upgrade/golden/{}",
            self.file
        );
    }

    /// Asserts that `bytes` equal the recorded bytes `name`.
    #[track_caller]
    fn assert_bytes(&self, name: &str, bytes: &[u8]) {
        assert_eq!(bytes, self.bytes(name), "`{name}` of tests/upgrade/golden/{}", self.file);
    }
}
