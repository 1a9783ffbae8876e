//! Measures the latency, throughput and CPU time of one contender.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is where time is measured"
)]

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::time::{Duration, Instant};

use chinwag::Runtime;
use futures_lite::future::block_on;
use tokio::sync::oneshot;

use super::contender::Caller;
use crate::harness::process_cpu_time;

/// The warm-up lasts the measurement time divided by this number.
const WARM_UP: u32 = 4;

/// The result of a throughput measurement.
#[derive(Clone, Copy, Debug)]
pub struct Throughput {
    /// The throughput in calls per second.
    pub calls: f64,
    /// The user and system CPU time per call for both sides, in microseconds.
    pub cpu: f64,
}

/// Runs `future` as a task.
pub(crate) fn spawn<T, F>(runtime: &dyn Runtime, future: F) -> impl Future<Output = T> + use<T, F>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let (done, result) = oneshot::channel();
    runtime.spawn(Box::pin(async move {
        let _ = done.send(future.await);
    }));
    async { result.await.expect("a caller that fails ends the measurement") }
}

pub(crate) fn sequential(
    runtime: &dyn Runtime,
    mut caller: impl Caller,
    time: Duration,
) -> Vec<u64> {
    block_on(spawn(runtime, async move {
        timed(&mut caller, time / WARM_UP).await;
        timed(&mut caller, time).await
    }))
}

pub(crate) fn calls(runtime: &dyn Runtime, mut caller: impl Caller, count: usize) {
    block_on(spawn(runtime, async move {
        for _ in 0..count {
            caller.call().await;
        }
    }));
}

/// Has each caller make `count` calls, and returns the CPU time of a call in microseconds. Unlike
/// a measurement for a fixed time, it counts whole calls only, however slow they are.
pub(crate) fn cpu(
    runtime: &dyn Runtime,
    callers: impl Iterator<Item = impl Caller>,
    count: usize,
) -> f64 {
    let begun = process_cpu_time();
    let tasks = Vec::from_iter(callers.map(|mut caller| {
        spawn(runtime, async move {
            for _ in 0..count {
                caller.call().await;
            }
        })
    }));

    let calls = tasks.len() * count;
    tasks.into_iter().for_each(block_on);
    (process_cpu_time() - begun).as_secs_f64() * 1e6 / calls as f64
}

/// Calls repeatedly for `time`, at least once. Returns the latencies in nanoseconds.
async fn timed(caller: &mut impl Caller, time: Duration) -> Vec<u64> {
    let mut nanos = Vec::with_capacity(1 << 12);
    let begun = Instant::now();
    let mut at = begun;
    while nanos.is_empty() || at - begun < time {
        caller.call().await;
        let now = Instant::now();
        nanos.push(u64::try_from((now - at).as_nanos()).expect("shorter than centuries"));
        at = now;
    }
    nanos
}

/// The phases of a measurement, which its callers poll.
const WARMING: u8 = 0;
const COUNTING: u8 = 1;
const OVER: u8 = 2;

/// One call in this many is timed. It is a prime, so that every size in a cycle gets sampled.
const TIMED_EVERY: u64 = 7;

/// Calls until the phase is `OVER`. Returns the number of calls completed while `COUNTING`, and
/// sampled latencies in nanoseconds if `IS_TIMED`.
async fn repeat<const IS_TIMED: bool>(
    mut caller: impl Caller,
    phase: Arc<AtomicU8>,
) -> (u64, Vec<u64>) {
    let (mut count, mut nanos) = (0_u64, Vec::new());
    loop {
        let begun = (IS_TIMED && count % TIMED_EVERY == 1).then(Instant::now);
        caller.call().await;
        nanos.extend(begun.map(|begun| chinwag_core::time::nanos(begun.elapsed())));
        match phase.load(Relaxed) {
            WARMING => {}
            COUNTING => count += 1,
            _ => return (count, nanos),
        }
    }
}

pub(crate) fn throughput(
    runtime: &dyn Runtime,
    callers: impl Iterator<Item = impl Caller>,
    time: Duration,
) -> Throughput {
    load::<false>(runtime, callers, time).0
}

/// Returns the throughput, and the nanoseconds of one call in [`TIMED_EVERY`].
pub(crate) fn sampled(
    runtime: &dyn Runtime,
    callers: impl Iterator<Item = impl Caller>,
    time: Duration,
) -> (Throughput, Vec<u64>) {
    load::<true>(runtime, callers, time)
}

fn load<const IS_TIMED: bool>(
    runtime: &dyn Runtime,
    callers: impl Iterator<Item = impl Caller>,
    time: Duration,
) -> (Throughput, Vec<u64>) {
    let phase = Arc::new(AtomicU8::new(WARMING));
    let tasks: Vec<_> =
        callers.map(|caller| spawn(runtime, repeat::<IS_TIMED>(caller, phase.clone()))).collect();
    std::thread::sleep(time / WARM_UP);
    let (begun, cpu) = (Instant::now(), process_cpu_time());
    phase.store(COUNTING, Relaxed);
    std::thread::sleep(time);
    phase.store(OVER, Relaxed);
    let (elapsed, cpu) = (begun.elapsed(), process_cpu_time() - cpu);
    let (counts, nanos): (Vec<u64>, Vec<Vec<u64>>) = tasks.into_iter().map(block_on).unzip();
    // If no call completed, count one, which gives an upper bound on the throughput.
    let count = counts.iter().sum::<u64>().max(1) as f64;
    let (calls, cpu) = (count / elapsed.as_secs_f64(), cpu.as_secs_f64() * 1e6 / count);
    (Throughput { calls, cpu }, nanos.concat())
}

pub(crate) fn behind(
    runtime: &dyn Runtime,
    small: impl Caller,
    large: impl Iterator<Item = impl Caller>,
    time: Duration,
) -> (Vec<u64>, f64) {
    let phase = Arc::new(AtomicU8::new(COUNTING));
    let tasks: Vec<_> =
        large.map(|caller| spawn(runtime, repeat::<false>(caller, phase.clone()))).collect();
    let begun = Instant::now();
    let nanos = sequential(runtime, small, time);
    phase.store(OVER, Relaxed);
    let elapsed = begun.elapsed();
    let count: u64 = tasks.into_iter().map(|task| block_on(task).0).sum();
    (nanos, count as f64 / elapsed.as_secs_f64())
}

/// Returns the peak resident memory of this process in bytes, or `None` outside Linux.
pub(super) fn peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok().map(|kib| kib * 1_024)
}
