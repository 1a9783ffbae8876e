//! An error quotes at most a short part of a bad input, and still names the cause.

use std::fmt::Display;

use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag::{Config, Consistency, Secret};
use chinwag_leases::LeasesError;
use chinwag_openraft::RedbLog;
use chinwag_tokio::{Guest, Node};
use serde::Deserialize;
use serde::Serialize;
use serde_json::json;

/// The most characters of an error's text.
const LEN_MAX: usize = 1_000;

#[derive(Serialize, Deserialize)]
enum Colour {
    Red,
}

fn text_of<T, E: Display>(result: Result<T, E>) -> String {
    result.err().expect("the input is bad").to_string()
}

#[tokio::test]
async fn errors_are_short_whatever_the_input() {
    let long = "é".repeat(100_000);
    let path = "a b/".repeat(25_000);
    let setting = |key: &str, value: &str| serde_json::from_value::<Config>(json!({ key: value }));
    let cbor = || CborCodec::encode(&long).expect("encoded").into();
    let builder = Node::builder(1, ([127, 0, 0, 1], 0).into());
    let stray_quote = format!("{long}':7000");

    let errors = [
        ("is no consistency level", text_of(long.parse::<Consistency>())),
        ("unknown preset", text_of(setting("preset", &long))),
        ("unknown field", text_of(setting(&long, "1"))),
        ("expected usize", text_of(setting("gossip_fanout", &long))),
        ("is no duration", text_of(setting("probe_interval", &format!("1{}", "x".repeat(9_999))))),
        ("has no port", text_of(builder.seeds([long.clone()]).start().await)),
        ("has no port", text_of(Guest::builder([long.clone()]).connect().await)),
        ("stray quote", chinwag::cluster::seed_warnings(&stray_quote).collect()),
        ("white space", chinwag::cluster::cluster_warning(&format!("{long} ")).expect("a warning")),
        ("expected `Red`", text_of(<CborCodec as Codec<Colour>>::decode(cbor()))),
        ("the secret in", text_of(Secret::from_file(&path))),
        ("the Raft log", text_of(RedbLog::open(&path).await)),
        ("different voters", LeasesError::Voters((0..10_000).collect()).to_string()),
        ("is no duration", text_of(chinwag_sim::__internals::base::span::span(&long))),
    ];

    let is_bad =
        |(cause, text): &&(&str, String)| !text.contains(cause) || text.chars().count() > LEN_MAX;
    let bad = errors.iter().filter(is_bad).map(|(cause, text)| (cause, text.len()));
    assert_eq!(Vec::from_iter(bad), []);
}
