//! [`Process`]: a server that this benchmark has started, and the resources that it has used.

use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use crate::Result;

/// The unit of CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// A process that is killed with this value.
pub(crate) struct Process(pub(crate) Child);

impl Process {
    /// Freezes the process. Its sockets stay open.
    pub(crate) fn freeze(&self) -> Result<()> {
        let command = format!("kill -STOP {}", self.0.id());
        let status = Command::new("sh").args(["-c", &command]).status()?;
        if status.success() { Ok(()) } else { Err(format!("{command}: {status}").into()) }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _may_have_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The resources that several processes have used together.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// The bytes written to the disk.
    pub(crate) written: u64,
    pub(crate) cpu: Duration,
}

impl Usage {
    pub(crate) fn of(processes: &[Process]) -> Result<Self> {
        let mut usage = Self::default();
        for Process(child) in processes {
            let read = |file| fs::read_to_string(format!("/proc/{}/{file}", child.id()));
            let io = read("io")?;
            let stat = read("stat")?;
            let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
            usage.written += written.ok_or("the kernel counts no writes")?.parse::<u64>()?;
            // The fields `utime` and `stime` of proc_pid_stat(5).
            for ticks in stat.split(' ').skip(13).take(2) {
                usage.cpu += TICK * ticks.parse::<u32>()?;
            }
        }
        Ok(usage)
    }

    pub(crate) fn since(self, earlier: Self) -> Self {
        Self { written: self.written - earlier.written, cpu: self.cpu - earlier.cpu }
    }
}
