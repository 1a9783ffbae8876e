//! The output for a failing seed: a report, a trace and a timeline.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;
use std::ops::Range;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::coverage::Coverage;
use super::outcome::{Failed, StoryOutcome};
use super::seeds::variable;
use super::shrink::{Needed, Shrunk};
use super::story::RunInput;
use super::token::{Chance, Token};
use crate::base::pool::lock;
use crate::base::repeat::{causes, difference};
use crate::base::shell::quoted;
use crate::base::time::SimTime;
use crate::base::trace::timeline::Heading;
use crate::base::trace::{TraceHash, short_digest, write_timeline, write_trace};
use crate::fault::{Concern, Scheduled};

const TAKES_ALL: &str = "strings take all";

/// The running test: its name, the arguments that rerun it, and the folder for its failure files.
pub(super) struct Test {
    name: String,
    /// The arguments of `cargo test` that select the test's binary.
    target: String,
    /// Whether the program is an example that runs its `main`, and so has no test harness.
    is_example: bool,
    folder: PathBuf,
    /// The file that `SIM_HASHES` names.
    hashes: Option<String>,
    /// The kinds of mistake of which the test has been warned.
    warned: Mutex<BTreeSet<Concern>>,
}

impl Test {
    /// Identifies the running test from its executable and from the thread's name, which the test
    /// harness sets to the test's name.
    pub(super) fn here() -> Self {
        let thread = std::thread::current();
        let name = thread.name().filter(|name| *name != "main").unwrap_or("story");
        let program = std::env::current_exe().unwrap_or_default();
        let is_example = is_in(&program, "examples") && thread.name() == Some("main");

        let target = target_folder_of(&program).unwrap_or(Path::new("target"));
        // Tests in two binaries may have the same name, so each binary gets its own folder.
        let folder = target.join("chinwag-sim").join(name_of(&program));

        let hashes = variable("SIM_HASHES");
        Self {
            name: name.to_owned(),
            target: target_of(&program),
            is_example,
            folder,
            hashes,
            warned: Mutex::default(),
        }
    }

    /// Appends the program, the test, `seed` and `hash` as one line to the file that `SIM_HASHES`
    /// names, if it names one.
    pub(super) fn log_hash(&self, seed: u64, hash: TraceHash) {
        let Some(path) = &self.hashes else { return };
        let program = self.folder.file_name().unwrap_or_default().display();

        // A single write keeps the lines of concurrent tests apart.
        let line = format!("{program} {} {seed} {hash}\n", self.name);
        let file = std::fs::File::options().create(true).append(true).open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            panic!("SIM_HASHES={path} cannot be written: {error}");
        }
    }

    /// Prints the warnings of a run, each kind once for all seeds. It bypasses the harness's output
    /// capture, which would hide them if the test passes.
    pub(super) fn warn(&self, seed: u64, outcome: &StoryOutcome) {
        for (concern, warning) in &outcome.warnings {
            let is_new = lock(&self.warned).insert(*concern);
            if is_new {
                show(&format!("warning: {}, seed {seed}: {warning}", self.name));
            }
        }
    }

    /// Prints the warnings of a fuzzer's input, each kind once for all inputs of this test.
    pub(super) fn warn_of_input(&self, outcome: &StoryOutcome) {
        // Each input has a `Test` of its own.
        static WARNED: Mutex<BTreeSet<(String, Concern)>> = Mutex::new(BTreeSet::new());

        for (concern, warning) in &outcome.warnings {
            let is_new = lock(&WARNED).insert((self.name.clone(), *concern));
            if is_new {
                self.warn_of_all_runs(warning);
            }
        }
    }

    /// Prints a warning that names no seed.
    pub(super) fn warn_of_all_runs(&self, warning: &str) {
        show(&format!("warning: {}: {warning}", self.name));
    }

    /// Prints a line that is no warning, but that the user must see even if the test passes.
    pub(super) fn notify(&self, notice: &str) {
        show(&format!("test `{}`: {notice}", self.name));
    }

    /// Prints the faults under which `seeds` have passed, and the points that they have reached.
    pub(super) fn report_coverage(&self, seeds: &Range<u64>, coverage: &Coverage) {
        if !coverage.is_empty() {
            say(&format!(
                "{}: the seeds {seeds:?} pass, and have tested this{coverage}",
                self.name
            ));
        }
    }

    /// Reports a failure of all seeds together, although each has passed, and panics.
    pub(super) fn report_all_runs(&self, failure: &str) {
        fail(format!("{}: {failure}\n", self.name));
    }

    /// Prints that the run of `token` has failed, before the reruns and the shrinking, which may
    /// take long. It bypasses the harness's output capture, which would delay the lines until the
    /// test ends.
    pub(super) fn announce(&self, token: &Token, failed: &Failed) {
        let what = failed.violation.to_string();
        // Print no full command here: scripts read the first `SIM_REPLAY=` as the shrunk run's
        // token.
        let text = format!(
            "chinwag-sim: {}: found at seed {}: {}\n  making it small; meanwhile, SIM_REPLAY \
             repeats it with the token {}\n",
            self.name,
            token.seed,
            what.lines().next().unwrap_or_default(),
            token.text()
        );
        // Ignore a write error, because the full report follows anyway.
        _ = std::io::stderr().write_all(text.as_bytes());
    }

    /// Writes the trace and the timeline of the run for the fuzzer input `bytes`, and returns a
    /// line with the timeline's path.
    pub(super) fn leave_input(&self, bytes: &[u8], outcome: &StoryOutcome, what: &str) -> String {
        let run = ("input", format!("{:08x}", short_digest(bytes)));
        self.leave(outcome, what, None, run)
    }

    /// Reports a reproducible failure, and panics. `shrunk` is `None` for a replay.
    pub(super) fn report(
        &self,
        input: &RunInput,
        outcome: &StoryOutcome,
        failed: &Failed,
        shrunk: Option<&Shrunk>,
    ) {
        let seed = input.token.seed;
        let mut text = format!("seed {seed} fails: {failed}\n");
        lines_of(&mut text, outcome);
        causes_of(&mut text, &input.token, outcome, shrunk.map(|shrunk| &shrunk.needed));

        // `--nocapture` shows the message of a replay that passes, which the harness would hide.
        let replay = self.command(&format!("SIM_REPLAY={}", input.token.text()), "--nocapture");
        writeln!(text, "  repeat it with: {replay}").expect(TAKES_ALL);

        let note = match shrunk {
            Some(Shrunk { may_prove_nothing: true, original, .. }) => format!(
                "\n  This simplified run lacks or weakens faults that the test schedules. If the \
                 test relies on them, use `SIM_REPLAY={}`, which repeats the original run.",
                original.text()
            ),
            _ => String::new(),
        };
        self.leave_and_fail(text, outcome, failed, (replay, &note), seed);
    }

    /// Reports a failure whose seed was not run again, and panics.
    pub(super) fn report_without_trace(&self, token: &Token, failed: &Failed) {
        let replay = self.command(&format!("SIM_REPLAY={}", token.text()), "--nocapture");
        fail(format!("seed {} fails: {failed}\n  repeat it with: {replay}\n", token.seed));
    }

    /// Reports a nondeterministic seed, and panics. `first` is the original failure, and `again`
    /// holds the results of the seed's reruns.
    pub(super) fn report_once(
        &self,
        seed: u64,
        first: &Failed,
        again: &[StoryOutcome],
        fails_alike: impl Fn(&StoryOutcome) -> bool,
    ) {
        let mut text = format!("seed {seed} fails: {first}\n");
        if !first.is_of_two_runs() {
            let repeated = again.iter().filter(|outcome| fails_alike(outcome)).count();
            repeats_of(&mut text, repeated, again.len());
        }
        writeln!(text, "  {}", causes()).expect(TAKES_ALL);
        difference_of(&mut text, again);

        // The report shows the last rerun that has failed alike, or else the last of all.
        let last = again.iter().rposition(fails_alike).or(again.len().checked_sub(1));
        let seeds = format!("SIM_SEEDS={seed}..{} SIM_TWICE=all", seed + 1);
        let replay = self.command(&seeds, "");
        writeln!(text, "  run the seed again with: {replay}").expect(TAKES_ALL);

        let Some(index) = last else { return fail(text) };
        let outcome = &again[index];
        writeln!(text, "  The events of rerun {}:", index + 1).expect(TAKES_ALL);
        lines_of(&mut text, outcome);
        self.leave_and_fail(text, outcome, first, (replay, ""), seed);
    }

    fn leave_and_fail(
        &self,
        mut text: String,
        outcome: &StoryOutcome,
        failed: &Failed,
        (replay, note): (String, &str),
        seed: u64,
    ) {
        let run = ("seed", seed.to_string());
        let left = self.leave(outcome, failed.violation.oracle.name(), Some(replay), run);
        writeln!(text, "  {left}{note}").expect(TAKES_ALL);
        fail(text);
    }

    /// Writes the trace and the timeline of a run. Returns a line with the timeline's path, or with
    /// the I/O error.
    fn leave(
        &self,
        outcome: &StoryOutcome,
        what: &str,
        replay: Option<String>,
        (kind, run): (&str, String),
    ) -> String {
        let folder = self.folder.join(format!("{}-{run}", self.name.replace("::", "-")));
        let heading = Heading {
            title: format!("{}: {kind} {run}: {what}", self.name),
            nodes: outcome.lanes.clone(),
            replay,
        };

        let timeline = folder.join("timeline.html");
        let write = || {
            std::fs::create_dir_all(&folder)?;
            replace(&folder.join("trace.jsonl"), |path| write_trace(&outcome.trace, path))?;
            replace(&timeline, |path| write_timeline(&heading, &outcome.trace, path))
        };
        match write() {
            Ok(()) => format!("look at it in: {}", timeline.display()),
            Err(error) => format!("no timeline was left: {error}"),
        }
    }

    /// Returns the shell command that runs this test with the environment `variables` and the
    /// harness `option`. The user must add any `--features`, because a test binary cannot know
    /// them.
    fn command(&self, variables: &str, option: &str) -> String {
        if self.is_example {
            let arguments = Vec::from_iter(std::env::args_os().skip(1).map(quoted)).join(" ");
            return format!("{variables} cargo run{} -- {arguments}", self.target);
        }

        let name = match &*self.name {
            "story" => String::new(),
            name => format!(" --exact {}", quoted(name)),
        };

        // Without this flag, the command would skip a test that has `#[ignore]`.
        let runs_ignored = std::env::args_os()
            .any(|argument| argument == "--ignored" || argument == "--include-ignored");
        let ignored = if runs_ignored { " --include-ignored" } else { "" };

        let harness = format!("{ignored}{name} {option}");
        let dashes = if harness.trim().is_empty() { "" } else { " --" };
        format!("{variables} cargo test{}{dashes}{}", self.target, harness.trim_end())
    }
}

fn lines_of(text: &mut String, outcome: &StoryOutcome) {
    for line in &outcome.lines {
        writeln!(text, "    {line}").expect(TAKES_ALL);
    }
}

/// Adds the line that says how many reruns have `repeated` the failure. `of` counts all reruns.
fn repeats_of(text: &mut String, repeated: usize, of: usize) {
    let written = if repeated == 0 {
        writeln!(text, "  It failed once and not again ({of} more runs of the seed).")
    } else {
        writeln!(text, "  It failed again in {repeated} of {of} more runs of the seed.")
    };
    written.expect(TAKES_ALL);
}

/// Adds the first difference between the trace of the first of `runs` and that of a later one.
fn difference_of(text: &mut String, runs: &[StoryOutcome]) {
    let Some((first, others)) = runs.split_first() else { return };
    let parted = others.iter().find_map(|other| difference(&first.trace, &other.trace));
    let Some(parted) = parted else { return };

    writeln!(text, "  Two runs of the seed parted:").expect(TAKES_ALL);
    for line in parted.lines() {
        writeln!(text, "    {line}").expect(TAKES_ALL);
    }
}

/// Lists the faults of a run by their start, and its sources of randomness. It says "needs" only of
/// those that shrinking has found to be `needed`.
fn causes_of(text: &mut String, token: &Token, outcome: &StoryOutcome, needed: Option<&Needed>) {
    let verb = |is_needed| if is_needed { "needs" } else { "has" };

    let mut faults = Vec::from_iter(&outcome.faults);
    // A fault whose trigger has never fired is left out.
    faults.retain(|(number, fault)| fault.trigger().is_none() || !outcome.unused.contains(number));
    faults.sort_by_key(|(_, fault)| fault.timed.at);

    let mut is_minimal = true;
    for (number, fault) in faults {
        let is_needed = needed.is_some_and(|needed| needed.faults.contains(number));
        is_minimal &= is_needed;
        writeln!(text, "  it {}: {}", verb(is_needed), describe_fault(fault)).expect(TAKES_ALL);
    }

    let chance = Vec::from_iter(Chance::ALL.into_iter().filter(|kind| !token.calm.contains(kind)));
    if !chance.is_empty() {
        let is_needed =
            needed.is_some_and(|needed| chance.iter().all(|kind| needed.chance.contains(kind)));
        is_minimal &= is_needed;
        let names = Vec::from_iter(chance.into_iter().map(Chance::name)).join(", ");
        writeln!(text, "  by chance it {}: {names}", verb(is_needed)).expect(TAKES_ALL);
    }

    if needed.is_some() && !is_minimal {
        text.push_str("  shrinking has reached its limit, so it may not need all that it has\n");
    }
}

/// Describes `fault` with its times, and with its kind if a chaos has drawn it.
fn describe_fault(fault: &Scheduled) -> String {
    let at = fault.timed.at;
    let time = match fault.timed.until {
        SimTime::NEVER => format!("{at:?} to the calm"),
        until => format!("{at:?} to {until:?}"),
    };
    let kind = fault.of_chaos.map(|mark| format!(" ({:?})", mark.kind)).unwrap_or_default();
    format!("{time}: {fault}{kind}")
}

/// Prints `text` to standard error, with the prefix `chinwag-sim:`.
pub(super) fn say(text: &str) {
    #[expect(clippy::print_stderr, reason = "a test speaks to its author")]
    {
        eprintln!("chinwag-sim: {text}");
    }
}

/// Prints like [`say`], but bypasses the harness's output capture.
fn show(text: &str) {
    // A single write keeps the lines of concurrent tests apart.
    _ = std::io::stderr().write_all(format!("chinwag-sim: {text}\n").as_bytes());
}

fn fail(text: String) {
    say(&text);
    // Unlike `panic!`, this prints no backtrace, which would only show this function.
    resume_unwind(Box::new(text));
}

/// Replaces the file at `path` atomically: `write` fills a temporary file, which is then renamed.
/// Several processes may run the same test at once, and a reader must see one complete version.
fn replace(path: &Path, write: impl FnOnce(&Path) -> std::io::Result<()>) -> std::io::Result<()> {
    /// A counter that makes the temporary file names of this process unique.
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let new = path.with_extension(format!("{}.{number}.new", std::process::id()));

    let written = write(&new).and_then(|()| std::fs::rename(&new, path));
    if written.is_err() {
        // Ignore an error of the cleanup, and report the original one.
        _ = std::fs::remove_file(&new);
    }
    written
}

/// Returns the arguments of `cargo test` that select the test binary `program`, as far as its path
/// and Cargo's environment variables reveal them.
fn target_of(program: &Path) -> String {
    let Some(package) = variable("CARGO_PKG_NAME") else { return String::new() };
    let mut arguments = format!(" -p {package}");

    let name = name_of(program);
    let manifest = PathBuf::from(variable("CARGO_MANIFEST_DIR").unwrap_or_default());
    let has_source_in = |folder| {
        let folder = manifest.join(folder);
        folder.join(format!("{name}.rs")).is_file() || folder.join(name).join("main.rs").is_file()
    };

    if is_in(program, "examples") {
        arguments.push_str(&format!(" --example {name}"));
    } else if has_source_in("tests") {
        arguments.push_str(&format!(" --test {name}"));
    } else if has_source_in("examples") {
        arguments.push_str(&format!(" --example {name}"));
    } else if name == package.replace('-', "_") {
        arguments.push_str(" --lib");
    }

    if program.components().any(|part| part.as_os_str() == "release") {
        arguments.push_str(" --release");
    }
    arguments
}

/// Returns the folder in which Cargo has built `program`, or `None` for a doctest.
fn target_folder_of(program: &Path) -> Option<&Path> {
    if is_in(program, "out") {
        // A test is in `PROFILE/build/PACKAGE/HASH/out`.
        program.ancestors().nth(6)
    } else if is_in(program, "examples") {
        program.ancestors().nth(3)
    } else {
        None
    }
}

fn is_in(program: &Path, folder: &str) -> bool {
    program.parent().is_some_and(|parent| parent.ends_with(folder))
}

/// Returns the name of a test binary without the hash that Cargo appends.
fn name_of(program: &Path) -> &str {
    let stem = program.file_stem().and_then(|stem| stem.to_str()).unwrap_or("tests");
    let is_hash = |text: &str| text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit());
    match stem.rsplit_once('-') {
        Some((name, hash)) if is_hash(hash) => name,
        _ => stem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_named_without_its_hash() {
        for (program, name) in [
            ("target/debug/build/shop/1e7f41f13703631a/out/check-1e7f41f13703631a", "check"),
            ("out/two-words-1e7f41f13703631a.exe", "two-words"),
            ("rust_out", "rust_out"),
            ("leader-hint", "leader-hint"),
            ("", "tests"),
        ] {
            assert_eq!(name_of(Path::new(program)), name, "{program}");
        }
    }

    /// It notices if Cargo changes the layout of its folder.
    #[test]
    fn the_target_folder_has_the_folder_of_the_profile() {
        let program = std::env::current_exe().expect("this program");
        let target = target_folder_of(&program).expect("Cargo has built it");

        let profile = program.ancestors().find(|folder| folder.parent() == Some(target));
        assert!(profile.expect("it is below").join(".cargo-lock").is_file(), "{target:?}");
    }

    #[test]
    fn a_file_is_replaced_as_a_whole() {
        let folder = std::env::temp_dir().join(format!("chinwag-seeds-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a temporary folder");
        let path = folder.join("trace.jsonl");
        let read = || std::fs::read_to_string(&path).expect("it is there");
        std::fs::write(&path, "old").expect("written");
        let written = replace(&path, |new| {
            std::fs::write(new, "n")?;
            assert_eq!(read(), "old", "what is half written is not seen");
            std::fs::write(new, "new")
        });
        assert!(written.is_ok() && read() == "new");
        let failed = replace(&path, |new| {
            std::fs::write(new, "half")?;
            Err(std::io::Error::other("full"))
        });
        assert!(failed.is_err() && read() == "new", "the old version stays");
        let left = std::fs::read_dir(&folder).expect("a folder").count();
        std::fs::remove_dir_all(&folder).expect("its own");
        assert_eq!(left, 1, "nothing is left beside it");
    }
}
