//! Writes `benches/RESULTS.md`, its plots and the tables of `docs/benchmarks.md` from the benches'
//! JSON files. `benches/run` calls it.

mod digest;
mod host;
mod page;
mod plot;

use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use chinwag_benches::table::{Table, Tables};
use clap::Parser;

use crate::page::Page;

#[derive(Parser)]
#[command(about = "Makes the page of benchmarks of what the benches have written")]
struct Args {
    /// The folder in which each bench has written NAME.json
    #[arg(long)]
    from: PathBuf,
    /// The page with all tables; its plots go to the folder `plots` beside it
    #[arg(long)]
    page: PathBuf,
    /// A page whose marked tables are replaced
    #[arg(long)]
    digest: Option<PathBuf>,
    /// When the run began
    #[arg(long)]
    began: String,
    /// The host's load before it began
    #[arg(long)]
    load: f64,
    /// Whether it was the short run
    #[arg(long)]
    quick: bool,
}

/// Benches in the order of the page, and what is said of them.
const BENCHES: [(&str, &str); 13] = [
    ("clock", "Clocks"),
    ("membership", "Membership"),
    ("detection", "Failure detection"),
    ("rpc", "Calls"),
    ("network", "Distance and sick members"),
    ("secure", "Encryption"),
    ("sim", "The simulator"),
    ("store", "The store"),
    ("leases", "Leases"),
    ("share", "The registry and topics"),
    ("growth", "Growth"),
    ("core", "Operations of the core"),
    ("instructions", "Instructions"),
];

/// The tables whose plots `docs/benchmarks.md` shows.
const PLOTTED: [&str; 6] =
    ["vanished-all", "idle-bytes", "rpc-one", "store-puts", "leases-failover", "join-time"];

/// The prefixes of the ids of tables that hold counts, sizes or virtual time. All other tables
/// depend on real time.
const NOT_TIMED: [&str; 19] = [
    "membership-heap",
    "idle-bytes",
    "idle-datagrams",
    "join-time",
    "join-bytes",
    "vanished-",
    "killed-",
    "outage-",
    "loss-",
    "rpc-alloc",
    "rpc-memory",
    "node-heap",
    "mesh-memory",
    "secure-memory",
    "leases-",
    "share-news",
    "share-idle",
    "share-heap",
    "instructions",
];

#[expect(clippy::print_stderr, reason = "what is wrong is reported")]
fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("benchmarks: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> io::Result<()> {
    let plots = args.page.with_file_name("plots");
    let mut page = Page::new(&host::describe(&args.began, args.load), args.load, args.quick);
    fs::create_dir_all(&plots)?;
    // The plot of a removed table must not pass for one of this run.
    for entry in fs::read_dir(&plots)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "svg") {
            fs::remove_file(path)?;
        }
    }
    let mut tables = Vec::new();
    for (bench, title) in BENCHES {
        let path = args.from.join(format!("{bench}.json"));
        if !path.exists() {
            continue;
        }
        page.section(title, bench);
        for mut table in Tables::read(&path)?.tables {
            if !has_numbers(&table) {
                continue;
            }
            table.is_noisy = !NOT_TIMED.iter().any(|prefix| table.id.starts_with(prefix));
            if PLOTTED.contains(&&*table.id) {
                let plot = plot::draw(&table).map_err(io::Error::other)?;
                fs::write(plots.join(format!("{}.svg", table.id)), plot)?;
            }
            page.table(&table);
            tables.push(table);
        }
    }
    let replaced = match fs::read_to_string(&args.page) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    fs::write(&args.page, page.finish(&replaced))?;
    let Some(path) = &args.digest else { return Ok(()) };
    fs::write(path, digest::refresh(&fs::read_to_string(path)?, &tables).map_err(io::Error::other)?)
}

fn has_numbers(table: &Table) -> bool {
    table
        .contenders
        .iter()
        .any(|contender| contender.rounds.iter().any(|rounds| !rounds.is_empty()))
}

#[cfg(test)]
mod tests;
