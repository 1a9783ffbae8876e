//! [`Plan`]: which cells are measured, and in which order.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::orders::{self, Shape};
use super::tables::{Metric, Report};
use super::{Contender, Kind, Peers, Row, SIZES, balanced, taught};
use crate::table::Table;

/// The sizes of the small and the large calls in [`Contender::behind`].
const BEHIND: (usize, usize) = (SIZES[0], SIZES[3]);

/// A part of the measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Latency,
    One,
    Four,
    Behind,
    Allocations,
    Memory,
    Mesh,
    Balanced,
    Taught,
    Orders,
}

impl Part {
    const EVERY: [(&str, Self); 10] = [
        ("latency", Self::Latency),
        ("one", Self::One),
        ("four", Self::Four),
        ("behind", Self::Behind),
        ("allocations", Self::Allocations),
        ("memory", Self::Memory),
        ("mesh", Self::Mesh),
        ("balanced", Self::Balanced),
        ("taught", Self::Taught),
        ("orders", Self::Orders),
    ];

    /// Whether it is measured in this process, in rounds, for each size.
    fn is_of_size(self) -> bool {
        matches!(self, Self::Latency | Self::One | Self::Four)
    }
}

/// A selection of contenders, sizes and parts. An empty list selects all of its kind.
#[derive(Clone, Debug, Default)]
pub(super) struct Only {
    /// The names of the contenders.
    kinds: Vec<&'static str>,
    sizes: Vec<usize>,
    parts: Vec<Part>,
}

impl Only {
    /// Reads words such as `32,1k,typed,one`.
    ///
    /// # Errors
    /// A word is unknown. The message lists the valid words.
    pub(super) fn parse(words: &str, peers: &Peers) -> Result<Self, String> {
        let mut only = Self::default();
        for word in words.split(',').filter(|word| !word.is_empty()) {
            let size = every_size()
                .into_iter()
                .find(|size| short(*size) == word || size.to_string() == word);
            let part = Part::EVERY.into_iter().find(|(name, _)| *name == word);
            match (peers.kind_named(word), size, part) {
                (Some(kind), ..) => only.kinds.push(kind.name),
                (_, Some(size), _) => only.sizes.push(size),
                (.., Some((_, part))) => only.parts.push(part),
                _ => return Err(format!("{word:?} is none of: {}", Self::words(peers).join(" "))),
            }
        }
        Ok(only)
    }

    fn words(peers: &Peers) -> Vec<String> {
        let kinds = peers.every_kind().map(|kind| kind.name.to_owned());
        let parts = Part::EVERY.into_iter().map(|(name, _)| name.to_owned());
        kinds.chain(every_size().into_iter().map(short)).chain(parts).collect()
    }

    fn has(&self, part: Part) -> bool {
        self.parts.is_empty() || self.parts.contains(&part)
    }

    fn has_size(&self, size: usize) -> bool {
        self.sizes.is_empty() || self.sizes.contains(&size)
    }

    fn sizes(&self) -> Vec<usize> {
        SIZES.into_iter().filter(|size| self.has_size(*size)).collect()
    }
}

fn every_size() -> BTreeSet<usize> {
    SIZES.into_iter().chain(balanced::SIZES).chain(orders::SIZES).collect()
}

/// Formats a size as on the command line.
fn short(size: usize) -> String {
    match size {
        0..1_024 => size.to_string(),
        1_024..1_048_576 => format!("{}k", size >> 10),
        _ => format!("{}m", size >> 20),
    }
}

/// What to measure, how often and for how long.
pub(super) struct Plan {
    /// The rows of other projects.
    pub(super) peers: Peers,
    /// The number of rounds. Each round measures every contender in every cell.
    pub(super) rounds: usize,
    /// How long a cell is measured; three times as long with the largest payload.
    pub(super) time: Duration,
    /// The selection of what is measured.
    pub(super) only: Only,
    /// Whether to omit the baseline when other contenders are selected, for profiling.
    pub(super) is_alone: bool,
    /// The program that measures one contender in a process of its own.
    pub(super) child: PathBuf,
    /// Whether to print progress.
    pub(super) is_verbose: bool,
}

impl Plan {
    /// Runs the measurements and returns their tables.
    pub(super) fn run(&self) -> Vec<Table> {
        let kinds = self.kinds();
        let mut report = Report::new();
        if Part::EVERY
            .into_iter()
            .any(|(_, part)| (part.is_of_size() || part == Part::Behind) && self.only.has(part))
        {
            let contenders: Vec<(Kind, Box<dyn Contender>)> =
                kinds.iter().map(|kind| (*kind, (kind.start)())).collect();
            for round in 0..self.rounds {
                self.round(round, &contenders, &mut report);
            }
        }
        for kind in kinds.into_iter().filter(|kind| kind.has_answers) {
            self.in_children(kind, &mut report);
        }
        if self.only.has(Part::Memory) {
            report.add_lone_node(self.child(&["lone-node"])[0] / 1e3);
        }
        if self.only.has(Part::Mesh) {
            self.meshes(&mut report);
        }
        if self.only.has(Part::Balanced) {
            self.balanced(&mut report);
        }
        if self.only.has(Part::Taught) {
            self.taught(&mut report);
        }
        if self.only.has(Part::Orders) {
            self.orders(&mut report);
        }
        report.into_tables()
    }

    fn orders(&self, report: &mut Report) {
        self.say("orders");
        let contenders = start(orders::ROWS.iter().chain(self.peers.orders));

        for size in orders::SIZES.into_iter().filter(|size| self.only.has_size(*size)) {
            // The count gives a similar duration at every size.
            let count = (self.time.as_millis() as usize * 4_096 / (size + 4_096)).max(2);
            for shape in Shape::EVERY {
                // The first calls open the connections, and fill the pools of buffers.
                contenders.iter().for_each(|(_, measure)| _ = measure(shape, size, 1));
                for round in 0..self.rounds {
                    let (before, after) = contenders.split_at(round % contenders.len());
                    for (row, measure) in after.iter().chain(before) {
                        report.add_order(row, shape, size, measure(shape, size, count));
                    }
                }
            }
        }
    }

    fn balanced(&self, report: &mut Report) {
        self.say("balanced calls");
        let mut contenders = start(balanced::ROWS.iter().chain(self.peers.balanced));
        // The first calls open the connections.
        contenders.iter().for_each(|(_, running)| running.calls(SIZES[0], 100));
        for _ in 0..self.rounds {
            for size in balanced::SIZES.into_iter().filter(|size| self.only.has_size(*size)) {
                for (row, running) in &contenders {
                    report.add_balanced(row, size, running.throughput(size, 1, 2 * self.time));
                }
            }
            contenders.rotate_left(1);
        }
    }

    fn taught(&self, report: &mut Report) {
        self.say("taught calls");
        let mut contenders = start(taught::ROWS.iter().chain(self.peers.taught));
        // The first calls open the connections.
        contenders.iter().for_each(|(_, running)| running.calls(taught::SIZE, 100));

        for _ in 0..self.rounds {
            for (row, running) in &contenders {
                let throughput = running.throughput(taught::SIZE, 1, 2 * self.time);
                let (lone_latency, _) = percentiles(running.sequential(taught::SIZE, self.time));
                report.add_taught(row, throughput, lone_latency);
            }
            contenders.rotate_left(1);
        }
    }

    fn meshes(&self, report: &mut Report) {
        self.say("meshes");
        let time = self.time * 10;
        let meshes = start(self.peers.every_mesh());
        // The first load opens the connections.
        meshes.iter().for_each(|(_, nodes)| drop(nodes.mixed(self.time)));
        for (mesh, nodes) in (0..self.rounds).flat_map(|_| &meshes) {
            let (throughput, nanos) = nodes.mixed(time);
            report.add_mesh(mesh, Metric::MeshCalls, throughput.calls);
            if !nanos.is_empty() {
                report.add_mesh(mesh, Metric::MeshP99, percentiles(nanos).1);
            }
        }
        for mesh in self.peers.every_mesh() {
            for bytes in self.child(&["mesh", mesh.label, &time.as_millis().to_string()]) {
                report.add_mesh(mesh, Metric::MeshMemory, bytes / 1e6);
            }
        }
    }

    fn kinds(&self) -> Vec<Kind> {
        let named = &self.only.kinds;
        let is_wanted = |kind: &Kind| {
            let is_baseline = kind.name == Kind::FLOOR.name && !self.is_alone;
            is_baseline || named.is_empty() || named.contains(&kind.name)
        };
        self.peers.every_kind().filter(is_wanted).collect()
    }

    /// Measures every cell once. The first contender rotates between rounds.
    fn round(&self, round: usize, contenders: &[(Kind, Box<dyn Contender>)], report: &mut Report) {
        self.say(&format!("round {} of {}", round + 1, self.rounds));
        let begin = round % contenders.len();
        let (before, after) = contenders.split_at(begin);
        for size in self.only.sizes() {
            let time = self.time(size);
            for (_, part) in Part::EVERY {
                for (kind, contender) in after.iter().chain(before) {
                    let applies = match part {
                        Part::Latency => kind.has_answers,
                        _ => kind.is_multiplexed,
                    };
                    if applies && self.only.has(part) && part.is_of_size() {
                        measure(part, &**contender, size, time, &mut |metric, value| {
                            report.add(*kind, metric, size, value);
                        });
                    }
                }
            }
        }
        for (kind, contender) in after.iter().chain(before) {
            if kind.is_multiplexed && kind.has_answers && self.only.has(Part::Behind) {
                let (small, large) = BEHIND;
                let (nanos, calls) = contender.behind(small, large, self.time(large));
                let (p50, p99) = percentiles(nanos);
                report.add(*kind, Metric::BehindP50, small, p50);
                report.add(*kind, Metric::BehindP99, small, p99);
                report.add(*kind, Metric::BehindCalls, large, calls);
            }
        }
    }

    fn time(&self, size: usize) -> Duration {
        if size == SIZES[3] { self.time * 3 } else { self.time }
    }

    fn in_children(&self, kind: Kind, report: &mut Report) {
        if self.only.has(Part::Allocations) {
            self.say(&format!("allocations of {}", kind.name));
            for size in self.only.sizes() {
                // The count gives a similar duration at every size, and is high enough to hide a
                // warm pool's remaining allocations.
                let count =
                    (self.time.as_millis() as usize * 20 * SIZES[1] / size.max(SIZES[1])).max(20);
                let numbers =
                    self.child(&["allocations", kind.name, &size.to_string(), &count.to_string()]);
                report.add(kind, Metric::Allocations, size, numbers[0]);
                report.add(kind, Metric::Allocated, size, numbers[1]);
            }
        }
        if self.only.has(Part::Memory) && kind.is_multiplexed {
            self.say(&format!("memory of {}", kind.name));
            let numbers =
                self.child(&["memory", kind.name, &(self.time * 3).as_millis().to_string()]);
            for bytes in numbers {
                report.add(kind, Metric::Memory, SIZES[3], bytes / 1e6);
            }
        }
    }

    /// Runs the child process, and returns the numbers that it prints.
    fn child(&self, args: &[&str]) -> Vec<f64> {
        run(&self.child, args)
            .unwrap_or_else(|error| panic!("{} {args:?}: {error}", self.child.display()))
    }

    #[expect(clippy::print_stderr, reason = "a bench says what it does")]
    fn say(&self, what: &str) {
        if self.is_verbose {
            eprintln!("{what}");
        }
    }
}

/// Starts the servers of each row.
fn start<T>(rows: impl Iterator<Item = &'static Row<T>>) -> Vec<(&'static Row<T>, T)> {
    rows.map(|row| (row, (row.start)())).collect()
}

fn run(program: &Path, args: &[&str]) -> Result<Vec<f64>, String> {
    let output = Command::new(program).args(args).output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let text = String::from_utf8(output.stdout).map_err(|error| error.to_string())?;
    text.split_whitespace()
        .map(|word| word.parse().map_err(|_| format!("printed {text:?}")))
        .collect()
}

fn measure(
    part: Part,
    contender: &dyn Contender,
    size: usize,
    time: Duration,
    add: &mut dyn FnMut(Metric, f64),
) {
    let (connections, calls, cpu) = match part {
        Part::Latency => {
            let (p50, p99) = percentiles(contender.sequential(size, time));
            add(Metric::P50, p50);
            add(Metric::P99, p99);
            return;
        }
        Part::One => (1, Metric::OneCalls, Metric::OneCpu),
        _ => (super::CONNECTIONS, Metric::FourCalls, Metric::FourCpu),
    };
    let throughput = contender.throughput(size, connections, time);
    add(calls, throughput.calls);
    add(cpu, throughput.cpu);
}

/// Returns the 50th and 99th percentiles in microseconds. `nanos` must not be empty.
fn percentiles(mut nanos: Vec<u64>) -> (f64, f64) {
    nanos.sort_unstable();
    let at = |hundredths: usize| nanos[(nanos.len() - 1) * hundredths / 100] as f64 / 1e3;
    (at(50), at(99))
}
