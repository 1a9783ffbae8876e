//! [`Sample`] records the resource usage of the process, and [`faults`] checks it for growth.

use std::fmt;
use std::fs;
use std::io;

/// The number of initial rounds that are ignored, because pools and tables are still growing.
const WARM_UP: usize = 1;
/// The minimum number of samples after the warm-up: two for each third of the run.
const SAMPLES_MIN: usize = 6;

/// The activity of one round, and the resource usage at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sample {
    /// The time since the start of the run.
    pub(super) seconds: u64,
    /// The numbers of nodes that started, were dropped and left in the round.
    pub(super) started: u64,
    pub(super) dropped: u64,
    pub(super) left: u64,
    /// The numbers of calls in the round that succeeded and that failed. Calls to a peer that has
    /// gone are expected to fail.
    pub(super) calls: u64,
    pub(super) calls_failed: u64,
    pub(super) tasks: u64,
    pub(super) descriptors: u64,
    pub(super) threads: u64,
    pub(super) memory_kib: u64,
}

impl Sample {
    pub(super) const HEADER: &str = "      s  started  dropped  left    calls  failed | \
                                     tasks  descriptors  threads  memory KiB";

    /// Fills in descriptors, threads and memory from `/proc/self`.
    pub(super) fn with_system(self) -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            let number = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
            number.ok_or_else(|| io::Error::other(format!("/proc/self/status has no {name}")))
        };
        // The descriptor that reads the folder is one of those it lists.
        let descriptors = fs::read_dir("/proc/self/fd")?.count() as u64 - 1;
        Ok(Self { descriptors, threads: field("Threads")?, memory_kib: field("VmRSS")?, ..self })
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seconds, started, dropped, left, calls, calls_failed, .. } = self;
        let Self { tasks, descriptors, threads, memory_kib, .. } = self;
        write!(
            f,
            "{seconds:>7}  {started:>7}  {dropped:>7}  {left:>4}  {calls:>7}  {calls_failed:>6} | "
        )?;
        write!(f, "{tasks:>5}  {descriptors:>11}  {threads:>7}  {memory_kib:>10}")
    }
}

/// A measured resource, and the allowed growth of its median from `before`.
struct Gauge {
    name: &'static str,
    of: fn(&Sample) -> u64,
    may_grow: fn(before: u64) -> u64,
}

const GAUGES: [Gauge; 4] = [
    Gauge { name: "tasks", of: |sample| sample.tasks, may_grow: |_| 0 },
    Gauge { name: "descriptors", of: |sample| sample.descriptors, may_grow: |_| 0 },
    Gauge { name: "threads", of: |sample| sample.threads, may_grow: |_| 4 },
    Gauge {
        name: "memory in KiB",
        of: |sample| sample.memory_kib,
        may_grow: |before| before / 10 + 8 * 1_024,
    },
];

/// Returns a message for each violation of the criteria in the parent module's documentation.
pub(super) fn faults(samples: &[Sample]) -> Vec<String> {
    let counted = samples.get(WARM_UP..).unwrap_or_default();
    if counted.len() < SAMPLES_MIN {
        let had = samples.len();
        let wanted = WARM_UP + SAMPLES_MIN;
        return vec![format!("too short to tell: {had} rounds of the {wanted} that it takes")];
    }
    let third = counted.len() / 3;
    let first = &counted[..third];
    let last = &counted[counted.len() - third..];
    let mut faults = Vec::new();
    for Gauge { name, of, may_grow } in GAUGES {
        let before = median(first, of);
        let after = median(last, of);
        let limit = before + may_grow(before);
        if after > limit {
            faults.push(format!(
                "not flat: {name} grew from {before} to {after}; {limit} is the limit"
            ));
        }
    }
    if let Some(idle) = counted.iter().find(|sample| sample.calls == 0) {
        faults.push(format!("no call was answered in the round that ended at {} s", idle.seconds));
    }
    faults
}

/// Returns the median, or the higher of the two middle values for an even count.
fn median(samples: &[Sample], of: fn(&Sample) -> u64) -> u64 {
    let mut values: Vec<u64> = samples.iter().map(of).collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests;
