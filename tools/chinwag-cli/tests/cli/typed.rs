//! Values as people type them.

use crate::cluster::{Cluster, ended, failure, texts, tool};

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_value_is_named_and_a_secret_is_never_printed() {
    let cluster = Cluster::start(true, None).await;
    let (seed, secret) = (cluster.nodes[0].local_addr().to_string(), "0a1b".repeat(16));
    let with = |name: &str, value: &str, args: &[&str]| {
        let mut command = tool(&[&["members", "--seed", &seed], args].concat());
        command.env(name, value);
        command
    };
    for name in ["CHINWAG_SECRET_FILE", "CHINWAG_CA_FILE"] {
        let why = format!("{name} is empty: give it a value, or unset it");
        assert_eq!(failure(with(name, "", &[])).await, (2, why));
    }
    for (command, hint) in [
        (with("CHINWAG_SECRET_FILE", &secret, &[]), "give its path"),
        (with("CHINWAG_SECRET_FILE", &secret, &["--help"]), "CHINWAG_SECRET_FILE"),
        (with("CHINWAG_KEY_FILE", &secret, &["--help"]), "CHINWAG_KEY_FILE"),
        (tool(&["keys", "use", &secret]), "'(hidden)' for '<KEY>'"),
        (tool(&["keys", "remove", &secret]), "'(hidden)' for '<KEY>'"),
        (with("CHINWAG_SECRET_FILE", "none", &["--seed", "'127.0.0.1:1"]), "stray quote"),
        (with("CHINWAG_CLUSTER", "shop\r", &[]), "\"shop\\r\" has white space"),
        (with("CHINWAG_SECRET_FILE", "none", &["--timeout", "1M"]), "`M` means months"),
        (with("CHINWAG_SECRET_FILE", "none", &["--timeout", "0s"]), "a timeout of zero"),
    ] {
        let (out, err) = texts(&ended(command).await);
        let said = out + &err;
        assert!(said.contains(hint) && !said.contains(&secret), "{said}");
    }
}
