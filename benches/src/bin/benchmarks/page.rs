//! [`Page`]: `benches/RESULTS.md`, with every table.

use std::collections::BTreeSet;

use chinwag_benches::table::Table;

/// A host with more load than this does something else as well.
const LOAD_MAX: f64 = 0.5;

const HEAD: &str = "\
# Benchmark results

`benches/run` writes this page, up to the experiments. `docs/benchmarks.md` has the main figures
and the method. A figure is the median of its rounds. A dash means not measured.

Brackets compare a row with the row that has none. Each round gives one ratio, and the brackets show
the median of these, which cancels noise that slows a whole round. So a ratio can differ from that
of the two figures. On a noisy host, it can even be below 1 beside the greater figure.
";

/// The heading of the page's last section, which no bench writes and every run keeps.
const EXPERIMENTS: &str = "\n## Experiments\n";

/// The benches that `benches/peers` does not have.
const WITHOUT_PEERS: [&str; 3] = ["leases", "growth", "core"];

/// A page that is being written.
pub(crate) struct Page {
    text: String,
    /// The sentences about methods that this section has printed.
    said: BTreeSet<String>,
}

impl Page {
    pub(crate) fn new(host: &[(&str, String)], load: f64, is_quick: bool) -> Self {
        let mut text = String::from(HEAD);
        if load > LOAD_MAX {
            text += &format!("\n> **Busy host.** Its load was {load:.2} before the run.\n");
        }
        if is_quick {
            text += "\n> **Quick run.** Measurements were short (`--quick`).\n";
        }
        text += "\n## Hardware\n\n| | |\n|---|---|\n";
        text.extend(host.iter().map(|(what, which)| format!("| {what} | {which} |\n")));
        Self { text, said: BTreeSet::new() }
    }

    pub(crate) fn section(&mut self, title: &str, bench: &str) {
        self.said.clear();

        let package = if WITHOUT_PEERS.contains(&bench) {
            "-p chinwag-benches"
        } else {
            "--manifest-path benches/peers/Cargo.toml"
        };
        self.text += &format!("\n## {title}\n\n`cargo bench {package} --bench {bench}`\n");
    }

    pub(crate) fn table(&mut self, table: &Table) {
        self.text += &format!("\n### {}\n", table.title);
        let sentences = table.about.split_inclusive(". ").map(str::trim);
        let new: Vec<&str> = sentences.filter(|it| self.said.insert((*it).to_owned())).collect();
        if !new.is_empty() {
            self.text += &format!("\n{}\n", new.join(" "));
        }
        self.text += &format!("\n{table}");
    }

    /// Returns the whole page, which ends with the experiments of the page that it replaces.
    pub(crate) fn finish(self, replaced: &str) -> String {
        self.text + replaced.find(EXPERIMENTS).map_or("", |at| &replaced[at..])
    }
}
