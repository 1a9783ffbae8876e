//! Compares the public API of the tree with that of the release: each fact that rustdoc states of
//! the release must hold of the tree too.
//!
//! Arguments: the folder in which `.ci/compat` has left cargo's `metadata.json` and
//! `artifacts.json`, and the file of the facts that may change.

mod document;
mod facts;
mod paths;
mod types;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use serde_json::Value;

use crate::document::{Side, Workspace};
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

fn compare(folder: &Path, allowed: &str) -> Outcome {
    let workspace = Workspace::read(folder)?;
    let (released, tree) = std::thread::scope(|scope| {
        let released = scope.spawn(|| workspace.document(Side::Released));
        let tree = workspace.document(Side::Tree);
        (released.join().expect("no panic"), tree)
    });
    let (released, tree) = (released?, tree?);
    let released = Api::new(&released, None);
    let (promised, kept) = (facts::of(&released), facts::of(&Api::new(&tree, Some(&released))));
    // If a later rustdoc writes another format, both lists could be empty alike.
    let sample = "fn chinwag::Node::id(&Self) -> chinwag_core::id::NodeId";
    if !promised.contains(sample) {
        return Err(format!("rustdoc's output was not understood: it lacks `{sample}`").into());
    }

    let allowed: Vec<&str> =
        allowed.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let is_allowed = |fact: &str| allowed.iter().any(|start| fact.starts_with(start));
    let broken: Vec<&String> = promised.difference(&kept).filter(|it| !is_allowed(it)).collect();
    let added: BTreeSet<&String> = kept.difference(&promised).collect();
    for fact in &broken {
        eprintln!("- {fact}");
        added.iter().filter(|it| subject(it) == subject(fact)).for_each(|it| eprintln!("+ {it}"));
    }
    if !broken.is_empty() {
        return Err(format!("{} facts of the released API no longer hold", broken.len()).into());
    }
    println!("{} facts of the released API hold, and {} are new", promised.len(), added.len());
    Ok(())
}

/// Returns the start of a fact: its kind and the path of its item.
fn subject(fact: &str) -> Vec<&str> {
    fact.split([' ', '(']).take(2).collect()
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [folder, allowed] = &args[..] else { panic!("arguments: FOLDER ALLOWED") };
    let allowed = std::fs::read_to_string(allowed).expect("the file of allowed changes");
    match compare(Path::new(folder), &allowed) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compat: {error}");
            ExitCode::FAILURE
        }
    }
}
