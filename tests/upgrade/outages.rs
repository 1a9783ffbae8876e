//! Kills several processes of `survivor.rs` at once, idle and under calls, also in clusters that
//! mix the release with the tree. Prints how soon all survivors knew.
//!
//! Arguments: `RELEASED_PROCESS PROCESS`.

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The longest wait for a cluster to form, or for its deaths to be known. That is four times the
/// promise, and less than a suspicion that no witness confirms.
const PATIENCE: Duration = Duration::from_secs(44);

#[derive(Clone, Copy, Debug)]
enum Build {
    Release,
    Tree,
}

#[derive(Clone, Copy, Debug)]
enum Load {
    Idle,
    Busy,
}

/// The builds of the survivors, and those of the killed nodes.
const OUTAGES: [(&[Build], &[Build]); 5] = {
    use Build::{Release, Tree};
    [
        (&[Tree], &[Tree; 2]),
        (&[Tree], &[Tree; 4]),
        (&[Tree], &[Release; 2]),
        (&[Tree, Release], &[Tree, Release, Tree]),
        (&[Release, Release, Tree], &[Release, Tree, Release, Tree]),
    ]
};

/// A running node. Dropping it kills the process.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

struct Cluster {
    /// The nodes. The index of each is its id minus one.
    processes: Vec<Process>,
    seed: Option<String>,
    /// The lines that the nodes print, each with its node's id.
    lines: Receiver<(usize, String)>,
    sender: Sender<(usize, String)>,
}

impl Cluster {
    fn new() -> Self {
        let (sender, lines) = channel();
        Self { processes: Vec::new(), seed: None, lines, sender }
    }

    fn start(&mut self, program: &Path, load: Load) -> Outcome {
        let id = self.processes.len() + 1;
        let mut child = Command::new(program)
            .arg("survivor")
            .args([id.to_string(), format!("{load:?}").to_lowercase()])
            .args(&self.seed)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        self.processes.push(Process(child));
        let first = lines.next().ok_or("a node has ended")??;
        let port = first.strip_prefix("listening ").ok_or(format!("node {id}: {first}"))?;
        self.seed.get_or_insert(format!("127.0.0.1:{port}"));
        let sender = self.sender.clone();
        std::thread::spawn(move || {
            lines.map_while(Result::ok).try_for_each(|line| sender.send((id, line)))
        });
        Ok(())
    }

    fn next_line(&self, began: Instant) -> Option<(usize, String)> {
        self.lines.recv_timeout(PATIENCE.checked_sub(began.elapsed())?).ok()
    }

    /// Waits until every node knows all others.
    fn settle(&self) -> Outcome {
        let began = Instant::now();
        let count = self.processes.len();
        let mut unsettled = BTreeSet::from_iter(1..=count);
        while !unsettled.is_empty() {
            let (id, line) = self.next_line(began).ok_or("the cluster does not form")?;
            if line == format!("settled {count}") {
                unsettled.remove(&id);
            }
        }
        Ok(())
    }

    /// Kills all nodes after the first `survivors`, and waits until those know. Returns the time
    /// that this took, and the causes of the deaths.
    fn kill_all_but(&mut self, survivors: usize) -> Outcome<(Duration, BTreeSet<String>)> {
        let mut unknown = BTreeSet::new();
        for dead in survivors + 1..=self.processes.len() {
            unknown.extend((1..=survivors).map(|survivor| (survivor, dead)));
        }
        let began = Instant::now();
        self.processes[survivors..].iter_mut().try_for_each(|process| process.0.kill())?;
        let mut causes = BTreeSet::new();
        while !unknown.is_empty() {
            let late = || format!("these pairs of survivor and death are unknown: {unknown:?}");
            let (id, line) = self.next_line(began).ok_or_else(late)?;
            let death = line.strip_prefix("died ").and_then(|death| death.split_once(' '));
            let Some((dead, cause)) = death else { continue };
            let dead = dead.parse()?;
            if dead <= survivors {
                return Err(format!("node {id} declares the survivor {dead} dead").into());
            }
            unknown.remove(&(id, dead));
            causes.insert(cause.to_owned());
        }
        Ok((began.elapsed(), causes))
    }
}

fn run(programs: &[PathBuf; 2], survivors: &[Build], killed: &[Build], load: Load) -> Outcome {
    let [release, tree] = programs;
    let mut cluster = Cluster::new();
    for build in survivors.iter().chain(killed) {
        let program = match build {
            Build::Release => release,
            Build::Tree => tree,
        };
        cluster.start(program, load)?;
    }
    let outage = format!("{load:?}: {survivors:?} survive {killed:?}");
    let known = cluster.settle().and_then(|()| cluster.kill_all_but(survivors.len()));
    let (took, causes) = known.map_err(|error| format!("{outage}: {error}"))?;
    println!("{outage}, and know it after {took:.1?}, by {causes:?}");
    Ok(())
}

fn run_all() -> Outcome {
    let args: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let programs = &args.try_into().map_err(|_| "RELEASED_PROCESS PROCESS")?;
    // Idle clusters cost no CPU, so they run at the same time. Busy ones take turns.
    std::thread::scope(|scope| {
        let idle = OUTAGES.map(|(survivors, killed)| {
            scope.spawn(move || run(programs, survivors, killed, Load::Idle))
        });
        idle.into_iter().try_for_each(|thread| thread.join().expect("it does not panic"))
    })?;
    OUTAGES.iter().try_for_each(|(survivors, killed)| run(programs, survivors, killed, Load::Busy))
}

fn main() -> ExitCode {
    match run_all() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compat: an outage was not detected: {error}");
            ExitCode::FAILURE
        }
    }
}
