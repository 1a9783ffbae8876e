//! [`Table`]: a bench's results, as written by `--json FILE` and read to build the results page.

use std::path::Path;
use std::{fmt, fs, io};

use serde::{Deserialize, Serialize};

/// Results with a row for each contender and a column for each group, such as a payload size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Table {
    /// Its name in files and links: lower case, digits and dashes.
    pub id: String,
    /// The title of the table.
    pub title: String,
    /// How it was measured, in Markdown.
    pub about: String,
    /// The unit of the table's numbers.
    pub unit: String,
    /// Which of two numbers is the better one.
    pub better: Better,
    /// The contender that ratios are relative to, or `None` if ratios are not meaningful.
    pub base: Option<String>,
    /// The names of the groups, in column order.
    pub groups: Vec<String>,
    /// The contenders, in row order.
    pub contenders: Vec<Contender>,
    /// Whether the numbers depend on real time, so that only two of their digits are shown.
    #[serde(skip)]
    pub is_noisy: bool,
}

/// Which of two numbers is the better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Better {
    /// Lower is better, as for a time or a size.
    Lower,
    /// Higher is better, as for a rate.
    Higher,
}

/// A row of a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Contender {
    /// The name that tables and plots show.
    pub name: String,
    /// The contender's role in the comparison.
    pub role: Role,
    /// The values by group and round. A group that was not measured is empty.
    pub rounds: Vec<Vec<f64>>,
}

/// A contender's role in a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Chinwag's main figure: the one that peers are compared with.
    Main,
    /// Another figure of chinwag's.
    Chinwag,
    /// Another project.
    Peer,
    /// A baseline that is close to the best possible result.
    Floor,
}

/// The tables that one bench writes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Tables {
    /// The tables, in display order.
    pub tables: Vec<Table>,
}

impl Table {
    /// Creates an empty table.
    pub fn new(id: &str, title: &str, unit: &str, better: Better) -> Self {
        Self {
            id: id.into(),
            title: title.into(),
            about: String::new(),
            unit: unit.into(),
            better,
            base: None,
            groups: Vec::new(),
            contenders: Vec::new(),
            is_noisy: false,
        }
    }

    /// Sets the description of the measurement method.
    #[must_use]
    pub fn about(mut self, about: &str) -> Self {
        self.about = about.into();
        self
    }

    /// Sets the contender that ratios are relative to.
    #[must_use]
    pub fn base(mut self, name: &str) -> Self {
        self.base = Some(name.into());
        self
    }

    /// Sets a contender's values in a group. Rows and columns appear in the order of first use.
    pub fn add(&mut self, role: Role, name: &str, group: &str, rounds: Vec<f64>) {
        *self.cell(role, name, group) = rounds;
    }

    /// Returns the numbers of a contender in a group, and adds the row or column if it is new.
    pub fn cell(&mut self, role: Role, name: &str, group: &str) -> &mut Vec<f64> {
        let column = self.groups.iter().position(|known| known == group).unwrap_or_else(|| {
            self.groups.push(group.into());
            self.groups.len() - 1
        });
        let row =
            self.contenders.iter().position(|known| known.name == name).unwrap_or_else(|| {
                self.contenders.push(Contender { name: name.into(), role, rounds: Vec::new() });
                self.contenders.len() - 1
            });
        for contender in &mut self.contenders {
            contender.rounds.resize(self.groups.len(), Vec::new());
        }
        &mut self.contenders[row].rounds[column]
    }

    /// The median of a contender's rounds in a group.
    pub fn median(&self, contender: usize, group: usize) -> Option<f64> {
        median(self.rounds(contender, group)?.to_vec())
    }

    /// Returns a contender's ratio to the base. This is the median of the per-round ratios, which
    /// cancels noise that affects a whole round. If their numbers of rounds differ, it is the ratio
    /// of the medians.
    pub fn ratio(&self, contender: usize, group: usize) -> Option<f64> {
        let base =
            self.contenders.iter().position(|known| Some(&known.name) == self.base.as_ref())?;
        let values = self.rounds(contender, group)?;
        let base = self.rounds(base, group)?;
        if values.len() == base.len() {
            median(values.iter().zip(base).map(|(value, base)| value / base).collect())
        } else {
            Some(median(values.to_vec())? / median(base.to_vec())?)
        }
    }

    /// Returns the index of the row with [`Role::Main`], if there is one.
    pub fn main(&self) -> Option<usize> {
        self.contenders.iter().position(|contender| contender.role == Role::Main)
    }

    /// Formats a number of this table, or a ratio of two.
    pub fn figure(&self, value: f64) -> String {
        if self.is_noisy { two_digits(value) } else { figure(value) }
    }

    fn rounds(&self, contender: usize, group: usize) -> Option<&[f64]> {
        self.contenders[contender]
            .rounds
            .get(group)
            .map(Vec::as_slice)
            .filter(|rounds| !rounds.is_empty())
    }
}

/// Markdown: the medians, and in brackets their ratios to the base.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} | {} |", self.unit, self.groups.join(" | "))?;
        writeln!(f, "|---|{}", "---:|".repeat(self.groups.len()))?;
        for (row, contender) in self.contenders.iter().enumerate() {
            let is_base = self.base.as_ref() == Some(&contender.name);
            write!(f, "| {} |", contender.name)?;
            for column in 0..self.groups.len() {
                let value =
                    self.median(row, column).map_or_else(|| "–".into(), |it| self.figure(it));
                match self.ratio(row, column) {
                    Some(ratio) if !is_base => write!(f, " {value} ({}×) |", self.figure(ratio))?,
                    _ => write!(f, " {value} |")?,
                }
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Tables {
    /// Writes the tables as JSON.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        fs::write(path, format!("{}\n", serde_json::to_string_pretty(self)?))
    }

    /// Reads a file written by [`Tables::write`], ignoring unknown fields.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn read(path: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(path)?)?)
    }

    /// Prints the tables with aligned columns.
    #[expect(clippy::print_stdout, reason = "a bench prints what it found")]
    pub fn print(&self) {
        for table in &self.tables {
            println!("\n{}", table.title);
            for line in table.to_string().lines().filter(|line| line.starts_with("| ")) {
                let mut cells = line.trim_matches('|').split('|');
                let name = cells.next().unwrap_or_default();
                let figures: String = cells.map(|cell| format!("{cell:>22}")).collect();
                println!("{name:<36}{figures}");
            }
        }
    }
}

/// Returns the median, or `None` without values. An even count gives the mean of the middle two.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let low = values.get(values.len().checked_sub(1)? / 2)?;
    let high = values.get(values.len() / 2)?;
    Some(f64::midpoint(*low, *high))
}

/// Formats two significant digits, with at most three decimals.
fn two_digits(value: f64) -> String {
    let rounded: f64 = format!("{value:.1e}").parse().expect("a formatted number");
    match rounded.abs() {
        1.0..10.0 => format!("{rounded:.1}"),
        10.0..100.0 => format!("{rounded:.0}"),
        _ => figure(rounded),
    }
}

/// Formats about three significant digits, or a whole number with thousands separators.
pub fn figure(value: f64) -> String {
    let digits = match value.abs() {
        0.0 => 0,
        ..0.1 => 3,
        ..9.995 => 2,
        ..99.95 => 1,
        _ => 0,
    };
    let text = format!("{value:.digits$}");
    let whole = text.find('.').unwrap_or(text.len());
    let mut marked = String::new();
    for (at, letter) in text.chars().enumerate() {
        if at > 0 && at < whole && (whole - at).is_multiple_of(3) && !marked.ends_with('-') {
            marked.push(',');
        }
        marked.push(letter);
    }
    marked
}
