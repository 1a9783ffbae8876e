//! [`Common`]: the command-line options of every bench.

use std::path::PathBuf;

use clap::Args;

use crate::table::{Table, Tables};

/// To be flattened into a bench's own arguments.
#[derive(Args, Debug)]
pub struct Common {
    /// Fewer and shorter measurements
    #[arg(long)]
    pub quick: bool,
    /// Writes every value there
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Everything once and as short as can be: whether it runs
    #[arg(long)]
    pub test: bool,
    /// What cargo passes
    #[arg(long, hide = true)]
    pub bench: bool,
}

impl Common {
    /// Prints the tables, and writes them to the `--json` file if one was given.
    ///
    /// # Panics
    /// The file cannot be written.
    pub fn report(&self, tables: Vec<Table>) {
        let tables = Tables { tables };
        tables.print();
        if let Some(path) = &self.json {
            tables.write(path).expect("a file that can be written");
        }
    }
}
