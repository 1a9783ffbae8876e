//! [`Queues`]: five processes of the example `queue`.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use chinwag_tokio::Secret;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::prometheus::Scrape;
use crate::cluster::{GENEROUS, PATIENT, eventually, tool};

pub(super) const IDS: [usize; 5] = [1, 2, 3, 4, 5];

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
        // Linux gives other sockets the address 127.0.0.1, so none takes a port during a restart.
        let ip = if cfg!(target_os = "linux") { "127.0.0.3" } else { "127.0.0.1" };
        let free = IDS.map(|_| [(); 2].map(|()| TcpListener::bind((ip, 0)).expect("a port")));
        let addrs = free.map(|pair| pair.map(|it| it.local_addr().expect("bound")));
        program.exists().then(|| Self { program, folder, addrs, running: BTreeMap::new() })
    }

    fn seeds(&self) -> String {
        self.addrs.map(|[node, _]| node.to_string()).join(",")
    }

    pub(super) fn start(&mut self, id: usize) {
        let (mut command, [node, http]) = (Command::new(&self.program), self.addrs[id - 1]);
        command
            .env("QUEUE_ID", id.to_string())
            .env("QUEUE_LISTEN", node.to_string())
            .env("QUEUE_HTTP", http.to_string())
            .env("QUEUE_SEEDS", self.seeds())
            .env("QUEUE_SECRET_FILE", self.folder.path().join("secret"))
            .env("QUEUE_DATA", self.folder.path().join(id.to_string()));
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

    /// Returns the tool with these arguments, for this cluster.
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
        for id in self.running.keys() {
            scrape.add(*id, &self.page(*id).await);
        }
        scrape
    }
}

async fn metrics(http: SocketAddr) -> std::io::Result<String> {
    let (mut stream, mut page) = (TcpStream::connect(http).await?, String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut page).await.map(|_| page)
}
