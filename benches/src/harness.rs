//! [`Harness`]: measures operations with criterion, and puts its samples into tables.
//!
//! Work on one thread is measured in that thread's CPU time, so other processes disturb it only
//! through the caches.

use std::time::Duration;

use clap::Parser;
use cpu_time::{ProcessTime, ThreadTime};
use criterion::Criterion;

use crate::args::Common;
use crate::table::{Role, Table};

#[derive(Parser)]
#[command(about = "Operations, measured by criterion")]
struct Args {
    /// Measures only cases whose `TABLE/ROW/COLUMN` matches this regular expression
    filter: Option<String>,
    /// Saves the results under this name
    #[arg(long)]
    save_baseline: Option<String>,
    /// Compares with the results of this name, and not with the last run
    #[arg(long, conflicts_with = "save_baseline")]
    baseline: Option<String>,
    #[command(flatten)]
    common: Common,
}

/// Criterion, set up for short measurements.
pub struct Harness {
    /// `None` with `--test`, which runs each case once.
    criterion: Option<Criterion>,
    samples: usize,
}

impl Harness {
    /// Reads the command line.
    pub fn from_args() -> (Common, Self) {
        let Args { filter, save_baseline, baseline, common } = Args::parse();
        let (samples, millis) = if common.quick { (10, 50) } else { (20, 300) };
        let criterion = (!common.test).then(|| {
            let criterion = Criterion::default()
                .sample_size(samples)
                .nresamples(10_000)
                .warm_up_time(Duration::from_millis(millis / 3))
                .measurement_time(Duration::from_millis(millis))
                .without_plots()
                .with_filter(filter.unwrap_or_default());
            match baseline {
                Some(name) => criterion.retain_baseline(name, false),
                None => criterion.save_baseline(save_baseline.unwrap_or_else(|| "base".into())),
            }
        });
        (common, Self { criterion, samples })
    }

    /// Adds each entrant's nanoseconds per iteration, divided by `by`, to the column `group`.
    pub fn measure(&mut self, table: &mut Table, group: &str, entrants: Vec<Entrant<'_>>, by: f64) {
        for mut entrant in entrants {
            let mut nanos = Vec::new();
            let mut run = |count: u64| {
                let took = (entrant.run)(count);
                nanos.push(took.as_nanos() as f64 / count as f64 / by);
                took
            };
            if let Some(criterion) = &mut self.criterion {
                let id = format!("{}/{}/{group}", table.id, entrant.name);
                criterion.bench_function(&id, |bencher| bencher.iter_custom(&mut run));
            } else {
                run(1);
            }
            // The runs before the samples are the warm-up.
            let samples = nanos.split_off(nanos.len().saturating_sub(self.samples));
            table.add(entrant.role, &entrant.name, group, samples);
        }
    }
}

/// A row of a table, and the operation that it measures.
pub struct Entrant<'a> {
    name: String,
    role: Role,
    /// Runs a number of iterations, and returns their time without that of their preparation.
    run: Box<dyn FnMut(u64) -> Duration + 'a>,
}

impl<'a> Entrant<'a> {
    /// Returns an entrant whose iterations are timed together, in the CPU time of this thread.
    pub fn new(role: Role, name: &str, mut iteration: impl FnMut() + 'a) -> Self {
        Self::timed(role, name, move |count| {
            let begun = cpu_time();
            for _ in 0..count {
                iteration();
            }
            cpu_time() - begun
        })
    }

    /// Returns an entrant that runs and times its iterations itself.
    pub fn timed(role: Role, name: &str, run: impl FnMut(u64) -> Duration + 'a) -> Self {
        Self { name: name.into(), role, run: Box::new(run) }
    }
}

/// CPU time of this thread, user and system.
pub fn cpu_time() -> Duration {
    ThreadTime::now().as_duration()
}

/// CPU time of all threads of this process, user and system.
pub fn process_cpu_time() -> Duration {
    ProcessTime::now().as_duration()
}

/// Times `iteration` on inputs from `prepare`, whose time does not count.
pub fn prepared<T>(
    count: u64,
    mut prepare: impl FnMut() -> T,
    mut iteration: impl FnMut(&T),
) -> Duration {
    // A batch is large enough to hide the cost of the clock, and small enough to stay in the cache.
    const BATCH: u64 = 64;
    let mut took = Duration::ZERO;
    let mut left = count;
    let mut batch = Vec::new();
    while left > 0 {
        batch.clear();
        batch.extend((0..left.min(BATCH)).map(|_| prepare()));
        left -= batch.len() as u64;
        let begun = cpu_time();
        batch.iter().for_each(&mut iteration);
        took += cpu_time() - begun;
    }
    took
}
