//! This build against the files and values of the releases (`tests/upgrade/golden/README.md`).

mod macros;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chinwag_tokio::messages::{Layouts, Message, Method, Never, Streaming};
use chinwag_tokio::monitoring::Metric;
use chinwag_tokio::{Config, Node, Raw, Secret};
use tempfile::{NamedTempFile, TempDir, TempPath};

const PATIENCE: Duration = Duration::from_mins(1);

fn golden(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/upgrade/golden").join(file)
}

/// Copies a file with secrets, because git does not keep the mode that makes it private.
fn private_copy(file: &str, folder: &TempDir) -> TempPath {
    let copy = NamedTempFile::new_in(folder).expect("a private file").into_temp_path();
    fs::write(&copy, fs::read(golden(file)).expect("golden")).expect("written");
    copy
}

/// Asserts that each line of `file` is among `lines`.
#[track_caller]
fn assert_lines(file: &str, lines: &[String]) {
    let recorded = fs::read_to_string(golden(file)).expect("a golden file");
    assert!(!recorded.is_empty());
    for line in recorded.lines() {
        assert!(lines.iter().any(|ours| ours == line), "`{line}` is not among {lines:#?}");
    }
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Order {
    item: String,
    count: u32,
    note: Option<Vec<u16>>,
}

impl Message for Order {
    type Reply = Vec<u64>;
    const NAME: &'static str = "order";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Order {
    type In = Never;
    type Out = String;
}

struct Upload;

impl Method for Upload {
    type Request = Raw;
    type Reply = ();
    const NAME: &'static str = "upload";
    const LAYOUTS: Layouts = Layouts::NONE;
}

fn messages() -> Vec<String> {
    let order = Order { item: "a rather long name".into(), count: 3, note: Some(vec![1, 2]) };
    let archived = rkyv::to_bytes::<rkyv::rancor::Error>(&order).expect("archived");
    vec![
        format!("fingerprint of a message = {:x}", <Order as Message>::FINGERPRINT.get()),
        format!("fingerprint of a stream = {:x}", Order::STREAM_FINGERPRINT.get()),
        format!("fingerprint of raw bytes = {:x}", Upload::FINGERPRINT.get()),
        format!("archive of a message = {:?}", archived.as_slice()),
    ]
}

fn metrics() -> Vec<String> {
    Metric::ALL.iter().map(|metric| format!("{} = {:?}", metric.name, metric.kind)).collect()
}

#[test]
fn messages_keep_their_fingerprints_and_bytes() {
    assert_lines("f48584e1/messages.txt", &messages());
}

#[test]
fn metrics_keep_their_names() {
    assert_lines("f48584e1/metrics.txt", &metrics());
    assert_lines("344bef83/metrics.txt", &metrics());
}

#[tokio::test]
async fn a_node_starts_from_the_secret_file_and_the_member_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let secret_file = private_copy("f48584e1/secret.txt", &folder);
    let builder = |id: u64, secret| {
        let listen = "127.0.0.1:0".parse().expect("an address");
        Node::builder(id, listen).config(Config::local()).secret(secret)
    };
    let counting = Secret::from_bytes(std::array::from_fn(|at| at.to_le_bytes()[0]));
    let first = builder(1, counting).start().await.expect("started");

    // Only the port is replaced, by that of the node which this test has started.
    let recorded = fs::read_to_string(golden("f48584e1/members.txt")).expect("golden");
    let port = recorded.trim_end().rsplit_once(':').expect("an address").1;
    let members = folder.path().join("members");
    fs::write(&members, recorded.replace(port, &first.local_addr().port().to_string()))
        .expect("written");
    let secret = Secret::from_file(&secret_file).expect("read");
    let second = builder(2, secret).member_file(&members).start().await.expect("started");
    second.wait_for(|view| view.live() == 2, PATIENCE).await.expect("joined");
}

/// The recorded node started with key 1, installed 2 and 3, used 2 and removed 1.
#[tokio::test]
async fn a_node_starts_from_the_keyring_file_and_writes_it_alike() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = private_copy("344bef83/keyring.txt", &folder);
    let recorded = fs::read_to_string(&file).expect("copied");
    let key = |byte| Secret::from_bytes([byte; 32]);
    let builder = Node::builder(1, "127.0.0.1:0".parse().expect("an address")).cluster("golden");
    let node = builder.secret(key(1)).keyring_file(&*file).start().await.expect("started");
    let security = node.security().expect("it is encrypted");
    let keys = security.keys();
    assert_eq!(keys.len(), 2, "the removed key does not come back");
    assert_eq!(security.install(&key(2)), Ok(security.key_in_use()));

    security.use_key(security.install(&key(3)).expect("it is there")).expect("used");
    assert_ne!(fs::read_to_string(&file).expect("written"), recorded);
    security.use_key(keys[0]).expect("used");
    assert_eq!(fs::read_to_string(&file).expect("written"), recorded);
}
