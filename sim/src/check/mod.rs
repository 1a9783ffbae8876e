//! The test harness for your own services. It runs a *story* (an async test function) in a *world*
//! (a simulated cluster), once for each of many seeds.
//!
//! ```
//! # use front_door as chinwag;
//! use chinwag::sim::{Chaos, Process, Supervisor, check, secs};
//!
//! async fn run(process: Process<()>) -> std::io::Result<()> {
//!     process.disk().write("state", "started")?;
//!     process.ready(());
//!     process.terminated().await;
//!     Ok(())
//! }
//!
//! check(0..3, |world| async move {
//!     world.chaos(Chaos::lasting(secs(30)));
//!     world.processes(3, Supervisor::restarting_after(secs(1)), run).await;
//!     world.run_for(secs(30)).await; // invariants hold at every step
//!     world.calm().converges_within(secs(60)).await;
//! });
//! ```
//!
//! Environment variables override the arguments. `SIM_SEEDS=A..B` chooses the seeds, and
//! `SIM_JOBS=N` the number of threads. `SIM_TWICE=all` runs every seed twice to check that it is
//! deterministic. `SIM_REPLAY=TOKEN` repeats one failing run from the token that it printed.
//! `SIM_HASHES=FILE` appends the trace hash of each seed to a file.
//!
//! The report of a failure shows a repeated line at most three times. If several calls fail in the
//! same way, it counts them and shows only the last. Lines that are logged inside `spawn_blocking`
//! have no seed, host or time, and reach only a global `tracing` subscriber.
//!
//! The seed, host and time in a log line come from a span with the target `chinwag_sim`. If your
//! subscriber filters by target, allow that target.
//!
//! Before it reports a failing run, the simulator *shrinks* the run: it removes each fault that the
//! failure does not need. The report marks a necessary fault with `it needs`. It marks a fault with
//! `it has` if the simulator has not tried to remove that fault. A replay does not shrink, so it
//! shows `it has`. So can a run whose shrinking has stopped at its limit of a minute or 150 runs.
//!
//! Shrinking also tries to switch off each of the following sources of randomness. The report lists
//! the sources that are still on after the words `by chance it needs`, or `by chance it has`.
//!
//! | source | what it decides |
//! |---|---|
//! | `network` | the jitter of packets, and the random effects of link faults |
//! | `tasks` | the order in which woken tasks run, and their stalls |
//! | `splits` | the number of bytes that each read or write transfers |
//! | `nodes` | early wake-ups, the order of events after a pause, whether a crash is a power cut, the time of a sync, and the data that a disk loses |
//! | `story` | the results of the test's own calls of `world.choose` |
//!
//! A token is a bare seed such as `17`, which repeats the whole run of that seed. A shrunk run has
//! the token `SEED.FAULTS[.calm-KINDS].v4`. `FAULTS` is `none`, `all`, or the numbers of the faults
//! that shrinking has kept. A story's faults are numbered in order, and random ones from 1000. In
//! `0-3h2w1`, fault 3 is halved twice and has its weaker form 1. `KINDS` are the sources of
//! randomness that are off: `network`, `tasks`, `splits`, `nodes` and `story`.
//!
//! A token repeats a run only on the code that has printed it. `17.v4` is the same as `17`. A
//! shrunk token without `.v4` is refused.

mod at;
mod attacker;
mod chaos;
mod coverage;
mod handles;
mod hosts;
mod names;
mod outcome;
mod points;
mod processes;
mod report;
mod seeds;
mod shrink;
mod slow_seed;
mod starts;
mod story;
mod token;
mod tolerate;
mod world;

pub use at::{At, ClockChange, step, step_back};
pub use handles::Handles;
pub use processes::Process;
pub use seeds::{check, check_bytes, check_bytes_isolated};
pub use world::{Calm, World, millis, secs};

pub use crate::checker::finding::Finding;
pub use crate::node::{Captured, Moment, Supervisor};
