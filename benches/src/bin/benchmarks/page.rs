//! [`Page`]: the tables in Markdown.

use std::collections::BTreeSet;
use std::fmt::Write;

use chinwag_benches::table::{Better, Role, Table, figure};

use crate::summary;

/// A host with more load than this does something else as well.
const LOAD_MAX: f64 = 0.5;

const HEAD: &str = "# Benchmarks

<!-- benches/run generates this page, except for the section Experiments. -->

The better figure is in bold. The sections below have the methods and all other figures.

";

const LEGEND: &str = "\
    `benches/run` measures everything up to the experiments and writes this page, in about \
    half an hour (`--quick`: a few). Contenders take turns in rounds. A figure is the median \
    of its rounds, and the brackets give the median ratio to the bold row. A dash means not \
    measured. Plots show the median and the range from p10 to p90. Each method is described \
    once, at its first table. Instruction counts can be compared across runs; times depend on \
    the host.\n";

/// The heading of the page's last section, which no bench writes and every run keeps.
const EXPERIMENTS: &str = "\n## Experiments\n";

/// Tables that are folded away, so that only their title and verdict show.
const FOLDED: [&str; 13] = [
    "clock-shared",
    "clock-observe",
    "idle-datagrams",
    "join-cpu",
    "vanished-half",
    "killed-half",
    "rpc-p99",
    "rpc-one-cpu",
    "rpc-four",
    "rpc-four-cpu",
    "rpc-allocations",
    "rpc-behind-p99",
    "rpc-behind-calls",
];

/// A page that is being written.
pub(crate) struct Page {
    summary: String,
    text: String,
    /// The sentences about methods that this section has printed.
    said: BTreeSet<String>,
}

impl Page {
    pub(crate) fn new(host: &[(&str, String)], load: f64, is_quick: bool) -> Self {
        let mut text = String::new();
        if load > LOAD_MAX {
            let _ = write!(
                text,
                "\n> **Busy host.** Its load was {load:.2} before the run, so trust the ratios \
                 more than the times.\n"
            );
        }
        if is_quick {
            text.push_str("\n> **Quick run.** Measurements were short (`--quick`).\n");
        }
        let _ = write!(text, "\n## Method and hardware\n\n{LEGEND}\n| | |\n|---|---|\n");
        for (what, which) in host {
            let _ = writeln!(text, "| {what} | {which} |");
        }
        Self { summary: String::new(), text, said: BTreeSet::new() }
    }

    pub(crate) fn section(&mut self, title: &str, bench: &str) {
        self.said.clear();
        let _ = write!(
            self.text,
            "\n## {title}\n\n`cargo bench -p chinwag-benches --features peers --bench {bench}`\n"
        );
    }

    pub(crate) fn table(&mut self, table: &Table, plot: &str) {
        self.summary.push_str(&summary::rows(table));
        let _ = write!(self.text, "\n### {}\n", table.title);
        let sentences = table.about.split_inclusive(". ").map(str::trim);
        let new: Vec<&str> = sentences.filter(|it| self.said.insert((*it).to_owned())).collect();
        if !new.is_empty() {
            let _ = write!(self.text, "\n{}\n", new.join(" "));
        }
        let is_folded = FOLDED.contains(&table.id.as_str());
        if is_folded {
            self.text.push_str("\n<details><summary>Figures</summary>\n");
        }
        let _ = write!(self.text, "\n![Plot]({plot})\n\n");
        let _ = writeln!(self.text, "| {} | {} |", table.unit, table.groups.join(" | "));
        let _ = writeln!(self.text, "|---|{}", "---:|".repeat(table.groups.len()));
        for (row, contender) in table.contenders.iter().enumerate() {
            let is_base = table.base.as_ref() == Some(&contender.name);
            let name =
                if is_base { format!("**{}**", contender.name) } else { contender.name.clone() };
            let cells: Vec<String> =
                (0..table.groups.len()).map(|column| cell(table, row, column)).collect();
            let _ = writeln!(self.text, "| {name} | {} |", cells.join(" | "));
        }
        if is_folded {
            self.text.push_str("\n</details>\n");
        }
        if let Some(verdict) = verdict(table) {
            let _ = write!(self.text, "\n{verdict}\n");
        }
    }

    /// Returns the whole page, which ends with the experiments of the page that it replaces.
    pub(crate) fn finish(self, replaced: &str) -> String {
        let experiments = replaced.find(EXPERIMENTS).map_or("", |at| &replaced[at..]);
        format!("{HEAD}{}{}{}{experiments}", summary::HEAD, self.summary, self.text)
    }
}

fn cell(table: &Table, row: usize, column: usize) -> String {
    let Some(value) = table.median(row, column) else { return "–".into() };
    match table.ratio(row, column) {
        Some(ratio) if table.base.as_ref() != Some(&table.contenders[row].name) => {
            format!("{} ({}×)", figure(value), figure(ratio))
        }
        _ => figure(value),
    }
}

/// Who is ahead of chinwag, and where; nothing where nobody is compared.
fn verdict(table: &Table) -> Option<String> {
    let main = table.main()?;
    let is_peer = |row: &usize| table.contenders[*row].role == Role::Peer;
    let peers: Vec<usize> = (0..table.contenders.len()).filter(is_peer).collect();
    if peers.is_empty() {
        return None;
    }
    let ahead = peers.iter().filter_map(|&row| {
        let places = (0..table.groups.len()).filter_map(|column| {
            let ratio = table.ratio_to(row, main, column)?;
            let is_ahead = match table.better {
                Better::Lower => ratio < 1.0,
                Better::Higher => ratio > 1.0,
            };
            is_ahead.then(|| format!("{} ({}×)", table.groups[column], figure(ratio)))
        });
        let places: Vec<String> = places.collect();
        (!places.is_empty())
            .then(|| format!("{}: {}", table.contenders[row].name, places.join(", ")))
    });
    let ahead: Vec<String> = ahead.collect();
    let name = &table.contenders[main].name;
    Some(if ahead.is_empty() {
        format!("Ahead of {name}: nobody.")
    } else {
        format!("**Ahead of {name}:** {}.", ahead.join("; "))
    })
}
