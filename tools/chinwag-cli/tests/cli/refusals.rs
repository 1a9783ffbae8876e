//! The exit code tells a refusal at the start of a connection from silence.

use chinwag_admin::Admin;
use chinwag_tests::authority::Authority;
use chinwag_tokio::{Node, Secret};
use tokio::net::TcpListener;

use crate::cluster::{Cluster, PATIENT, any_port, failure, patient_rpc, tool, unused_addr};

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_either_end_does_not_trust_is_a_refusal() {
    let ours = Authority::new("chinwag", [1, 99]);
    let foreign = Authority::with_root(200, "chinwag", [99]);
    let node = Node::builder(1, any_port()).certificates(ours.certificates(1));
    let node = node.secret(Secret::from_bytes([1; 32])).rpc(patient_rpc());
    let node = node.start().await.expect("a free port");
    let seed = node.local_addr().to_string();

    // The tool checks its certificate against its own roots before it dials.
    let both = foreign.path("both.pem");
    let roots = [&ours, &foreign].map(|authority| authority.path("roots.pem"));
    let roots = roots.map(|file| std::fs::read(file).expect("it was written"));
    std::fs::write(&both, roots.concat()).expect("there is room");

    for (roots, cause) in [
        (both, "the peer does not accept this node's certificate"),
        (foreign.path("roots.pem"), ": the certificate "),
    ] {
        let mut members = tool(&["members", "-s", &seed, "--trust-domain", "example.org"]);
        members.args(PATIENT).arg("--ca").arg(roots);
        members.arg("--cert").arg(foreign.path("99.pem")).arg("--key").arg(foreign.path("99.key"));
        let (code, line) = failure(members).await;
        assert!(code == 1 && line.starts_with("refused: "), "{code}: {line}");
        assert!(line.contains(cause), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guests_certificate_is_told_that_it_is_refused() {
    let authority = Authority::new("chinwag", [1]);
    authority.issue_guest(99, 99);
    let node = Node::builder(1, any_port()).certificates(authority.certificates(1));
    let node = node.secret(Secret::from_bytes([1; 32])).rpc(patient_rpc());
    let node = node.start().await.expect("a free port");
    node.add_extension(Admin::Open).await.expect("it is added");
    let seed = node.local_addr().to_string();

    let backup = authority.path("backup");
    let backup = backup.to_str().expect("text");
    for args in [&["raft", "backup", "text", backup][..], &["leave", "1"], &["stats", "1"]] {
        let mut command = tool(args);
        command.args(["-s", &seed, "--trust-domain", "example.org"]).args(PATIENT);
        command.arg("--ca").arg(authority.path("roots.pem"));
        command.arg("--cert").arg(authority.path("guest-99.pem"));
        command.arg("--key").arg(authority.path("guest-99.key"));

        let (code, line) = failure(command).await;
        assert!(code == 1 && line.contains("it refuses this caller"), "{code}: {line}");
        assert!(line.contains("is not open to a guest's certificate"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seed_that_is_down_hides_no_refusal() {
    let cluster = Cluster::start(false, None).await;
    let seeds = format!("{},{}", unused_addr(), cluster.nodes[0].local_addr());
    let mut members = tool(&["members", "-s", &seeds, "--cluster", "bank"]);
    members.args(PATIENT);
    let (code, line) = failure(members).await;
    assert!(code == 1 && line.contains("the peer is in cluster \"shop\""), "{code}: {line}");
}

/// A load balancer without backends does this.
#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_closes_without_a_word_has_not_refused() {
    let listener = TcpListener::bind(any_port()).await.expect("a free port");
    let seed = listener.local_addr().expect("it is bound").to_string();
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });

    let secured = Cluster::empty(true);
    for secret in [&secured.secret, &None] {
        let mut members = tool(&["members", "-s", &seed]);
        if let Some(file) = secret {
            members.arg("--secret").arg(file);
        }
        let (code, line) = failure(members).await;
        assert!(code == 3 && line.starts_with("no member answered: "), "{code}: {line}");
    }
}
