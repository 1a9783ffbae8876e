//! Compares the public API of the tree with that of each release: each fact that rustdoc states of
//! a release must hold of the tree too, with default features and with all.
//!
//! Arguments: `ALLOWED TREE RELEASE...`, all of them folders. A file in `ALLOWED` with the name of
//! a release lists its facts that may change. Without such a file, none may.

mod document;
mod facts;
mod paths;
mod types;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::Value;

use crate::document::{Features, Library};
use crate::paths::Api;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Returns the elements of a JSON array, and none of `null`.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the name and the content of an enum's variant, as serde writes it.
fn variant(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((name, content)) => (name, content),
        None => (string(value), &Value::Null),
    }
}

/// The libraries of a checkout, with one choice of features.
struct Side {
    crates: Vec<Value>,
    /// A fact for each feature that is on.
    features: BTreeSet<String>,
}

impl Side {
    fn new(libraries: &[Library], features: Features) -> Outcome<Self> {
        let on = libraries.iter().flat_map(|library| {
            let on = library.features(features).into_iter();
            on.map(|feature| format!("feature {}/{feature}", library.name()))
        });
        let crates = libraries.iter().map(|library| library.document(features));
        Ok(Self { crates: crates.collect::<Outcome<_>>()?, features: on.collect() })
    }
}

/// Prints the facts of a release that no longer hold, and returns their number.
fn compare(name: &str, released: &Side, tree: &Side, allowed: &str) -> Outcome<usize> {
    let api = Api::new(&released.crates, None);
    let promised = &facts::of(&api) | &released.features;
    let kept = &facts::of(&Api::new(&tree.crates, Some(&api))) | &tree.features;
    // If a later rustdoc writes another format, both lists could be empty alike.
    let sample = "fn chinwag::Node::id(&Self) -> ";
    if !promised.iter().any(|fact| fact.starts_with(sample)) {
        return Err(format!("rustdoc's output was not understood: it lacks `{sample}`").into());
    }

    let allowed: Vec<&str> =
        allowed.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let is_allowed = |fact: &str| allowed.iter().any(|start| fact.starts_with(start));
    let broken: Vec<&String> = promised.difference(&kept).filter(|it| !is_allowed(it)).collect();
    let added: BTreeSet<&String> = kept.difference(&promised).collect();
    let mut report = format!("{name}: {} of {} facts are broken\n", broken.len(), promised.len());
    for fact in &broken {
        report += &format!("- {fact}\n");
        report.extend(
            added.iter().filter(|it| subject(it) == subject(fact)).map(|it| format!("+ {it}\n")),
        );
    }
    print!("{report}");
    Ok(broken.len())
}

/// Returns the start of a fact: its kind and the path of its item.
fn subject(fact: &str) -> Vec<&str> {
    fact.split([' ', '(']).take(2).collect()
}

fn check(allowed: &Path, tree: &Path, releases: &[PathBuf]) -> Outcome {
    let tree = Library::all(tree)?;
    let libraries = releases.iter().map(|it| Library::all(it)).collect::<Outcome<Vec<_>>>()?;
    let broken_with = |features| -> Outcome<usize> {
        let (tree, mut broken) = (Side::new(&tree, features)?, 0);
        for (folder, libraries) in releases.iter().zip(&libraries) {
            let release = folder.file_name().ok_or("a release is a folder")?;
            let file = allowed.join(release).with_extension("txt");
            let allowed =
                if file.exists() { std::fs::read_to_string(file)? } else { String::new() };
            let name = format!("{}, {features:?} features", release.display());
            broken += compare(&name, &Side::new(libraries, features)?, &tree, &allowed)?;
        }
        Ok(broken)
    };
    let broken = std::thread::scope(|scope| -> Outcome<usize> {
        let by_default = scope.spawn(|| broken_with(Features::Default));
        Ok(broken_with(Features::All)? + by_default.join().expect("no panic")?)
    })?;
    if broken > 0 { Err("facts of a released API no longer hold".into()) } else { Ok(()) }
}

fn main() -> ExitCode {
    let args: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [allowed, tree, releases @ ..] = &args[..] else { panic!("ALLOWED TREE RELEASE...") };
    match check(allowed, tree, releases) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compat: {error}");
            ExitCode::FAILURE
        }
    }
}
