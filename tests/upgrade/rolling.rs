//! Upgrades a cluster of three processes (`process/node.rs`) one at a time, and takes it back.
//!
//! Arguments: `nodes|keepers|groups|views|late|stacks|plaintext FOLDER`. All but the first run the
//! module of that name. The folder has the programs `release-process`, `release-tool`,
//! `tree-process` and `tree-tool`.

mod groups;
mod keepers;
mod late;
mod plaintext;
mod stacks;
mod views;

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The longest wait for a line. It is longer than any wait of a node, which names its cause.
const PATIENCE: Duration = Duration::from_secs(150);
const IDS: [u8; 3] = [1, 2, 3];
/// Writes that a node misses while it is stopped, at least.
const WRITES_MISSED: usize = 6;

/// One side of the upgrade, and the role in which its program runs.
struct Build<'a> {
    name: &'static str,
    role: &'static str,
    folder: &'a Path,
}

impl Build<'_> {
    fn command(&self, program: &str) -> Command {
        Command::new(self.folder.join(format!("{}-{program}", self.name)))
    }
}

/// A running node. Dropping it kills the process.
struct Process {
    child: Child,
    build: &'static str,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _has_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

struct Cluster {
    folder: PathBuf,
    processes: BTreeMap<u8, Process>,
    /// A node keeps its port, as it keeps its id and its file.
    ports: BTreeMap<u8, usize>,
    /// What the nodes print. `None` is the end of a node's output.
    lines: Receiver<(u8, Option<String>)>,
    sender: Sender<(u8, Option<String>)>,
    /// Acknowledged writes and deletes.
    acked: Vec<String>,
}

impl Cluster {
    fn new(folder: PathBuf) -> Self {
        let ((sender, lines), processes, ports) = (channel(), BTreeMap::new(), BTreeMap::new());
        Self { folder, processes, ports, lines, sender, acked: Vec::new() }
    }

    /// Starts a node, and returns the number of entries that it found in its file.
    fn start(&mut self, id: u8, build: &Build) -> Outcome<usize> {
        let others = self.ports.iter().filter(|(other, _)| **other != id);
        let mut child = build
            .command("process")
            .arg(build.role)
            .args([id.to_string(), self.ports.get(&id).unwrap_or(&0).to_string()])
            .arg(&self.folder)
            .args(others.map(|(_, port)| format!("127.0.0.1:{port}")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (stdout, sender) = (child.stdout.take().expect("piped"), self.sender.clone());
        std::thread::spawn(move || {
            let lines = BufReader::new(stdout).lines().map_while(Result::ok);
            lines.map(Some).chain([None]).try_for_each(|line| sender.send((id, line)))
        });
        self.processes.insert(id, Process { child, build: build.name });
        let opened = self.expect("opened")?;
        let port = self.expect("listening")?;
        self.ports.insert(id, port);
        Ok(opened)
    }

    /// Has a node leave and end, and returns the number of entries that it held.
    fn stop(&mut self, id: u8) -> Outcome<usize> {
        let held = self.command(&[id], "leave")?;
        let mut process = self.processes.remove(&id).expect("it runs");
        drop(process.child.stdin.take());
        self.expect("ended")?;
        Ok(held)
    }

    fn kill(&mut self, id: u8) -> Outcome {
        self.processes.remove(&id);
        self.ports.remove(&id);
        self.expect("ended").map(drop)
    }

    /// Gives the nodes a command, waits for all of them, and returns the number in the last answer.
    fn command(&mut self, ids: &[u8], command: &str) -> Outcome<usize> {
        for id in ids {
            let child = &mut self.processes.get_mut(id).expect("it runs").child;
            writeln!(child.stdin.as_mut().expect("piped"), "{command}")?;
        }
        ids.iter().try_fold(0, |_, _| self.expect("done"))
    }

    /// Waits for a line that begins with `wanted`, and returns its number.
    fn expect(&mut self, wanted: &str) -> Outcome<usize> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let left = deadline.checked_duration_since(Instant::now());
            let received = left.and_then(|left| self.lines.recv_timeout(left).ok());
            let (id, line) = received.ok_or(format!("no node printed `{wanted}` in time"))?;
            let build = self.processes.get(&id).map(|process| process.build);
            let line = line.unwrap_or(if build.is_some() { "crashed" } else { "ended 0" }.into());
            match line.split_once(' ') {
                Some(("acked", key)) => {
                    self.acked.push(key.to_owned());
                    if wanted == "acked" {
                        return Ok(self.acked.len());
                    }
                }
                Some((word, number)) if word == wanted => return Ok(number.parse()?),
                _ => {
                    return Err(
                        format!("node {id} ({}): {line}", build.unwrap_or("stopped")).into()
                    );
                }
            }
        }
    }

    fn replace(&mut self, id: u8, build: &Build) -> Outcome {
        let held = self.stop(id)?;
        for _ in 0..WRITES_MISSED {
            self.expect("acked")?;
        }
        let opened = self.start(id, build)?;
        if opened < held {
            return Err(format!("node {id} held {held} entries, and its file has {opened}").into());
        }
        self.command(&[id], "load")?;
        self.check()
    }

    /// Checks that all nodes talk to each other, and that each has every acknowledged write.
    fn check(&mut self) -> Outcome {
        self.command(&IDS, "meet")?;
        self.command(&IDS, &format!("read {}", self.acked.join(" ")))?;
        let builds: Vec<&str> = self.processes.values().map(|process| process.build).collect();
        println!("{}: all traffic works, {} writes are kept", builds.join(", "), self.acked.len());
        Ok(())
    }

    /// Has a tool join through a node and question it.
    fn question(&self, build: &Build, id: u8) -> Outcome {
        let (seed, node) = (format!("127.0.0.1:{}", self.ports[&id]), self.processes[&id].build);
        for (command, key, lines_min) in [
            ("members".to_owned(), "\"alive\"", 3),
            (format!("ping {id} --count 1"), "round_trip_us", 1),
            (format!("stats {id}"), "chinwag_members", 1),
            // The others have seen it leave. A node may join before it records events.
            (format!("why {id}"), "\"event\"", 1),
            ("keys list".to_owned(), "\"key\"", 1),
        ] {
            let mut ask = build.command("tool");
            ask.args(["--json", "--cluster", "rolling", "--timeout", "60s", "--seed", &seed])
                .arg("--secret")
                .arg(self.folder.join("secret"))
                .args(command.split(' '));
            let (mut output, began) = (ask.output()?, Instant::now());
            // A process without a processor is suspected for a moment.
            while command == "members"
                && String::from_utf8_lossy(&output.stdout).contains("\"suspect\"")
                && began.elapsed() < PATIENCE
            {
                output = ask.output()?;
            }
            let [out, err] = [output.stdout, output.stderr].map(String::from_utf8);
            let (out, err) = (out?, err?);
            let lines = out.lines().filter(|line| line.contains(key)).count();
            if !output.status.success() || lines < lines_min {
                let tool = build.name;
                return Err(
                    format!("`{command}` ({tool}) at node {id} ({node}): {out}{err}").into()
                );
            }
        }
        println!("the tool ({}) talks to node {id} ({node})", build.name);
        Ok(())
    }
}

fn run() -> Outcome {
    const USAGE: &str = "nodes|keepers|groups|views|late|stacks|plaintext FOLDER";
    let args = Vec::from_iter(std::env::args().skip(1));
    let [story, folder] = &args[..] else { return Err(USAGE.into()) };
    let folder = Path::new(folder);
    let released = |role| Build { name: "release", role, folder };
    let tree = |role| Build { name: "tree", role, folder };
    match story.as_str() {
        "nodes" => roll(folder, &released("node"), &tree("node")),
        "keepers" => {
            keepers::roll(folder, &released("replica"), &tree("replica"))?;
            keepers::roll(folder, &tree("replica"), &released("replica"))
        }
        "groups" => {
            groups::roll(folder, &released("voter"), &tree("voter"))?;
            groups::roll(folder, &tree("voter"), &released("voter"))
        }
        "views" => views::exchange(folder, &released("viewer"), &tree("viewer")),
        "late" => {
            late::add_service(folder, &released("latecomer"), &tree("latecomer"))?;
            late::add_service(folder, &tree("latecomer"), &released("latecomer"))?;
            late::add_method(folder, &released("latecomer"), &tree("latecomer"))?;
            late::add_method(folder, &tree("latecomer"), &released("latecomer"))
        }
        "stacks" => {
            stacks::exchange(folder, &tree("sender"), &released("stack"))?;
            stacks::exchange(folder, &released("sender"), &tree("stack"))
        }
        "plaintext" => {
            plaintext::roll(folder, &released("insecure-node"), &tree("insecure-node"))?;
            plaintext::roll(folder, &released("insecure-node"), &tree("transitional-node"))
        }
        _ => Err(USAGE.into()),
    }
}

fn roll(folder: &Path, released: &Build, tree: &Build) -> Outcome {
    let mut cluster = Cluster::new(folder.into());
    for id in IDS {
        cluster.start(id, released)?;
    }
    cluster.command(&IDS, "load")?;
    cluster.check()?;
    for (next, other) in [(tree, released), (released, tree)] {
        for id in IDS {
            cluster.replace(id, next)?;
            cluster.question(other, id)?;
        }
    }
    Ok(())
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compat: the rolling upgrade failed: {error}");
            ExitCode::FAILURE
        }
    }
}
