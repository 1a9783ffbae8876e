//! Turns the Rust blocks of the last release's manual into the modules of `main.rs`. The variable
//! `RELEASE_FOLDER` names the folder with that release's files.

mod breaks;
#[path = "../../repository/tutorial.rs"]
mod tutorial;

use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::breaks::BREAKS;

/// The pages outside `docs`. compio's adapter is missing, because it is outside the workspace.
const FRONT_PAGES: [&str; 10] = [
    "README.md",
    "adapters/async-std/README.md",
    "adapters/smol/README.md",
    "adapters/tokio/README.md",
    "extensions/admin/README.md",
    "extensions/leases/README.md",
    "extensions/share/README.md",
    "extensions/store/README.md",
    "integrations/openraft/README.md",
    "sim/README.md",
];

const TUTORIAL: &str = "docs/tutorial.md";

/// The items that the worker in the guide to services leaves to its reader.
const AUDIT_ITEMS: &str = "
use tokio::sync::mpsc;

async fn save(_lines: Vec<String>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    Ok(())
}
";

/// The test that makes a program's `main` run.
const TEST: &str = "
#[test]
fn runs() {
    let exit_code = std::process::Termination::report(main());
    assert_eq!(exit_code, std::process::ExitCode::SUCCESS);
}
";

/// A Rust block of a page.
struct Block {
    code: String,
    /// Whether the release's own doc tests ran it.
    is_runnable: bool,
}

/// The generated files.
struct Output {
    folder: PathBuf,
    /// The declarations of the modules so far.
    root: String,
    /// Whether each of the [`BREAKS`] has changed a program.
    is_applied: Vec<bool>,
}

fn main() {
    println!("cargo::rerun-if-env-changed=RELEASE_FOLDER");
    println!("cargo::rerun-if-changed=../../../CHANGELOG.md");
    let release = PathBuf::from(env::var_os("RELEASE_FOLDER").expect("`.ci/compat` sets it"));
    let mut output = Output {
        folder: env::var_os("OUT_DIR").expect("cargo sets it").into(),
        root: String::new(),
        is_applied: vec![false; BREAKS.len()],
    };

    for page in pages(&release) {
        let text = read(&release.join(&page));
        if page == TUTORIAL {
            output.add_tutorial(&text);
        } else {
            output.add_page(&release, &page, &text);
        }
    }

    output.check_breaks();
    fs::write(output.folder.join("programs.rs"), &output.root).expect("written");
}

impl Output {
    fn add_page(&mut self, release: &Path, page: &str, text: &str) {
        let blocks = blocks(text);
        let stem = page.trim_end_matches(".md").replace(['/', '-'], "_").to_lowercase();

        for (number, block) in (1..).zip(&blocks) {
            let code = match (page, number) {
                ("docs/cli.md", 1) => in_function_with_node(&block.code),
                // The first five blocks are one program.
                ("docs/embedding.md", 1..=4) => continue,
                ("docs/embedding.md", 5) => {
                    blocks[..5].iter().map(|block| block.code.as_str()).collect::<String>() + TEST
                }
                ("docs/fuzzing.md", 1) => beside_the_tutorial(&block.code),
                // The guide shows one function of the shop, and links the whole program.
                ("docs/service.md", 1) => read(&release.join("examples/queue/shop/program.rs")),
                ("docs/service.md", 4) => in_function_with_node(&block.code) + AUDIT_ITEMS,
                // It uses only rustls.
                ("docs/troubleshooting.md", 1) => continue,
                _ => as_doc_test(block),
            };

            let program = format!("{stem}_{number}");
            let path = self.write(&program, "main.rs", &code);
            self.root += &format!("#[path = {path:?}]\nmod {program};\n");
        }
    }

    /// Adds the reader's crate as it is at the end of each chapter. Only the last one keeps its
    /// tests, because an earlier test fails on purpose.
    fn add_tutorial(&mut self, text: &str) {
        let headings = text.match_indices("\n## ").map(|(at, _)| at);
        let ends = headings.filter(|&end| !tutorial::files(&text[..end]).is_empty());
        let ends = Vec::from_iter(ends);
        assert!(!ends.is_empty(), "the tutorial has no program");

        for (chapter, &end) in (1..).zip(&ends) {
            if chapter == ends.len() {
                self.add_chapter("tutorial", &text[..end], "#[test]");
            } else {
                self.add_chapter(&format!("tutorial_{chapter}"), &text[..end], "");
            }
        }
    }

    fn add_chapter(&mut self, program: &str, text: &str, test_attribute: &str) {
        self.root += &format!("mod {program} {{\n");

        for (name, code) in tutorial::files(text) {
            let code = code.replace("crate::", &format!("crate::{program}::simulation::"));
            let code = code.replace("tickets::", &format!("crate::{program}::tickets::"));
            let code = code.replace("mod unique;", "pub mod unique;");
            let path = self.write(program, name, &code.replace("#[test]", test_attribute));

            let module = match name {
                "src/lib.rs" => "tickets",
                "src/main.rs" => "server",
                "src/bin/customer.rs" => "customer",
                "tests/simulation/main.rs" => "simulation",
                _ => continue,
            };
            self.root += &format!("#[path = {path:?}]\npub mod {module};\n");
        }

        self.root += "}\n";
    }

    /// Writes one file of a program, after its upgrade steps. Returns the file's path.
    fn write(&mut self, program: &str, name: &str, code: &str) -> PathBuf {
        let mut code = code.replace("chinwag_sim::simulate_system!();", "");
        for (change, is_applied) in BREAKS.iter().zip(&mut self.is_applied) {
            if change.program == program && code.contains(change.old) {
                code = code.replace(change.old, change.new);
                *is_applied = true;
            }
        }

        let path = self.folder.join(program).join(name);
        fs::create_dir_all(path.parent().expect("it is in a folder")).expect("created");
        fs::write(&path, code).expect("written");
        path
    }

    fn check_breaks(&self) {
        let changelog = read(Path::new("../../../CHANGELOG.md"));
        let section = changelog.split("\n## ").nth(1).expect("it has a section");
        let section = Vec::from_iter(section.split_whitespace()).join(" ");

        for (change, is_applied) in BREAKS.iter().zip(&self.is_applied) {
            assert!(is_applied, "{} does not contain `{}`", change.program, change.old);
            assert!(section.contains(change.step), "the changelog lacks \"{}\"", change.step);
        }
    }
}

fn pages(release: &Path) -> Vec<String> {
    let mut pages = Vec::from(FRONT_PAGES.map(String::from));
    for entry in fs::read_dir(release.join("docs")).expect("the release has guides") {
        let name = entry.expect("readable").file_name().into_string().expect("UTF-8");
        if name.ends_with(".md") {
            pages.push(format!("docs/{name}"));
        }
    }
    pages
}

fn blocks(page: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    for rest in page.split("\n```rust").skip(1) {
        let (attributes, rest) = rest.split_once('\n').expect("a block has lines");
        let (code, _) = rest.split_once("```").expect("a block ends");
        blocks.push(Block { code: code.to_owned(), is_runnable: attributes.is_empty() });
    }
    blocks
}

/// Gives a block a `main` if it has none, as rustdoc does.
fn as_doc_test(block: &Block) -> String {
    let mut code = block.code.clone();
    if !code.contains("fn main(") {
        code = format!("fn main() {{\n{code}}}\n");
    }

    if block.is_runnable {
        code += TEST;
    }
    code
}

fn in_function_with_node(statements: &str) -> String {
    let signature = "async fn add(node: chinwag::Node) -> Result<(), Box<dyn std::error::Error>>";
    format!("{signature} {{\n{statements}Ok(())\n}}\n")
}

/// Makes the fuzz target use the tutorial's module in place of its files.
fn beside_the_tutorial(code: &str) -> String {
    let (_, target) = code.split_once("mod unique;").expect("it uses the tutorial's story");
    format!("use crate::tutorial::simulation::unique;\n{target}")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
