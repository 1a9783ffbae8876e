//! The commands of `docs/security.md` that make certificates, run as they stand.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use chinwag::Code;
use chinwag::security::Certificates;
use chinwag_tokio::Guest;

use super::cluster::{Shop, ShopClient, assert_denied};
use super::gateway::{GENEROUS, builder};

const GUIDE: &str = include_str!("../../../docs/security.md");

/// Runs the first block of commands after `heading` in `folder`.
fn run_commands(heading: &str, folder: &Path) {
    let (_, section) = GUIDE.split_once(heading).expect("the guide has the heading");
    let (_, block) = section.split_once("```sh\n").expect("commands follow it");
    let (commands, _) = block.split_once("```").expect("they end");

    let output = Command::new("sh").args(["-ec", commands]).current_dir(folder).output();
    let output = output.expect("there is a shell");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn the_guides_certificates_make_a_cluster_and_a_guest_that_can_be_revoked() {
    let openssl = Command::new("openssl").arg("version").output();
    if openssl.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return println!("skipped: openssl is not installed");
    }

    let folder = tempfile::tempdir().expect("a folder");
    run_commands("### Make the certificates", folder.path());
    let path = |name: String| folder.path().join(name);
    let files = |name: &str| {
        let [chain, key] = ["pem", "key"].map(|ending| path(format!("{name}.{ending}")));
        let own = Certificates::new("example.org", chain, key, path("roots.pem".into()));
        own.revocation_lists(path("revoked.pem".into()))
    };

    let mut nodes: Vec<chinwag_tokio::Node> = Vec::new();
    for id in 1..=3 {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let node = builder(id, files(&format!("node-{id}"))).cluster("my-app");
        let node = node.seeds(seeds).start().await.expect("it starts");
        node.add_service(Shop::default()).expect("added");
        nodes.push(node);
    }
    nodes[0].wait_for(|view| view.live() == 3, GENEROUS).await.expect("they meet");

    let connect = async |name| {
        let guest = Guest::builder_at([nodes[0].local_addr()]).cluster("my-app");
        guest.certificates(files(name)).connect().await.expect("it connects")
    };
    let operator = connect("operator").await;
    ShopClient(operator.client(1)).refund().await.expect("it has a member's rights");

    let gateway = connect("gateway").await;
    let shop = ShopClient(gateway.client(1));
    assert_eq!(*shop.who().await.expect("it is open"), *"GuestCertificate true");
    assert_denied(shop.refund().await);

    run_commands("### Renew and revoke", folder.path());
    let security = nodes[0].security().expect("it is encrypted");
    assert!(security.reload_certificates().expect("the files are good"));
    assert_eq!(shop.who().await.expect_err("it is revoked").code, Code::Unavailable);
}
