//! Rollouts of three processes under load, and starts that fail.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use chinwag::Secret;
use chinwag::tokio::Guest;
use chinwag_tests::child::{KillOnDrop, command_with_fillable_disk};
use futures_util::future::{join, join_all};
use queue::QueueClient;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(100);
/// The callers that submit jobs at the same time.
const CALLERS: u8 = 4;

/// Three voters, and a guest that calls them.
pub(crate) struct Deployment {
    pub(crate) processes: [Process; 3],
    pub(crate) guest: Guest,
    /// The addresses of four nodes, and then those of their HTTP servers.
    addrs: [SocketAddr; 8],
    folder: TempDir,
}

impl Deployment {
    pub(crate) async fn start(adjust: impl Fn(&mut Command)) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let secret = Secret::generate().expect("a secret");
        secret.write_new(folder.path().join("secret")).expect("written");
        let addrs = free_addresses();
        let processes = [1, 2, 3].map(|id| Process::start(id, &addrs, folder.path(), &adjust));
        join_all(processes.iter().map(Process::ready)).await;
        let guest = Guest::builder(addrs[..3].iter().map(ToString::to_string)).cluster("queue");
        let guest = guest.secret(secret).connect().await.expect("it connects");
        Self { processes, guest, addrs, folder }
    }

    #[cfg(target_os = "linux")]
    pub(crate) async fn start_worker(&self) -> Process {
        let worker = Process::start(4, &self.addrs, self.folder.path(), |_| {});
        worker.ready().await;
        worker
    }
}

pub(crate) fn free_addresses() -> [SocketAddr; 8] {
    // Outgoing sockets use 127.0.0.1. On an address of its own, neither they nor another test can
    // take the port of a node that is starting.
    static NEXT_HOST: AtomicU8 = AtomicU8::new(2);
    let host =
        if cfg!(target_os = "linux") { NEXT_HOST.fetch_add(1, Ordering::Relaxed) } else { 1 };
    let ip = Ipv4Addr::new(127, 0, 0, host);
    let free = [(); 8].map(|()| TcpListener::bind((ip, 0)).expect("a port"));
    free.map(|listener| listener.local_addr().expect("bound"))
}

/// One process, which is killed when this is dropped.
pub(crate) struct Process {
    command: Command,
    pub(crate) child: KillOnDrop,
    http: SocketAddr,
}

impl Process {
    fn start(
        id: usize,
        addrs: &[SocketAddr],
        folder: &Path,
        adjust: impl Fn(&mut Command),
    ) -> Self {
        let seeds = Vec::from_iter(addrs[..3].iter().map(ToString::to_string)).join(",");
        let mut command = command_with_fillable_disk(env!("CARGO_BIN_EXE_queue"));
        let http = addrs[id + 3];
        command
            .env("QUEUE_ID", id.to_string())
            .env("QUEUE_LISTEN", addrs[id - 1].to_string())
            .env("QUEUE_HTTP", http.to_string())
            .env("QUEUE_LOG", "\"info, openraft=error\" ") // as a file of variables may have it
            .env("QUEUE_SEEDS", seeds)
            .env("QUEUE_SECRET_FILE", folder.join("secret"))
            .env("QUEUE_DATA", folder.join(id.to_string()))
            .stdout(File::create(folder.join(format!("{id}.log"))).expect("a file"));
        adjust(&mut command);
        Self::spawn(command, http)
    }

    pub(crate) fn spawn(mut command: Command, http: SocketAddr) -> Self {
        Self { child: KillOnDrop::spawn(&mut command), command, http }
    }

    pub(crate) fn get(&self, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(self.http)?;
        let mut answer = String::new();
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer).map(|_| answer)
    }

    pub(crate) async fn ready(&self) {
        let is_ready = || self.get("/ready").is_ok_and(|it| it.starts_with("HTTP/1.0 200"));
        let waited = until(async || is_ready()).await;
        assert!(waited, "it is not ready: {:?}", self.get("/ready"));
    }

    pub(crate) async fn stop(&mut self) {
        self.stop_by("-TERM").await;
    }

    async fn stop_by(&mut self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.child.0.id().to_string()]).status();
        assert!(sent.expect("`kill` runs").success());
        assert!(self.ended().await.success(), "it ends well");
    }

    pub(crate) async fn ended(&mut self) -> ExitStatus {
        let has_ended = until(async || self.child.0.try_wait().expect("a child").is_some()).await;
        assert!(has_ended, "it does not end");
        self.child.0.wait().expect("a child")
    }

    pub(crate) async fn start_again(&mut self) {
        self.child = KillOnDrop::spawn(&mut self.command);
        self.ready().await;
    }
}

/// Returns whether `is_so` became true in time.
pub(crate) async fn until(mut is_so: impl AsyncFnMut() -> bool) -> bool {
    let wait = async {
        while !is_so().await {
            sleep(PAUSE).await;
        }
    };
    timeout(PATIENCE, wait).await.is_ok()
}

/// Submits jobs and changes limits until `is_over`. Returns the ids of the jobs.
async fn make_calls(guest: &Guest, caller: u64, is_over: &AtomicBool) -> Vec<u64> {
    let queue = QueueClient(guest.balanced().timeout(PATIENCE));
    let mut ids = Vec::new();
    for id in (caller..).step_by(CALLERS.into()) {
        if is_over.load(Ordering::SeqCst) {
            break;
        }
        let tenant = format!("tenant {caller}");
        if id % 5 == 0 {
            queue.set_limit(tenant.clone(), 10_000 + id).await.expect("no call fails");
        }
        queue.submit(id, tenant).await.expect("no call fails");
        ids.push(id);
        sleep(PAUSE).await;
    }
    ids
}

/// Restarts each process `rollouts` times under load. Returns the warnings that they have logged.
async fn roll_out(rollouts: usize) -> Vec<String> {
    let Deployment { folder, mut processes, guest, .. } = Deployment::start(|_| {}).await;
    let folder = folder.path();
    let read_log = |id| fs::read_to_string(folder.join(format!("{id}.log"))).expect("a log");
    assert!(read_log(1).contains("node starts"), "there is a log");
    // Ignore the logs so far, in which the first node warns that its seeds are not up yet.
    let start_lens = [1, 2, 3].map(|id| (id, read_log(id).len()));

    let is_over = AtomicBool::new(false);
    let restarts = async {
        for turn in 0..3 * rollouts {
            processes[turn % 3].stop().await;
            processes[turn % 3].start_again().await;
        }
        is_over.store(true, Ordering::SeqCst);
    };
    let calls = join_all((0..CALLERS).map(|caller| make_calls(&guest, caller.into(), &is_over)));
    let mut ids = join(calls, restarts).await.0.concat();
    ids.sort_unstable();

    let queue = QueueClient(guest.balanced().timeout(PATIENCE));
    let done = async || queue.done().await.expect("answered").into_owned().expect("a list");
    assert!(until(async || done().await == ids).await, "a job is lost");
    assert!(ids.len() > 3 * rollouts, "there was load: {} jobs", ids.len());
    let metrics = processes[0].get("/metrics").expect("answered");
    assert!(metrics.contains("chinwag_condition_ready{condition=\"store\"} 1"), "{metrics}");
    let logs = start_lens.map(|(id, len)| read_log(id).split_off(len)).concat();
    let at_level = |level| logs.lines().filter(move |line| line.contains(level)).map(String::from);
    assert_eq!(Vec::from_iter(at_level(" ERROR ")), [""; 0]);
    at_level(" WARN ").collect()
}

/// Warnings are allowed, because a busy host causes some. On an idle host, set `QUEUE_ROLLOUTS=10`
/// to run ten rollouts and fail at any warning.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
#[expect(clippy::disallowed_methods, reason = "the variable only makes the test stricter")]
async fn a_rollout_fails_no_call_and_loses_no_job() {
    match std::env::var("QUEUE_ROLLOUTS") {
        Ok(count) => assert_eq!(roll_out(count.parse().expect("a number")).await, [""; 0]),
        Err(_) => _ = roll_out(1).await,
    }
}

#[tokio::test]
async fn the_shop_without_a_majority_is_live_and_unready_and_ends_at_ctrl_c() {
    let folder = tempfile::tempdir().expect("a folder");
    Secret::generate().expect("a secret").write_new(folder.path().join("key")).expect("written");
    let [listen, http, ..] = free_addresses();
    let mut command = Command::new(env!("CARGO_BIN_EXE_shop"));
    command.args(format!("1 {listen} {http} {listen} key .").split(' '));
    command.current_dir(&folder).stdout(Stdio::null());
    let mut shop = Process::spawn(command, http);
    let answers = |path, text| shop.get(path).is_ok_and(|answer| answer.contains(text));
    assert!(until(async || answers("/ready", "leases is waiting")).await);
    assert!(answers("/ready", " 503 ") && answers("/live?probe=1", " 200 "));
    assert!(answers("/other", " 404 ") && answers("/not HTTP", " 400 "));

    let idle = Vec::from_iter((0..150).map(|_| TcpStream::connect(http).expect("it listens")));
    assert!(answers("/metrics", "# EOF\n"), "idle clients keep no request out");
    idle[0].set_read_timeout(Some(PATIENCE)).expect("set");
    assert_eq!((&idle[0]).read(&mut [0]).expect("it is closed"), 0);
    shop.stop_by("-INT").await;
}

#[test]
fn a_failed_start_names_the_path_and_the_cause() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    Secret::generate().expect("a secret").write_new(folder.join("secret")).expect("written");
    fs::write(folder.join("jobs"), "").expect("written");
    for (args, words) in [
        ("--data secret", "secret is a file"),
        ("--data secret/1", "secret/1: Not a directory"),
        ("--data new --recover secret", "secret is neither a Raft log nor a backup"),
        ("--data . --recover backup", "./jobs exists"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_queue"));
        command.args(["--id", "1", "--seeds", "", "--secret-file", "secret"]);
        command.args(["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]);
        let output = command.args(args.split(' ')).current_dir(folder).output().expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && error.contains(words), "{error}");
    }
}
