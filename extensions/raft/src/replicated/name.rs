//! [`GroupName`]: the name of a group in files, conditions and errors.

use std::fmt;

/// The text between the two parts of a name. Logs hold it, so it must not change.
const SEPARATOR: &str = " shard ";

/// The name of a state machine and the number of a shard, written as `kv` or `kv shard 3`.
#[derive(Clone, Copy)]
pub(crate) struct GroupName {
    pub(crate) machine: &'static str,
    pub(crate) shard: Option<u64>,
}

impl GroupName {
    /// Reads a written name. Returns `None` if it is of another state machine than `machine`.
    pub(crate) fn parse(machine: &'static str, text: &str) -> Option<Self> {
        let shard = match text.strip_prefix(machine)? {
            "" => None,
            rest => Some(rest.strip_prefix(SEPARATOR)?.parse().ok()?),
        };
        Some(Self { machine, shard })
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.machine)?;
        if let Some(shard) = self.shard {
            write!(f, "{SEPARATOR}{shard}")?;
        }
        Ok(())
    }
}

/// Writes the name in quotes.
impl fmt::Debug for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}
