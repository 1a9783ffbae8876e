//! The layers of a crate: which file imports which, read from the tokens of the sources.
//!
//! An import is a path that begins with `crate::` or `super::`, in a `use` or anywhere else. A
//! path to a name that the root of the crate re-exports counts as an import of the file that has
//! it. The layer of a file is its folder. The file at the root of the crate imports all layers
//! and is imported by none. Documentation and items under `#[cfg(test)]` may name anything.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

const DRIVER: &[&str] = &[
    "tcp",
    "base",
    "secure",
    "life",
    "balance",
    "health",
    "stats",
    "message",
    "link",
    "serve+shared",
    "call",
    "node",
];
const STORE: &[&str] = &["model", "storage", "roster", "replica", "sync", "api", "fuzzing"];
const SIM: &[&str] = &[
    "base",
    "fault",
    "network",
    "checker",
    "node",
    "net",
    "disk",
    "history",
    "check",
    "__internals",
];
const LAB: &[&str] =
    &["timers", "checker", "protocol", "ledger", "workload", "search", "experiments", "cli"];
const LINK: &[&str] = &[
    "state",
    "backlog_gate",
    "handle",
    "call",
    "one_way",
    "local",
    "replaced",
    "streams",
    "stream_halves",
    "subscriptions",
    "serve",
    "routes",
    "table",
    "leaving",
    "task",
];
const RPC: &[&str] = &["types", "wire", "flow", "send", "recv", "stream", "connection", "channel"];
const STACK: &[&str] = &[
    "ids",
    "output",
    "socket",
    "peer_check",
    "requests",
    "link",
    "links",
    "test_dials",
    "calls",
    "mailboxes",
    "credit",
    "readers",
    "backpressure",
    "inbox",
    "sender",
    "outboxes",
    "leave",
    "router",
    "machine",
];

/// The sources of a crate, the module of it that has layers (`None` for the whole crate), and those
/// layers, lowest first. A file imports its own layer and those before it. A `+` joins two folders
/// that form one layer.
pub(crate) const LAYERED: &[(&str, Option<&str>, &[&str])] = &[
    ("core/src", Some("rpc"), RPC),
    ("core/src", Some("stack"), STACK),
    ("driver/src", None, DRIVER),
    ("driver/src", Some("link"), LINK),
    ("extensions/store/src", None, STORE),
    ("sim/src", None, SIM),
    ("sim/lab/src", None, LAB),
];

/// The files of one crate and what each of them imports, by module path such as `link::task`.
pub(crate) struct Imports {
    of: BTreeMap<String, BTreeSet<String>>,
}

impl Imports {
    /// Reads the modules of a crate: the path of each file from `src/`, and its text.
    pub(crate) fn parse(files: &[(String, String)]) -> Self {
        let modules: BTreeMap<String, &str> =
            files.iter().map(|(file, text)| (module(file), &**text)).collect();
        let root = modules.get("").copied().unwrap_or_default();
        let exported = exports(&paths(root, ""), &modules);
        let mut of = BTreeMap::new();
        for (module, text) in &modules {
            let is_test = module.split("::").any(|part| part == "tests");
            if module.is_empty() || is_test {
                continue;
            }
            let imported = paths(text, module).into_iter().filter_map(|path| {
                let name = path.first()?;
                file_of(&path, &modules).or_else(|| exported.get(name).cloned())
            });
            let imported: BTreeSet<String> = imported.filter(|other| other != module).collect();
            of.insert(module.clone(), imported);
        }
        Self { of }
    }

    /// Returns the files below `module` and their imports of each other, with paths relative to it.
    /// A name that `module` itself re-exports counts as an import from above all layers.
    pub(crate) fn within(self, module: &str) -> Self {
        let prefix = format!("{module}::");
        let inner = |path: &String| path.strip_prefix(&prefix).map(String::from);
        let of = self.of.iter().filter_map(|(file, imported)| {
            let own = |path: &String| inner(path).or((path == module).then(|| path.clone()));
            Some((inner(file)?, imported.iter().filter_map(own).collect()))
        });
        Self { of: of.collect() }
    }

    /// Returns the number of files.
    pub(crate) fn len(&self) -> usize {
        self.of.len()
    }

    /// Returns a message for each import from a higher layer, and for each file that is in no
    /// layer.
    pub(crate) fn upward(&self, layers: &[&str]) -> Vec<String> {
        let level = |module: &str| {
            let folder = module.split("::").next().unwrap_or_default();
            layers.iter().position(|layer| layer.split('+').any(|name| name == folder))
        };
        let mut complaints = Vec::new();
        for (module, imported) in &self.of {
            let Some(own) = level(module) else {
                complaints.push(format!("{module} is in none of the layers {layers:?}"));
                continue;
            };
            for other in imported {
                if level(other).is_none_or(|other| other > own) {
                    complaints.push(format!("{module} imports {other}, which is above it"));
                }
            }
        }
        complaints
    }
}

/// `link/task.rs` is the module `link::task`, `link/mod.rs` is `link`, `lib.rs` is the root.
fn module(file: &str) -> String {
    let path = file.trim_end_matches(".rs").trim_end_matches("/mod");
    if path == "lib" { String::new() } else { path.replace('/', "::") }
}

/// Returns the longest prefix of `path` that is a module with its own file.
fn file_of(path: &[String], modules: &BTreeMap<String, &str>) -> Option<String> {
    let beginnings = (1..=path.len()).rev().map(|len| path[..len].join("::"));
    beginnings.into_iter().find(|module| modules.contains_key(module))
}

/// Maps each name that the crate root re-exports to the module that it comes from.
fn exports(paths: &[Vec<String>], modules: &BTreeMap<String, &str>) -> BTreeMap<String, String> {
    let named =
        paths.iter().filter_map(|path| Some((path.last()?.clone(), file_of(path, modules)?)));
    named.collect()
}

/// Returns the crate-internal paths in `text`, the source of `module`, relative to the crate root.
/// In the root's `use` items, `base::x` means `crate::base::x`.
fn paths(text: &str, module: &str) -> Vec<Vec<String>> {
    let tokens: TokenStream = text.parse().unwrap_or_else(|error| panic!("{module}: {error}"));
    let own: Vec<String> =
        module.split("::").filter(|part| !part.is_empty()).map(String::from).collect();
    let mut found = Vec::new();
    scan(tokens, &own, &mut found);
    found
}

/// Adds the paths in `tokens` to `found`. `own` is their module's path, which is empty at the root.
fn scan(tokens: TokenStream, own: &[String], found: &mut Vec<Vec<String>>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut at = 0;
    while at < tokens.len() {
        let rest = &tokens[at + 1..];
        if is_cfg_test(&tokens[at..]) {
            at += 2 + item_len(&tokens[at + 2..]);
            continue;
        }
        match (word_at(&tokens, at).as_deref(), rest) {
            (Some("mod"), [TokenTree::Ident(name), TokenTree::Group(body), ..]) => {
                scan(body.stream(), &[own, &[name.to_string()]].concat(), found);
                at += 3;
                continue;
            }
            // A visibility such as `pub(in crate::rpc)` imports nothing.
            (Some("pub"), [TokenTree::Group(_), ..]) => {
                at += 2;
                continue;
            }
            (Some("use"), [TokenTree::Ident(_), ..]) if own.is_empty() => {
                branch(Vec::new(), rest, found);
            }
            (Some("crate"), _) if is_path_of_exported_macro(&tokens, at) => {}
            (Some("crate"), rest) if is_path(rest) => follow(Vec::new(), rest, found),
            (Some("super"), rest) if is_path(rest) => follow(parent(own), rest, found),
            _ => {}
        }
        if let TokenTree::Group(group) = &tokens[at] {
            scan(group.stream(), own, found);
        }
        at += 1;
    }
}

/// Adds the paths that begin with `base` and end or continue with `rest`.
fn follow(base: Vec<String>, rest: &[TokenTree], found: &mut Vec<Vec<String>>) {
    if is_path(rest) { branch(base, &rest[2..], found) } else { found.push(base) }
}

/// Adds the paths that continue `base` with `rest`: a name, or a tree of names in braces.
fn branch(base: Vec<String>, rest: &[TokenTree], found: &mut Vec<Vec<String>>) {
    match rest.first() {
        Some(TokenTree::Ident(word)) => match word.to_string().as_str() {
            "self" | "crate" => follow(base, &rest[1..], found),
            "super" => follow(parent(&base), &rest[1..], found),
            name => follow([base, vec![name.into()]].concat(), &rest[1..], found),
        },
        Some(TokenTree::Group(tree)) if tree.delimiter() == Delimiter::Brace => {
            let tokens: Vec<TokenTree> = tree.stream().into_iter().collect();
            let branches = tokens.split(|token| is_punct(token, ','));
            for rest in branches.filter(|branch| !branch.is_empty()) {
                branch(base.clone(), rest, found);
            }
        }
        _ => found.push(base),
    }
}

fn parent(module: &[String]) -> Vec<String> {
    module[..module.len().saturating_sub(1)].to_vec()
}

/// Whether the `crate` at `at` begins `$crate::__internals`. An exported macro expands in a user's
/// crate, so it has no other path to the items of its own file.
fn is_path_of_exported_macro(tokens: &[TokenTree], at: usize) -> bool {
    let follows_dollar = at > 0 && is_punct(&tokens[at - 1], '$');
    follows_dollar && word_at(tokens, at + 3).as_deref() == Some("__internals")
}

/// Whether `::` comes next.
fn is_path(rest: &[TokenTree]) -> bool {
    matches!(rest, [one, other, ..] if is_punct(one, ':') && is_punct(other, ':'))
}

pub(crate) fn is_punct(token: &TokenTree, wanted: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == wanted)
}

fn word_at(tokens: &[TokenTree], at: usize) -> Option<String> {
    match tokens.get(at) {
        Some(TokenTree::Ident(word)) => Some(word.to_string()),
        _ => None,
    }
}

fn is_cfg_test(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Punct(sign), TokenTree::Group(group), ..] = tokens else { return false };
    sign.as_char() == '#' && group.stream().to_string().replace(' ', "") == "cfg(test)"
}

/// Returns the number of tokens in the first item, including its block or semicolon.
fn item_len(tokens: &[TokenTree]) -> usize {
    let is_block = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        _ => false,
    };
    let ends = |token: &TokenTree| is_block(token) || is_punct(token, ';');
    tokens.iter().position(ends).map_or(tokens.len(), |at| at + 1)
}

#[cfg(test)]
fn imports(files: &[(&str, &str)]) -> Imports {
    let owned: Vec<_> =
        files.iter().map(|(file, text)| (file.to_string(), text.to_string())).collect();
    Imports::parse(&owned)
}

#[test]
fn an_import_that_runs_up_is_seen_in_every_form() {
    let root = ("lib.rs", "mod base; mod call; pub use call::client::{Client, Reply};");
    let client = ("call/client.rs", "use crate::base::sync::lock;");
    for (what, text) in [
        ("a use", "use crate::call::client::Client;"),
        ("a use of the module", "use crate::call::client;"),
        ("a tree", "use crate::{base::limits, call::client::{self, Client}};"),
        ("a path in code", "fn f() -> u8 { let x: crate::call::client::Client = g(); 0 }"),
        ("a name that the root re-exports", "fn f(x: crate::Reply) {}"),
        ("a relative path", "use super::super::call::client::Client;"),
    ] {
        let found = imports(&[root, ("base/sync.rs", text), client]);
        let expected = ["base::sync imports call::client, which is above it"];
        assert_eq!(found.upward(DRIVER), expected, "{what}");
    }
    for (what, text) in [
        ("documentation", "/// See [`Client`](crate::Client).\nfn f() {}"),
        ("a test", "#[cfg(test)]\nmod tests { use crate::call::client::Client; }"),
        ("its own layer", "use super::limits::MAX; use crate::base::limits;"),
        ("another crate", "use chinwag_core::call::client::Client;"),
    ] {
        let limits = ("base/limits.rs", "");
        let found = imports(&[root, ("base/sync.rs", text), client, limits]);
        assert_eq!(found.upward(DRIVER), [""; 0], "{what}");
    }
    let stray = imports(&[root, ("stray.rs", "")]).upward(DRIVER);
    assert!(stray[0].starts_with("stray is in none of the layers"), "{stray:?}");
}

#[test]
fn the_layers_of_one_module_are_checked_apart_from_its_crate() {
    let text = "use crate::{rpc::{Event, send::calls::Calls}, wire::Reader};";
    let files = [("rpc/mod.rs", ""), ("rpc/send/calls.rs", ""), ("wire/mod.rs", "")];
    let found = imports(&[&files[..], &[("rpc/types/ids.rs", text)]].concat()).within("rpc");
    let above = |other| format!("types::ids imports {other}, which is above it");
    assert_eq!(found.upward(RPC), ["rpc", "send::calls"].map(above));
}
