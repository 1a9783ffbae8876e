//! The programs of the last release that break on purpose.

/// A break, and the edit with which a user mends it.
pub struct Break {
    /// The program's module: its page, and the number of its block there.
    pub program: &'static str,
    /// Words of the upgrade step, which the changelog's first section must contain.
    pub step: &'static str,
    /// The text that the step replaces.
    pub old: &'static str,
    pub new: &'static str,
}

pub const BREAKS: &[Break] = &[];
