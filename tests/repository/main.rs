//! The repository keeps to its own rules: links resolve, imports run down the layers, copies equal
//! their originals, log lines have targets, and every cited rule of a protocol exists.
//!
//! Not checked here: what rustfmt, clippy, rustdoc and `cargo package` check. `.ci/run` runs those.

mod copies;
mod layers;
mod layouts;
mod links;
mod logs;
mod protocol;
mod tutorial;

use std::fs;
use std::path::{Path, PathBuf};

use layers::Imports;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package lies in the repository")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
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
fn imports_run_down_the_layers() {
    for (folder, module, layers) in layers::LAYERED {
        let folder = root().join(folder);
        let mut files = Vec::new();
        walk(&folder, &mut files, &[".rs"]);
        let named = files.iter().map(|path| {
            let name = path.strip_prefix(&folder).expect("walked from there").to_string_lossy();
            (name.replace('\\', "/"), read(path))
        });
        let mut imports = Imports::parse(&named.collect::<Vec<_>>());
        if let Some(module) = module {
            imports = imports.within(module);
        }
        assert!(imports.len() >= layers.len(), "{}: {} files", folder.display(), imports.len());
        assert_none(&imports.upward(layers));
    }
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

/// Anybody can then write an extension like these.
#[test]
fn extensions_use_nothing_hidden() {
    let mut files = Vec::new();
    walk(&root().join("extensions"), &mut files, &[".rs"]);
    assert!(files.len() > 100, "the sources were found: {}", files.len());

    let mut complaints = Vec::new();
    for path in &files {
        for (line, text) in (1..).zip(read(path).lines()) {
            // The names of hidden modules and methods begin with two underscores.
            if text.contains("::__") || text.contains(".__") {
                complaints.push(format!("{}:{line}: use `chinwag::extension`", path.display()));
            }
        }
    }
    assert_none(&complaints);
}

#[test]
fn every_log_line_has_a_target() {
    let mut files = Vec::new();
    walk(&root().join("driver/src"), &mut files, &[".rs"]);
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
fn packages_have_current_copies() {
    let mut manifests = Vec::new();
    walk(root(), &mut manifests, &["Cargo.toml"]);
    // Each crate for users has a README.
    manifests.retain(|manifest| read(manifest).contains("\nreadme = "));
    assert!(manifests.len() > 10, "the packages were found: {manifests:?}");
    let homes = manifests.iter().filter_map(|manifest| manifest.parent());
    assert_none(&homes.flat_map(copies::stale).collect::<Vec<_>>());
}

#[test]
fn each_page_with_a_program_is_a_doc_test() {
    // Other tests build the programs of these pages, which span several files.
    let tested_elsewhere = ["fuzzing.md", "tutorial.md"];
    let listed = read(&root().join("src/manual.rs"));
    let mut pages = Vec::new();
    walk(&root().join("docs"), &mut pages, &[".md"]);
    pages.retain(|page| !tested_elsewhere.iter().any(|name| page.ends_with(name)));
    pages.retain(|page| read(page).replace("```rust,ignore", "").contains("```rust"));
    assert!(pages.len() > 10, "the pages were found: {pages:?}");

    let names = pages.iter().filter_map(|page| page.file_name()?.to_str());
    let missing = names.filter(|name| !listed.contains(&format!("\"docs/{name}\"")));
    assert_none(&Vec::from_iter(missing.map(|name| format!("src/manual.rs lacks {name}"))));
}

#[test]
fn the_example_hello_is_the_program_of_the_readme() {
    let example = read(&root().join("examples/hello.rs"));
    let program = &example[example.find("\nuse ").expect("it has imports")..];
    assert!(read(&root().join("README.md")).contains(program));
}

#[test]
fn the_guide_to_services_shows_how_the_example_shop_serves() {
    let program = read(&root().join("examples/queue/shop/program.rs"));
    let start = program.find("async fn serve(").expect("it has that function");
    let (serve, _) = program[start..].split_once("\n}\n").expect("the function ends");
    let block = format!("```rust,ignore\n{serve}\n}}\n```");
    assert!(read(&root().join("docs/service.md")).contains(&block));
}

#[test]
fn the_tested_driver_is_the_program_of_the_guide_to_embedding() {
    let page = read(&root().join("docs/embedding.md"));
    let blocks = page.split("```rust,ignore\n").skip(1);
    let shown: String = blocks.filter_map(|rest| rest.split("```").next()).collect();
    assert!(shown.lines().count() <= 100, "a driver is short");

    let folder = root().join("examples/tests/processes/guide_driver");
    let tested = read(&folder.join("driver.rs")) + &read(&folder.join("program.rs"));
    assert_eq!(shown.replace("\n\n", "\n"), tested.replace("\n\n", "\n"));
}

#[test]
fn the_example_tickets_is_the_program_of_the_tutorial() {
    let page = read(&root().join("docs/tutorial.md"));
    let example = root().join("examples/tickets");
    let files = tutorial::files(&page);
    for (name, code) in &files {
        assert_eq!(*code, read(&example.join(name)), "{name}");
    }
    let mut sources = Vec::new();
    walk(&example.join("src"), &mut sources, &[".rs"]);
    walk(&example.join("tests/simulation"), &mut sources, &[".rs"]);
    assert_eq!(files.len(), sources.len(), "the page shows each of {sources:?}");

    let (before_raft, _) = page.split_once("\n## 4. ").expect("it has a fourth chapter");
    let early = tutorial::files(before_raft);
    let memory = example.join("tests/stages/memory");
    assert_eq!(early["src/lib.rs"], read(&memory.join("lib.rs")));
    assert_eq!(early["tests/simulation/servers.rs"], read(&memory.join("servers.rs")));

    let (before_sessions, _) = page.split_once("\n## 5. ").expect("it has a fifth chapter");
    let library = read(&example.join("tests/without_sessions/lib.rs"));
    assert_eq!(tutorial::files(before_sessions)["src/lib.rs"], library);
}
