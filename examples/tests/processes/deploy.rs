//! Tests the recipes of `deploy/`. With each one's settings, the example `shards` must start,
//! become ready and leave gracefully on a signal. Addresses are replaced, because those hosts do
//! not exist here. If systemd is installed, it checks the unit file.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use chinwag::{Identity, Secret};
use serde_json::Value;

const PROGRAM: &str = env!("CARGO_BIN_EXE_chinwag-shards");

fn recipe(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(file)
}

fn read(file: &str) -> String {
    std::fs::read_to_string(recipe(file)).expect("it is in the repository")
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Starts a node with the settings of a recipe, asks whether it is ready, and stops it. Returns
/// the first line that the node prints.
fn run(settings: impl IntoIterator<Item = (String, String)>) -> String {
    let mut settings: BTreeMap<String, String> = settings.into_iter().collect();
    if !settings.contains_key("SHARDS_ID_FROM_HOST") {
        assert!(settings.insert("SHARDS_ID".into(), "7".into()).is_some(), "a node needs an id");
    }
    for (name, here) in
        [("SHARDS_LISTEN", "127.0.0.1:0"), ("SHARDS_HTTP", "127.0.0.1:0"), ("SHARDS_SEEDS", "")]
    {
        let given = settings.insert(name.into(), here.into());
        assert!(given.is_some_and(|given| !given.is_empty()), "{name} differs from node to node");
    }
    if let Some(ip) = settings.get_mut("SHARDS_IP") {
        // Kubernetes passes an IPv6 address without brackets.
        let has_ipv6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
        *ip = if has_ipv6 { "::1" } else { "127.0.0.1" }.into();
    }
    let ip = settings.get("SHARDS_IP").cloned().unwrap_or_default();
    // The recipe's secret file does not exist on this host, so create one.
    let folder = tempfile::tempdir().expect("a folder");
    if let Some(file) = settings.get_mut("SHARDS_SECRET") {
        let here = folder.path().join("cluster.key");
        let secret = Secret::generate().expect("random bytes");
        secret.write_new(&here).expect("written");
        *file = here.to_str().expect("a plain path").into();
    }
    let mut child = Command::new(PROGRAM)
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/shards.toml"))
        .envs(settings)
        // A child that outlives a failed test must not keep the test's stdout open.
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it was built");
    let mut said = String::new();
    let mut stderr = BufReader::new(child.stderr.take().expect("piped"));
    stderr.read_line(&mut said).expect("text");
    assert!(said.contains(&ip), "{said}");
    let http = said.trim().rsplit_once("http://").unwrap_or_else(|| panic!("{said}")).1;
    for path in ["/live", "/ready"] {
        let mut stream = TcpStream::connect(http).expect("it listens");
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("received");
        assert!(answer.contains(" 200 OK"), "{path}: {answer}");
    }
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
    assert!(child.wait().expect("a child").success());
    said
}

#[test]
fn a_node_runs_with_the_settings_of_each_compose_service() {
    let compose: Value = serde_saphyr::from_str(&read("compose.yaml")).expect("YAML");
    let services = compose["services"].as_object().expect("services");
    assert_eq!(services.len(), 3);
    assert_eq!(services.values().filter(|service| !service["build"].is_null()).count(), 1);
    for service in services.values() {
        let settings = service["environment"].as_object().expect("settings");
        run(settings.iter().map(|(name, value)| (name.clone(), text(value))));
        assert!(settings["SHARDS_LISTEN"] == "0.0.0.0:7001" && service["networks"].is_null());
        assert_eq!(settings["SHARDS_SECRET"], "/run/secrets/cluster.key");
        assert_eq!(service["secrets"][0]["source"], "cluster.key");
        // The grace period must cover the leave and the calls in flight.
        assert_eq!(service["stop_grace_period"], "45s");
    }
}

#[test]
fn each_compose_service_can_read_its_secret_also_on_windows() {
    for file in ["compose.yaml", "queue/compose.yaml"] {
        let compose: Value = serde_saphyr::from_str(&read(file)).expect("YAML");
        let source = &compose["secrets"]["cluster.key"];
        for service in compose["services"].as_object().expect("services").values() {
            let folder = tempfile::tempdir().expect("a folder");
            let path = folder.path().join("cluster.key");
            Secret::generate().expect("random bytes").write_new(&path).expect("written");
            let mode = mode_on_windows(source, &service["secrets"][0]);
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).expect("it is ours");
            Secret::from_file(&path).unwrap_or_else(|error| panic!("{file}: {error}"));

            // Both images run as `nobody`, unless the service names another user.
            let user = if service["user"] == "root" { "0" } else { "65534" };
            let owner = service["secrets"][0]["uid"].as_str().unwrap_or("0");
            assert_eq!(owner, user, "{file}");
            assert!(service["read_only"].is_null(), "{file}: Compose could not copy the secret");
        }

        let export = format!("export {}=", text(&source["environment"]));
        assert!(read("../docs/recipes.md").contains(&export), "the guide lacks `{export}`");
    }
}

/// Returns the mode that Compose gives a secret in a container, if the recipe is on a Windows
/// drive. `source` is the secret's definition, and `reference` is its entry in a service.
fn mode_on_windows(source: &Value, reference: &Value) -> u32 {
    // A file is mounted as it is, whatever mode the service asks for.
    if source["environment"].is_null() {
        return 0o777;
    }

    let mode = reference["mode"].as_u64().unwrap_or(0o444);
    u32::try_from(mode).expect("a mode has 12 bits")
}

#[test]
fn a_node_runs_with_the_settings_of_the_stateful_set() {
    let (service, set, _) = run_pod("kubernetes.yaml", "StatefulSet");
    assert_eq!(set["spec"]["serviceName"], service["metadata"]["name"]);
}

#[test]
fn a_node_of_the_deployment_is_named_after_its_host() {
    let Ok(host) = Identity::of_host() else {
        return crate::common::skipped("the host has no name");
    };
    let (_, deployment, said) = run_pod("kubernetes-deployment.yaml", "Deployment");
    assert_eq!(said.split(' ').nth(1).map(Identity::from), Some(host), "{said}");
    assert_eq!(deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"], 0);
}

/// Runs the pod of the workload `kind` in `file`. Returns the headless service, the workload, and
/// the first line that the node prints.
fn run_pod(file: &str, kind: &str) -> (Value, Value, String) {
    let documents: Vec<Value> = serde_saphyr::from_multiple(&read(file)).expect("YAML");
    let of_kind = |kind: &str| documents.iter().find(|of| of["kind"] == kind).expect("it is there");
    let service = of_kind("Service");
    let set = of_kind(kind);
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    let settings = container["env"].as_array().expect("settings");
    let settings = settings.iter().map(|of| {
        let value = if of["value"].is_null() { &of["valueFrom"] } else { &of["value"] };
        (text(&of["name"]), text(value))
    });
    let said = run(settings);
    assert_eq!(container["imagePullPolicy"], "IfNotPresent", "the image is in no registry");
    // The seed must be the DNS name of the headless service, with the port of the nodes.
    let port = &service["spec"]["ports"][0]["port"];
    let seeds = format!("{}:{port}", text(&service["metadata"]["name"]));
    let given = container["env"].as_array().expect("settings");
    assert!(given.iter().any(|of| of["name"] == "SHARDS_SEEDS" && of["value"] == seeds.as_str()));
    let mut labels = set["spec"]["template"]["metadata"]["labels"].clone();
    let job = labels.as_object_mut().expect("labels").remove("job");
    assert!(job.is_some(), "the alerts need a job for each cluster");
    assert_eq!(service["spec"]["selector"], labels);
    assert_eq!(service["spec"]["ports"][0]["appProtocol"], "tcp");
    assert_eq!(service["spec"]["clusterIP"], "None");
    assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
    let volume = &set["spec"]["template"]["spec"]["volumes"][0]["secret"];
    assert_eq!(volume["defaultMode"], 0o440, "by default everybody can read it");
    // Service links would add variables such as SHARDS_PORT, which `shards` takes for settings.
    assert_eq!(set["spec"]["template"]["spec"]["enableServiceLinks"], false);
    (service.clone(), set.clone(), said)
}

#[test]
fn systemd_accepts_the_unit() {
    let text = read("chinwag-shards.service");
    assert!(text.contains("ExecStart=/usr/local/bin/chinwag-shards "));
    // systemd before 251 ignores a line with `%d`, and the node would start without its secret.
    assert!(text.contains("\nLoadCredential=cluster.key:") && !text.contains("%d"));
    assert!(text.contains("\nEnvironment=SHARDS_SECRET=/run/credentials/%n/cluster.key\n"));
    verify_unit("chinwag-shards.service", &text.replace("/usr/local/bin/chinwag-shards", PROGRAM));
}

/// The package `queue` tests the command line. Here, any program that exists will do.
#[test]
fn systemd_accepts_the_unit_of_the_queue() {
    let text = read("queue/chinwag-queue.service").replace("/usr/local/bin/queue", PROGRAM);
    verify_unit("chinwag-queue.service", &text);
}

fn verify_unit(name: &str, text: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let unit = dir.path().join(name);
    std::fs::write(&unit, text).expect("written");
    match Command::new("systemd-analyze").arg("verify").arg(&unit).output() {
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            let is_about_it = said.lines().any(|line| line.contains(name));
            assert!(output.status.success() && !is_about_it, "{said}");
        }
        Err(_) => crate::common::skipped("systemd-analyze is not installed"),
    }
}
