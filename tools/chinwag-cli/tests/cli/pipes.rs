//! The tool between pipes.

use std::fs;
use std::io::{self, Write as _};
use std::process::Stdio;

use chinwag_admin::{Admin, Administration};
use chinwag_leases::Leases;
use chinwag_tests::authority::Authority;
use chinwag_tokio::{Node, Secret};
use tokio::process::Command;
use tokio::time::timeout;

use crate::cluster::{Cluster, GENEROUS, PATIENT, any_port, ended, patient_rpc, texts, tool};

/// Returns the exit code of `command`, whose reader has closed the pipe.
async fn unread(mut command: Command) -> Option<i32> {
    let (reader, writer) = io::pipe().expect("a pipe");
    drop(reader);
    let status = timeout(GENEROUS, command.stdout(writer).stderr(Stdio::null()).status()).await;
    status.expect("it ends").expect("it starts").code()
}

/// Returns a pipe from which `contents` can be read once.
fn piped(contents: &[u8]) -> io::PipeReader {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    writer.write_all(contents).expect("it fits");
    reader
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_pipe_changes_no_exit_code() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    assert!(cluster.nodes[2].remove_service::<Administration>());
    cluster.nodes[0].add_extension(Leases::voters([1, 8, 9])).await.expect("it is new");
    let secret = cluster.secret.as_ref().expect("it has one").to_string_lossy();
    for (args, code) in [
        (&["keys", "install", &secret][..], 1),
        (&["keys", "list"], 1),
        (&["leases"], 1),
        (&["status"], 1),
        (&["why", "9"], 1),
        (&["members"], 0),
        (&["watch"], 0),
        (&["ping", "1", "-c", "1000000"], 0),
    ] {
        for format in [&[][..], &["--json"]] {
            let args = [args, format].concat();
            assert_eq!(unread(cluster.command(&args)).await, Some(code), "{args:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_secret_comes_through_a_pipe() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let digits = "00ff1a2b".repeat(8);
    let mut install = cluster.command(&["keys", "install", "/dev/stdin"]);
    install.stdin(piped(digits.as_bytes()));
    let output = ended(install).await;
    assert!(output.status.success(), "{output:?}");

    let security = cluster.nodes[2].security().expect("it has a secret");
    let keys = security.keys();
    let key = security.install(&digits.parse().expect("a secret")).expect("there is room");
    assert!(keys.contains(&key), "it had the key before");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_file_of_a_certificate_comes_through_a_pipe() {
    let authority = Authority::new("chinwag", [1, 99]);
    let node = Node::builder(1, any_port()).certificates(authority.certificates(1));
    let node = node.secret(Secret::from_bytes([1; 32])).rpc(patient_rpc());
    let node = node.start().await.expect("a free port");
    let seed = node.local_addr().to_string();

    let files = [("--cert", "99.pem"), ("--key", "99.key"), ("--ca", "roots.pem")];
    for (piped_flag, piped_file) in files {
        let mut members = tool(&["members", "-s", &seed, "--trust-domain", "example.org"]);
        members.args(PATIENT).args([piped_flag, "/dev/stdin"]);
        members.stdin(piped(&fs::read(authority.path(piped_file)).expect("it was written")));
        for (flag, file) in files.into_iter().filter(|(flag, _)| *flag != piped_flag) {
            members.arg(flag).arg(authority.path(file));
        }
        let output = ended(members).await;
        assert!(output.status.success(), "{piped_flag}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dash_is_no_file() {
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let folder = tempfile::tempdir().expect("a folder");
    for args in [&["keys", "generate"][..], &["keys", "install"], &["raft", "backup", "sum"]] {
        let mut command = cluster.command(&[args, &["-"]].concat());
        command.current_dir(&folder);
        let output = ended(command).await;
        let (_, error) = texts(&output);
        assert!(output.status.code() == Some(2) && error.contains("give a path"), "{output:?}");
    }
    assert_eq!(folder.path().read_dir().expect("it exists").count(), 0);
}
