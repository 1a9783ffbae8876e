//! [`KillOnDrop`]: a child process that does not outlive its test, and faults for it.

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

/// The arguments with which `sh` becomes the program that follows them. The program then gets
/// errors from [`set_disk_full`], and not a fatal signal.
pub const WITH_FILLABLE_DISK: [&str; 2] = ["-c", r#"trap '' XFSZ; exec "$0" "$@""#];

/// Returns a command that starts `program`, on Linux [`WITH_FILLABLE_DISK`].
pub fn command_with_fillable_disk(program: &str) -> Command {
    if !cfg!(target_os = "linux") {
        return Command::new(program);
    }
    let mut command = Command::new("sh");
    command.args(WITH_FILLABLE_DISK).arg(program);
    command
}

/// Makes every write of the process `pid` to a file fail, or ends that.
#[cfg(target_os = "linux")]
pub fn set_disk_full(pid: u32, is_full: bool) {
    let limit = if is_full { "--fsize=0:" } else { "--fsize=unlimited:" };
    let status = Command::new("prlimit").args(["--pid", &pid.to_string(), limit]).status();
    assert!(status.expect("`prlimit` of util-linux runs").success());
}
