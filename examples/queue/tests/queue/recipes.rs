//! Runs the command lines of `deploy/queue`, restarts them, and looks for the data.
//!
//! A folder stands for each node's root. The nodes listen on all interfaces, as in the recipes, and
//! talk over loopback. A restart keeps only the path that the recipe puts on a disk.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use chinwag::admin::Administration;
use chinwag::admin::wire::PermitFounding;
use chinwag::tokio::Guest;
use chinwag_tests::keys;
use futures_util::future::join_all;
use queue::QueueClient;
use serde_json::Value;

use crate::processes::{Process, free_addresses, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_queue");
const INSTALLED: &str = "/usr/local/bin/queue";

/// One node, as a recipe describes it.
struct Recipe {
    /// The program and its arguments.
    line: Vec<String>,
    variables: BTreeMap<String, String>,
    /// The folder that outlasts a restart.
    disk: String,
    /// The path at which the node is given the secret.
    secret: String,
}

impl Recipe {
    /// Returns the command of the node with this `index`, whose file system begins at `root`.
    fn command(&self, root: &Path, index: usize, addrs: &[SocketAddr]) -> Command {
        let secret = below(root, &self.secret);
        fs::create_dir_all(secret.parent().expect("a folder")).expect("created");
        keys::secret(1).write_new(secret).expect("written");
        let translate = |value: &String| match value.as_str() {
            "0.0.0.0:7001" => format!("0.0.0.0:{}", addrs[index].port()),
            "0.0.0.0:8001" => addrs[index + 3].to_string(),
            seeds if seeds.ends_with(":7001") => format!("{},{}", addrs[0], addrs[1]),
            path if path.starts_with('/') => below(root, path).display().to_string(),
            other => other.to_owned(),
        };
        assert_eq!(self.line[0], INSTALLED);
        let mut command = Command::new(PROGRAM);
        command.args(self.line[1..].iter().map(translate)).stdout(Stdio::null());
        command.envs(self.variables.iter().map(|(name, value)| (name, translate(value))));
        command
    }
}

/// Starts three nodes with new roots and the `disks`, runs `work`, and stops them.
async fn deploy(recipes: &[Recipe; 3], disks: &Path, work: impl AsyncFnOnce(Guest)) {
    let roots = tempfile::tempdir().expect("a folder");
    let is_first = !disks.join("0").exists();

    let mut addrs = free_addresses();
    let free = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a port"));
    for (addr, listener) in addrs.iter_mut().zip(free) {
        *addr = (Ipv4Addr::LOCALHOST, listener.local_addr().expect("bound").port()).into();
    }

    let mut processes = [0, 1, 2].map(|index| {
        let root = roots.path().join(index.to_string());
        let disk = disks.join(index.to_string());
        let mount = below(&root, &recipes[index].disk);
        fs::create_dir_all(&disk).expect("created");
        fs::create_dir_all(mount.parent().expect("a folder")).expect("created");
        std::os::unix::fs::symlink(disk, mount).expect("linked");
        Process::spawn(recipes[index].command(&root, index, &addrs), addrs[index + 3])
    });
    if is_first {
        init(&processes, &addrs).await;
    }

    join_all(processes.iter().map(Process::ready)).await;
    work(connect(addrs[0]).await).await;
    join_all(processes.iter_mut().map(Process::stop)).await;
}

async fn connect(addr: SocketAddr) -> Guest {
    let guest = Guest::builder_at([addr]).cluster("queue").secret(keys::secret(1));
    guest.connect().await.expect("it connects")
}

/// Waits until the store and Raft of each node ask for `chinwag init`, and sends its command.
async fn init(processes: &[Process], addrs: &[SocketAddr]) {
    for ((id, process), addr) in (1..).zip(processes).zip(addrs) {
        let asks = |text: String| text.matches("`chinwag init`").count() == 2;
        let has_asked = until(async || process.get("/ready").is_ok_and(asks)).await;
        assert!(has_asked, "{:?}", process.get("/ready"));

        let guest = connect(*addr).await;
        let admin = guest.client::<Administration>(id);
        admin.call(&PermitFounding { except: Vec::new() }).await.expect("it takes commands");
    }
}

async fn assert_keeps_data(recipes: [Recipe; 3]) {
    let disks = tempfile::tempdir().expect("a folder");
    let write = async |guest: Guest| {
        let queue = QueueClient(guest.balanced());
        assert!(until(async || queue.submit(7, "acme".into()).await.is_ok()).await);
        assert!(until(async || queue.set_limit("barred".into(), 0).await.is_ok()).await);
    };
    deploy(&recipes, disks.path(), write).await;
    let read = async |guest: Guest| {
        let queue = QueueClient(guest.balanced());
        let has_job = async || queue.done().await.is_ok_and(|ids| ids.iter().any(|id| *id == 7));
        assert!(until(has_job).await, "Raft has lost the job");
        let has_limit = async || {
            queue.submit(8, "barred".into()).await.is_err_and(|it| it.message.contains("too many"))
        };
        assert!(until(has_limit).await, "the store has lost the limit");
    };
    deploy(&recipes, disks.path(), read).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_stateful_set_keeps_its_data() {
    let documents: Vec<Value> =
        serde_saphyr::from_multiple(&read("kubernetes.yaml")).expect("YAML");
    let spec = |kind| &documents.iter().find(|it| it["kind"] == kind).expect("it is there")["spec"];
    let set = spec("StatefulSet");
    let pod = &set["template"]["spec"];
    let container = &pod["containers"][0];
    // Without these, a pod that waits for a majority is killed, or never gets one.
    assert_eq!(spec("Service")["publishNotReadyAddresses"], true);
    assert_eq!(set["podManagementPolicy"], "Parallel");
    for (probe, path) in [("startup", "/live"), ("liveness", "/live"), ("readiness", "/ready")] {
        assert_eq!(container[format!("{probe}Probe")]["httpGet"]["path"], path);
    }
    let mount = |name: &Value| {
        let mount = list(&container["volumeMounts"]).find(|it| it["name"] == *name);
        text(&mount.expect("it is mounted")["mountPath"])
    };
    let recipes = [0, 1, 2].map(|index| {
        let ordinal = set["ordinals"]["start"].as_u64().unwrap_or(0) + index;
        let value = |entry: &Value| match entry["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.labels['apps.kubernetes.io/pod-index']") => ordinal.to_string(),
            _ => text(&entry["value"]),
        };
        Recipe {
            line: line_in_image(&container["args"]),
            variables: list(&container["env"]).map(|it| (text(&it["name"]), value(it))).collect(),
            disk: mount(&set["volumeClaimTemplates"][0]["metadata"]["name"]),
            secret: mount(&pod["volumes"][0]["name"]) + "/cluster.key",
        }
    });
    assert_keeps_data(recipes).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_compose_services_keep_their_data() {
    let compose: Value = serde_saphyr::from_str(&read("compose.yaml")).expect("YAML");
    let recipes = ["one", "two", "three"].map(|name| {
        let service = &compose["services"][name];
        let variables = service["environment"].as_object().expect("a map").iter();
        let volume = text(&service["volumes"][0]);
        Recipe {
            line: line_in_image(&service["command"]),
            variables: variables.map(|(name, value)| (name.clone(), text(value))).collect(),
            disk: volume.strip_prefix(&format!("{name}:")).expect("its own volume").into(),
            secret: format!("/run/secrets/{}", text(&service["secrets"][0]["source"])),
        }
    });
    assert_keeps_data(recipes).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_systemd_unit_keeps_its_data() {
    let unit = assignments(&read("chinwag-queue.service").replace("\\\n", ""));
    assert_eq!(unit["StartLimitIntervalSec"], "0");
    let (credential, _) = unit["LoadCredential"].split_once(':').expect("a name and a file");
    let recipes = [1, 2, 3].map(|id| Recipe {
        line: unit["ExecStart"].split_whitespace().map(String::from).collect(),
        variables: assignments(&read("queue.env").replace("_ID=1", &format!("_ID={id}"))),
        disk: format!("/var/lib/{}", unit["StateDirectory"]),
        secret: format!("/run/credentials/%n/{credential}"),
    });
    assert_keeps_data(recipes).await;
}

/// Returns the image's entry point, followed by `arguments`.
fn line_in_image(arguments: &Value) -> Vec<String> {
    let image = read("Dockerfile");
    let entry = image.lines().find_map(|line| line.strip_prefix("ENTRYPOINT "));
    let entry: Value = serde_json::from_str(entry.expect("it has one")).expect("JSON");
    list(&entry).chain(list(arguments)).map(text).collect()
}

fn assignments(file: &str) -> BTreeMap<String, String> {
    let lines = file.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.into(), value.into())).collect()
}

fn read(file: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/queue");
    fs::read_to_string(folder.join(file)).expect("it is in the repository")
}

fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().expect("a list").iter()
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}
