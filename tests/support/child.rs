//! [`KillOnDrop`]: a child process that does not outlive its test.

use std::process::{Child, Command};

/// A child process, which is killed and reaped when this is dropped.
pub struct KillOnDrop(pub Child);

impl KillOnDrop {
    /// Starts `command`.
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
