//! chinwag beside a program's own rustls, and on the oldest versions that its manifests allow.

use std::assert_matches;
use std::error::Error;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;

use chinwag::error::StartError;
use chinwag::tokio::Node;
use chinwag::{Secret, service};

const GUIDE: &str = include_str!("../../../docs/troubleshooting.md");
const PATIENCE: Duration = Duration::from_mins(1);

#[test]
fn the_guide_quotes_the_panic_of_two_providers_and_its_cure() {
    let quoted = "no process-level CryptoProvider available";
    let panic = catch_unwind(rustls::ClientConfig::builder).expect_err("rustls cannot choose");
    assert!(panic.downcast_ref::<String>().is_some_and(|text| text.contains(quoted)));
    assert!(GUIDE.contains(quoted));

    rustls::crypto::aws_lc_rs::default_provider().install_default().expect("it is the first");
    assert!(GUIDE.contains("rustls::crypto::aws_lc_rs::default_provider().install_default()"));
    assert!(catch_unwind(rustls::ClientConfig::builder).is_ok());
}

struct Doubler;

#[service(name = "doubler")]
impl Doubler {
    #[method(name = "double")]
    async fn double(&self, number: u32) -> u32 {
        2 * number
    }
}

#[tokio::test]
async fn nodes_with_the_programs_provider_call_each_other_and_one_with_ring()
-> Result<(), Box<dyn Error>> {
    let mut nodes: Vec<Node> = Vec::new();
    for id in 1..=3 {
        let mut builder = Node::builder(id, "127.0.0.1:0".parse()?)
            .secret(Secret::from_bytes([1; 32]))
            .seeds(nodes.iter().map(|node| node.local_addr().to_string()));
        if id != 2 {
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            builder = builder.crypto_provider(provider);
        }
        let node = builder.start().await?;
        node.add_service(Doubler)?;
        nodes.push(node);
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == 3, PATIENCE).await?;
        for peer in 1..=3 {
            assert_eq!(*DoublerClient(node.client(peer).timeout(PATIENCE)).double(21).await?, 42);
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_provider_without_ciphers_is_refused() -> Result<(), Box<dyn Error>> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.cipher_suites.clear();
    let builder = Node::builder(1, "127.0.0.1:0".parse()?).secret(Secret::from_bytes([1; 32]));
    let started = builder.crypto_provider(Arc::new(provider)).start().await;
    assert_matches!(started, Err(StartError::Security(_)));
    Ok(())
}

#[test]
fn the_pinned_versions_are_the_oldest_that_the_libraries_allow() {
    let version = |manifest: &'static str, name: &str| {
        let line = manifest.lines().find(|line| line.starts_with(&format!("{name} = ")));
        let version = line.and_then(|line| line.split('"').nth(1)).expect("it is a dependency");
        version.trim_start_matches('=').trim_end_matches(".0")
    };
    let root = include_str!("../../../Cargo.toml");
    let (_, shared) = root.split_once("[workspace.dependencies]").expect("it has that table");
    for name in ["bytes", "prost", "serde", "tokio", "tracing"] {
        let required = version(shared, name);
        assert_eq!(version(include_str!("Cargo.toml"), name), required, "{name}");
    }
    for name in ["arc-swap", "rustls"] {
        let required = version(include_str!("../../../driver/Cargo.toml"), name);
        assert_eq!(version(include_str!("Cargo.toml"), name), required, "{name}");
    }
}
