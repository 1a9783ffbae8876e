//! [`Library`]: a crate for users, and rustdoc's JSON of it. `cargo doc` would check all
//! dependencies again for each choice of features; this runs rustdoc itself, on dependencies that
//! are compiled once.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::{Outcome, list, string};

/// The folders in which a release can have a workspace.
const WORKSPACES: [&str; 3] = [".", "integrations", "adapters/compio"];

/// The file in which a checkout can have cargo's messages of a build. In that build, each library
/// on which another one depends has all its features.
const BUILT: &str = "built.json";

/// The packages that are not for users. The first release marks none as published.
const PRIVATE: [&str; 7] = ["agent", "benches", "checks", "examples", "fuzz", "hosts", "tests"];

/// The features that a program has turned on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Features {
    Default,
    /// All but `fuzzing`, which promises nothing.
    All,
}

pub struct Library {
    package: Value,
    /// The arguments by which rustdoc finds the compiled dependencies.
    externs: Vec<String>,
    target: PathBuf,
}

impl Library {
    /// Returns all libraries of a checkout that are for users.
    pub fn all(checkout: &Path) -> Outcome<Vec<Self>> {
        let file = checkout.join(BUILT);
        let built = if file.exists() { values(&fs::read(file)?)? } else { Vec::new() };
        let manifests = WORKSPACES.map(|folder| checkout.join(folder).join("Cargo.toml"));
        let found =
            manifests.iter().filter(|it| it.exists()).map(|it| Self::of_workspace(it, &built));
        Ok(found.collect::<Outcome<Vec<_>>>()?.into_iter().flatten().collect())
    }

    fn of_workspace(manifest: &Path, built: &[Value]) -> Outcome<Vec<Self>> {
        let metadata = cargo(manifest, &["metadata", "--no-deps", "--format-version=1"])?.remove(0);
        let is_for_users = |it: &&Value| {
            let name = string(&it["name"]).strip_prefix("chinwag");
            name.is_some_and(|name| !PRIVATE.contains(&name.trim_start_matches('-')))
                && library_of(it).is_some()
        };
        let packages = Vec::from_iter(list(&metadata["packages"]).iter().filter(is_for_users));
        let resolve =
            ["metadata", "--all-features", "--filter-platform=host-tuple", "--format-version=1"];
        let resolved = cargo(manifest, &resolve)?;
        let dependencies = |package: &Value| {
            let nodes = list(&resolved[0]["resolve"]["nodes"]);
            let node = nodes.iter().find(|it| it["id"] == package["id"]).expect("it is resolved");
            list(&node["deps"]).iter().filter(|it| is_normal(it))
        };
        let mut check = vec!["check", "--message-format=json-render-diagnostics"];
        if built.is_empty() {
            check.push("--all-features");
            packages.iter().for_each(|it| check.extend(["--package", string(&it["name"])]));
        } else {
            let all = packages.iter().flat_map(|it| dependencies(it));
            let missing = all.filter(|it| compiled(built, it).is_none());
            missing.for_each(|it| check.extend(["--package", string(&it["pkg"])]));
        }
        let checked = if check.contains(&"--package") { cargo(manifest, &check)? } else { vec![] };
        let library = |package: &Value| {
            let externs = dependencies(package).filter_map(|it| {
                let file = compiled(built, it).or_else(|| compiled(&checked, it))?;
                Some(format!("--extern={}={file}", string(&it["name"])))
            });
            let target = string(&metadata["target_directory"]).into();
            Self { package: package.clone(), externs: externs.collect(), target }
        };
        Ok(packages.into_iter().map(library).collect())
    }

    pub fn name(&self) -> &str {
        string(&self.package["name"])
    }

    /// Returns the features of this package that are on.
    pub fn features(&self, features: Features) -> BTreeSet<&str> {
        let table = self.package["features"].as_object().expect("a table");
        let mut next = match features {
            Features::Default => vec!["default"],
            Features::All => {
                table.keys().map(String::as_str).filter(|it| *it != "fuzzing").collect()
            }
        };
        let mut on = BTreeSet::new();
        while let Some(feature) = next.pop() {
            if let Some(implied) = table.get(feature).filter(|_| on.insert(feature)) {
                next.extend(list(implied).iter().map(string));
            }
        }
        on
    }

    /// Returns rustdoc's JSON, with the hidden items.
    pub fn document(&self, features: Features) -> Outcome<Value> {
        let library = library_of(&self.package).expect("only libraries are kept");
        let (name, version) = (string(&library["name"]), string(&self.package["version"]));
        let out = self.target.join(format!("compat/api/{version}-{features:?}"));

        let mut rustdoc = Command::new("rustdoc");
        // The JSON output is unstable. The variable lets a stable toolchain write it.
        rustdoc.env("RUSTC_BOOTSTRAP", "1").env("CARGO_PKG_VERSION", version);
        rustdoc.args(["-Zunstable-options", "--output-format=json", "--cap-lints=allow"]);
        rustdoc.args(["--crate-name", name, "--edition", string(&self.package["edition"])]);
        rustdoc.arg(string(&library["src_path"])).arg("-o").arg(&out);
        rustdoc.arg("-L").arg(self.target.join("debug/deps")).args(&self.externs);
        rustdoc.arg("--document-hidden-items");
        rustdoc.args(self.features(features).iter().map(|it| format!("--cfg=feature={it:?}")));
        if !rustdoc.status()?.success() {
            return Err(format!("rustdoc failed on {name} {version}").into());
        }
        Ok(serde_json::from_slice(&fs::read(out.join(format!("{name}.json")))?)?)
    }
}

fn library_of(package: &Value) -> Option<&Value> {
    list(&package["targets"]).iter().find(|it| it["kind"][0] == "lib")
}

/// Runs cargo, and returns the JSON values that it has printed.
fn cargo(manifest: &Path, arguments: &[&str]) -> Outcome<Vec<Value>> {
    let mut cargo = Command::new("cargo");
    cargo.args(arguments).args(["--quiet", "--manifest-path"]).arg(manifest);
    let output = cargo.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("`cargo {}` failed on {}", arguments[0], manifest.display()).into());
    }
    values(&output.stdout)
}

fn values(json: &[u8]) -> Outcome<Vec<Value>> {
    Ok(serde_json::Deserializer::from_slice(json).into_iter().collect::<Result<_, _>>()?)
}

/// Returns whether the library itself has this dependency, and not only its tests or its build.
fn is_normal(dependency: &Value) -> bool {
    list(&dependency["dep_kinds"]).iter().any(|it| it["kind"].is_null())
}

/// Returns the compiled file of a dependency. If macros use it too, cargo has also built it for
/// them, as more than metadata.
fn compiled<'a>(artifacts: &'a [Value], dependency: &Value) -> Option<&'a str> {
    let is_library = |it: &&Value| {
        it["reason"] == "compiler-artifact"
            && it["package_id"] == dependency["pkg"]
            && !matches!(string(&it["target"]["kind"][0]), "custom-build" | "bin")
    };
    let files = artifacts.iter().filter(is_library).map(|it| string(&it["filenames"][0]));
    files.max_by_key(|file| file.ends_with(".rmeta"))
}
