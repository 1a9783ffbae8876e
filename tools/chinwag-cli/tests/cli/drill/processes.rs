//! [`Queues`]: five processes of the example `queue`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use chinwag_tokio::{Guest, Secret};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::prometheus::Scrape;
use crate::cluster::{GENEROUS, PATIENT, eventually, tool, unused_addr};

pub(super) const IDS: [usize; 5] = [1, 2, 3, 4, 5];

/// Whether this system can hang a disk and cut a link, by preloading `faults.c`.
pub(super) const HAS_FAULTS: bool = cfg!(all(target_os = "linux", target_env = "gnu"));

pub(super) struct Queues {
    program: PathBuf,
    pub(super) folder: TempDir,
    /// The address of each node, and that of its HTTP server.
    addrs: [[SocketAddr; 2]; 5],
    running: BTreeMap<usize, Child>,
}

impl Queues {
    /// Returns `None` if the example is not built. Testing the whole workspace builds it.
    pub(super) fn new() -> Option<Self> {
        let program = Path::new(env!("CARGO_BIN_EXE_chinwag")).with_file_name("queue");
        let folder = tempfile::tempdir().expect("a folder");
        let secret = Secret::generate().expect("a secret");
        secret.write_new(folder.path().join("secret")).expect("written");
        if HAS_FAULTS {
            compile_faults(&folder.path().join("faults.so"));
        }
        let addrs = IDS.map(|_| [unused_addr(), unused_addr()]);
        program.exists().then(|| Self { program, folder, addrs, running: BTreeMap::new() })
    }

    fn seeds(&self) -> String {
        self.addrs.map(|[node, _]| node.to_string()).join(",")
    }

    pub(super) fn start(&mut self, id: usize) {
        self.start_with(id, &[]);
    }

    /// Starts node `id` with further arguments, in which paths are relative to `folder`.
    pub(super) fn start_with(&mut self, id: usize, args: &[&str]) {
        let (mut command, [node, http]) = (Command::new(&self.program), self.addrs[id - 1]);
        command
            .args(args)
            .current_dir(&self.folder)
            .env("QUEUE_ID", id.to_string())
            .env("QUEUE_LISTEN", node.to_string())
            .env("QUEUE_HTTP", http.to_string())
            .env("QUEUE_SEEDS", self.seeds())
            .env("QUEUE_SECRET_FILE", self.folder.path().join("secret"))
            .env("QUEUE_DATA", self.folder.path().join(id.to_string()));
        if HAS_FAULTS {
            self.end_faults(id);
            command.env("LD_PRELOAD", self.folder.path().join("faults.so"));
            command.env("DRILL_FAULTS", self.faults_of(id));
        }
        command.stderr(File::create(self.stderr_of(id)).expect("created"));
        let child = command.stdout(Stdio::null()).kill_on_drop(true).spawn();
        self.running.insert(id, child.expect("it starts"));
    }

    pub(super) async fn stop(&mut self, id: usize, signal: Signal) {
        let mut child = self.running.remove(&id).expect("it runs");
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        kill_process(pid.expect("it runs"), signal).expect("it is a child");
        let status = timeout(GENEROUS, child.wait()).await.expect("it ends").expect("a child");
        assert_eq!(status.success(), signal == Signal::TERM);
    }

    /// Makes the syncs of node `id` hang until it is started again.
    pub(super) fn hang_disk(&self, id: usize) {
        fs::write(self.faults_of(id).join("disk"), "").expect("written");
    }

    /// Drops all traffic between two nodes, until [`Queues::end_faults`] is called for both.
    pub(super) fn cut_link(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            let port = self.addrs[to - 1][0].port().to_string();
            fs::write(self.faults_of(from).join(port), "").expect("written");
        }
    }

    pub(super) fn end_faults(&self, id: usize) {
        let _may_be_missing = fs::remove_dir_all(self.faults_of(id));
        fs::create_dir(self.faults_of(id)).expect("it is new");
    }

    fn stderr_of(&self, id: usize) -> PathBuf {
        self.folder.path().join(format!("stderr of {id}"))
    }

    fn faults_of(&self, id: usize) -> PathBuf {
        self.folder.path().join(format!("faults of {id}"))
    }

    pub(super) async fn guest(&self) -> Guest {
        eventually(async || {
            let secret = Secret::from_file(self.folder.path().join("secret")).expect("written");
            let guest = Guest::builder(self.addrs.map(|[node, _]| node.to_string()));
            guest.cluster("queue").secret(secret).connect().await.map_err(|it| it.to_string())
        })
        .await
    }

    /// Returns a command that runs the tool with `args` against this cluster.
    pub(super) fn tool(&self, args: &[&str]) -> Command {
        let mut command = tool(args);
        command.args(["--seed", &self.seeds(), "--cluster", "queue"]).args(PATIENT);
        command.arg("--secret").arg(self.folder.path().join("secret"));
        command
    }

    pub(super) async fn page(&self, id: usize) -> String {
        eventually(async || metrics(self.addrs[id - 1][1]).await.map_err(|it| it.to_string())).await
    }

    pub(super) async fn scrape(&self) -> Scrape {
        let mut scrape = Scrape::default();
        for id in IDS {
            let is_up = self.running.contains_key(&id);
            scrape.set_up(id, is_up);
            if is_up {
                scrape.add(id, &self.page(id).await);
            }
        }
        scrape
    }
}

/// Tells a failed test of each process that has ended by itself.
impl Drop for Queues {
    #[expect(clippy::print_stdout, reason = "it is shown if the test fails")]
    fn drop(&mut self) {
        for (id, mut child) in std::mem::take(&mut self.running) {
            let Ok(Some(status)) = child.try_wait() else { continue };
            let stderr = fs::read_to_string(self.stderr_of(id)).unwrap_or_default();
            println!("node {id} has ended with {status}: {stderr}");
        }
    }
}

fn compile_faults(library: &Path) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/drill/faults.c");
    let mut command = std::process::Command::new("cc");
    command.args(["-shared", "-fPIC", source, "-ldl", "-o"]).arg(library);
    assert!(command.status().expect("a C compiler").success());
}

async fn metrics(http: SocketAddr) -> std::io::Result<String> {
    let (mut stream, mut page) = (TcpStream::connect(http).await?, String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut page).await.map(|_| page)
}
