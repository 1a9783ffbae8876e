//! [`Cluster`]: three nodes in this process, and the tool as a process that connects to them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use chinwag_admin::Admin;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::{Bytes, Config, Node, Raw, Secret, service};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

/// A timeout that is long enough for a busy host.
pub(crate) const GENEROUS: Duration = Duration::from_mins(1);

/// The option that makes the tool wait almost as long as `GENEROUS`.
pub(crate) const PATIENT: [&str; 2] = ["--timeout", "50s"];

/// Returns settings under which a node waits for the hello of a tool that gets no CPU time.
pub(crate) fn patient_rpc() -> rpc::Config {
    rpc::Config { hello_timeout: GENEROUS, ..rpc::Config::default() }
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) folder: TempDir,
    /// The file with the secret that nodes start with, and that the tool is given.
    pub(crate) secret: Option<PathBuf>,
}

impl Cluster {
    pub(crate) fn empty(is_secured: bool) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let secret = is_secured.then(|| folder.path().join("shop.key"));
        if let Some(file) = &secret {
            Secret::generate().and_then(|secret| secret.write_new(file)).expect("a new file");
        }
        Self { nodes: Vec::new(), folder, secret }
    }

    /// Starts nodes 1 to 3, and waits until they see each other. If `is_secured`, they have a
    /// secret, and so accept the tool's commands.
    pub(crate) async fn start(is_secured: bool, admin: Option<Admin>) -> Self {
        let mut cluster = Self::empty(is_secured);
        for id in 1..=3 {
            let node = cluster.start_node(id, &format!("db-{id}"), any_port()).await;
            if let Some(admin) = admin {
                node.add_extension(admin).await.expect("it is new");
            }
            node.add_service(Echo).expect("it is new");
            cluster.nodes.push(node);
        }
        for node in &cluster.nodes {
            node.wait_for(|view| view.live() == 3, GENEROUS).await.expect("they find each other");
        }
        cluster
    }

    /// Starts a node whose seed is the first of `nodes`, if there is one.
    pub(crate) async fn start_node(&self, id: u64, name: &str, addr: SocketAddr) -> Node {
        let node = Node::builder(id, addr);
        // No test needs a death by timeout, so long pauses are tolerated.
        let config = Config { pause_forgiven: GENEROUS, ..Config::local() };
        let node = node.cluster("shop").config(config).rpc(patient_rpc()).data_center("eu");
        let node = node.name(name).metadata_entry("role", "db");
        let seeds = self.nodes.first().map(|first| first.local_addr().to_string());
        let mut node = node.seeds(seeds);
        if let Some(file) = &self.secret {
            node = node.secret(Secret::from_file(file).expect("it was written"));
        }
        node.start().await.expect("a free port")
    }

    /// Returns a command that runs the tool with `args` against this cluster.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = tool(args);
        let seed = self.nodes[0].advertised_addr().to_string();
        command.args(["--seed", &seed, "--cluster", "shop"]).args(PATIENT);
        if let Some(file) = &self.secret {
            command.arg("--secret").arg(file);
        }
        command
    }

    /// Runs the tool, asserts that it succeeds, and returns its stdout.
    pub(crate) async fn prints(&self, args: &[&str]) -> String {
        let output = ended(self.command(args)).await;
        let (out, err) = texts(&output);
        assert!(output.status.success() && err.is_empty(), "{args:?}: {out}{err}");
        out
    }

    /// Runs the tool with `--json`, and returns the parsed lines.
    pub(crate) async fn json(&self, args: &[&str]) -> Vec<Value> {
        let text = self.prints(&[args, &["--json"]].concat()).await;
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// Runs the tool, expects it to fail, and returns its exit code and error line.
    pub(crate) async fn fails(&self, args: &[&str]) -> (i32, String) {
        failure(self.command(args)).await
    }
}

pub(crate) fn any_port() -> SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// Returns an address that no other test takes, even while its node is down. Its port lies below
/// those that the system assigns. On Linux, its IP address belongs to this process.
pub(crate) fn unused_addr() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(23_700);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let ip = if cfg!(target_os = "linux") { [127, high + 1, middle, low] } else { [127, 0, 0, 1] };
    (ip, NEXT_PORT.fetch_add(1, Ordering::Relaxed)).into()
}

/// Returns a command for the tool with `args`, without inherited `CHINWAG_*` variables.
pub(crate) fn tool(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chinwag"));
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    for name in [
        "SEEDS",
        "CLUSTER",
        "SECRET_FILE",
        "CERT_FILE",
        "KEY_FILE",
        "CA_FILE",
        "CRL_FILE",
        "TRUST_DOMAIN",
        "HEADERS",
    ] {
        command.env_remove(format!("CHINWAG_{name}"));
    }
    command
}

pub(crate) async fn ended(mut command: Command) -> Output {
    let output = timeout(GENEROUS, command.output()).await;
    output.unwrap_or_else(|_| panic!("{command:?} hangs")).expect("it can be started")
}

pub(crate) async fn failure(command: Command) -> (i32, String) {
    let about = format!("{command:?}");
    let output = ended(command).await;
    let (_, err) = texts(&output);
    let lines: Vec<&str> = err.lines().collect();
    let [line] = lines[..] else { panic!("{about}: not one line, but: {err}") };
    let error = line.strip_prefix("error: ").unwrap_or_else(|| panic!("{about}: {line}"));
    (output.status.code().expect("an exit code"), error.to_owned())
}

/// Repeats `attempt` until it succeeds. Panics with its last error if that takes too long.
pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + 5 * GENEROUS;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        sleep(Duration::from_millis(500)).await;
    }
}

pub(crate) fn texts(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
    (text(&output.stdout), text(&output.stderr))
}

/// A service with raw bodies, which the tool can call by name.
pub(crate) struct Echo;
#[service(name = "echo")]
impl Echo {
    #[method(name = "back", marker = Back)]
    pub(crate) async fn back(&self, body: Bytes) -> Raw {
        Raw(body)
    }
}
