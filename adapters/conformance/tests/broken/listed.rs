//! Checks that the suite lists every case.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Returns the cases that a file defines: the public functions that take a host and nothing else.
fn cases(source: &str) -> impl Iterator<Item = String> {
    source.split("\npub async fn ").skip(1).filter_map(|function| {
        let signature: String = function.split('{').next()?.split_whitespace().collect();
        let (name, rest) = signature.split_once('(')?;
        matches!(rest, "host:&dynHost)" | "host:&dynHost,)").then(|| name.to_owned())
    })
}

#[test]
fn every_case_is_in_the_suite() {
    let list = include_str!("../../src/lib.rs").split_once("] $host;\n").expect("the list").1;
    let listed: BTreeSet<&str> =
        list.split("};").next().expect("its end").split_whitespace().collect();
    let files =
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cases")).expect("a folder");
    let sources = files.map(|file| fs::read_to_string(file.expect("a file").path()).expect("text"));
    let written: Vec<String> = sources.flat_map(|source| Vec::from_iter(cases(&source))).collect();
    assert!(written.len() > 100, "the cases were found: {written:?}");
    let missing = Vec::from_iter(written.iter().filter(|case| !listed.contains(case.as_str())));
    assert!(missing.is_empty(), "`suite!` lacks {missing:?}");
}
