//! The repository keeps to its own rules: links resolve, imports run down the layers, each crate
//! for users is a package by itself, `unsafe` stays in its two files, no code is unfinished, every
//! cited rule of `docs/protocol.md` exists, and `.ci/run` runs the README's commands.
//!
//! Not checked here: what rustfmt, clippy and rustdoc check. `.ci/run` runs those.

mod commands;
mod layers;
mod links;
mod logs;
mod packages;
mod protocol;
mod source;

use std::fs;
use std::path::{Path, PathBuf};

use layers::Imports;
use source::Source;

/// The files that may say `unsafe`. The product has it in the first alone; the second names a
/// linker's section, which Rust calls unsafe, in programs that only the fuzzer runs.
const UNSAFE_HOMES: [&str; 2] =
    ["adapters/driver/src/message/view.rs", "fuzz/fuzz_targets/counters.rs"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package lies in the repository")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Every Rust file of the repository, by path from its root, sorted.
fn sources() -> Vec<Source> {
    let mut files = Vec::new();
    walk(root(), &mut files, &[".rs"]);
    files.sort();
    assert!(files.len() > 50, "the walk found the repository: {} files", files.len());
    let named = files.into_iter().map(|path| {
        let name = path
            .strip_prefix(root())
            .expect("walked from the root")
            .to_string_lossy()
            .replace('\\', "/");
        Source::parse(&name, &read(&path))
    });
    named.collect()
}

/// Files below `folder` whose names end in one of `endings`.
fn walk(folder: &Path, files: &mut Vec<PathBuf>, endings: &[&str]) {
    for entry in
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()))
    {
        let path = entry.expect("a readable folder").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            if name != "target" && !name.starts_with('.') {
                walk(&path, files, endings);
            }
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            files.push(path);
        }
    }
}

fn assert_none(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn nothing_is_unfinished_or_ignored() {
    let complaints: Vec<String> =
        sources().into_iter().flat_map(|source| source.unfinished).collect();
    assert_none(&complaints);
}

#[test]
fn unsafe_has_its_homes() {
    let sources = sources();
    for home in UNSAFE_HOMES {
        assert!(sources.iter().any(|source| source.name == home), "{home} is where it was");
    }
    let strays = sources.into_iter().filter(|source| !UNSAFE_HOMES.contains(&source.name.as_str()));
    let complaints: Vec<String> = strays.flat_map(|source| source.unsafes).collect();
    assert_none(&complaints);
}

#[test]
fn every_cited_rule_exists() {
    let rules = protocol::rules(&read(&root().join("docs/protocol.md")));
    let mut files = Vec::new();
    for folder in ["core/src", "adapters"] {
        walk(&root().join(folder), &mut files, &[".rs"]);
    }
    files.sort();
    let mut complaints = Vec::new();
    let mut count = 0;
    for path in &files {
        for (line, cited) in protocol::citations(&read(path)) {
            count += 1;
            if !rules.contains(&cited) {
                complaints
                    .push(format!("{}:{line}: docs/protocol.md has no §{cited}", path.display()));
            }
        }
    }
    assert!(count > 50, "citations were found: {count}");
    assert_none(&complaints);
}

#[test]
fn imports_run_down_the_layers() {
    for (folder, layers) in layers::LAYERED {
        let folder = root().join(folder);
        let mut files = Vec::new();
        walk(&folder, &mut files, &[".rs"]);
        let named = files.iter().map(|path| {
            let name = path.strip_prefix(&folder).expect("walked from there").to_string_lossy();
            (name.replace('\\', "/"), read(path))
        });
        let imports = Imports::parse(&named.collect::<Vec<_>>());
        assert!(imports.len() > layers.len(), "{}: {} files", folder.display(), imports.len());
        assert_none(&imports.upward(layers));
    }
}

#[test]
fn ci_runs_the_commands_of_the_readme() {
    let text = |name: &str| read(&root().join(name));
    let mut complaints = commands::complaints(&text("README.md"), &text(".ci/run"));
    for script in [".ci/run", ".ci/repeat"] {
        complaints.extend(commands::other_runners(script, &text(script)));
    }
    assert_none(&complaints);
}

/// The folder of the crate that has the Markdown file `name` in its documentation, where that is a
/// copy of a guide.
fn including_crate(name: &Path) -> Option<&Path> {
    let folder = name.parent().filter(|folder| folder.ends_with("docs"))?;
    folder.parent().filter(|home| home.components().next().is_some())
}

#[test]
fn every_link_between_files_resolves() {
    let mut files = Vec::new();
    walk(root(), &mut files, &[".md", ".rs"]);
    files.sort();
    let read_from_root = |path: &Path| read(&root().join(path));
    let exists = |path: &Path| root().join(path).exists();
    let (mut complaints, mut count) = (Vec::new(), 0);
    for path in &files {
        let name = path.strip_prefix(root()).expect("walked from the root");
        if let Some(home) = including_crate(name) {
            let docs = links::docs(&read(&root().join(home).join("src/lib.rs")));
            complaints.extend(links::stranded(&name.display().to_string(), &read(path), &docs));
            continue;
        }
        let is_markdown = path.extension().is_some_and(|extension| extension == "md");
        let text = if is_markdown { read(path) } else { links::docs(&read(path)) };
        for (line, target) in links::links(&text) {
            count += 1;
            if let Some(fault) = links::fault(name, &target, &read_from_root, &exists) {
                complaints.push(format!("{}:{line}: {target}: {fault}", name.display()));
            }
        }
    }
    assert!(count > 50, "links were found: {count}");
    assert_none(&complaints);
}

#[test]
fn every_log_line_has_a_target() {
    let mut files = Vec::new();
    walk(&root().join("adapters/driver/src"), &mut files, &[".rs"]);
    files.sort();
    let (mut complaints, mut count) = (Vec::new(), 0);
    for path in &files {
        for (line, target) in logs::targets(&read(path)) {
            count += 1;
            if target.is_none() {
                complaints.push(format!("{}:{line}: this line has no target", path.display()));
            }
        }
    }
    assert!(count > 20, "log lines were found: {count}");
    assert_none(&complaints);
}

#[test]
fn crates_for_users_are_packages_by_themselves() {
    let (workspace, sources) = (read(&root().join("Cargo.toml")), sources());
    let repository = packages::repository(&workspace);
    let mut complaints = packages::member_complaints(&workspace);
    for (folder, name) in packages::FOR_USERS {
        let home = root().join(folder);
        complaints.extend(packages::manifest_complaints(name, &read(&home.join("Cargo.toml"))));
        complaints.extend(packages::copy_complaints(folder));
        complaints.extend(packages::include_complaints(folder, &sources));
    }
    let mut files = Vec::new();
    walk(root(), &mut files, &[".md", ".toml"]);
    for path in files {
        let name = path.strip_prefix(root()).unwrap_or(&path).display().to_string();
        complaints.extend(packages::address_complaints(&name, &read(&path), &repository));
    }
    assert_none(&complaints);
}

#[test]
fn workflows_call_scripts_that_exist() {
    let mut files = vec![root().join(".ci/run"), root().join(".ci/release")];
    walk(&root().join(".github"), &mut files, &[".yml"]);
    assert!(files.len() >= 5, "the workflows were found: {files:?}");
    let mut called = 0;
    for file in files {
        // Folders that a workflow names are no scripts.
        for script in commands::scripts(&read(&file)) {
            let path = root().join(&script);
            if ["fuzz/corpus", "fuzz/artifacts"].contains(&&*script) {
                continue;
            }
            called += 1;
            assert!(path.is_file(), "{} calls {script}, which does not exist", file.display());
            assert_executable(&path);
        }
    }
    assert!(called >= 10, "calls were found: {called}");
}

#[cfg(unix)]
fn assert_executable(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    let mode = fs::metadata(path).expect("it exists").permissions().mode();
    assert!(mode & 0o111 != 0, "{} cannot be run", path.display());
}

#[cfg(not(unix))]
fn assert_executable(_: &Path) {}
