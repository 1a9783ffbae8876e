//! Runs rustdoc on the libraries of one side. `cargo doc` would check all dependencies again; this
//! gives rustdoc those that are compiled already.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::{Outcome, list, string};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Released,
    Tree,
}

/// What cargo has said of the packages and of their compiled files.
pub struct Workspace {
    folder: PathBuf,
    metadata: Value,
    artifacts: Vec<Value>,
}

impl Workspace {
    pub fn read(folder: &Path) -> Outcome<Self> {
        let metadata = serde_json::from_slice(&fs::read(folder.join("metadata.json"))?)?;
        let messages = fs::read_to_string(folder.join("artifacts.json"))?;
        let artifacts = messages.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        Ok(Self { folder: folder.to_owned(), metadata, artifacts })
    }

    /// Returns rustdoc's JSON of each library that the release has.
    pub fn document(&self, side: Side) -> Outcome<Vec<Value>> {
        let packages = list(&self.metadata["packages"]);
        let names = packages.iter().filter_map(|it| string(&it["name"]).strip_prefix("released-"));
        let prefix = if side == Side::Released { "released-" } else { "" };
        let document = |name| {
            let package = packages.iter().find(|it| it["name"] == format!("{prefix}{name}"));
            self.rustdoc(package.ok_or(format!("the package {name} is gone"))?)
        };
        names.map(document).collect()
    }

    fn rustdoc(&self, package: &Value) -> Outcome<Value> {
        let library = list(&package["targets"]).iter().find(|it| it["kind"][0] == "lib");
        let library = library.ok_or(format!("{} has no library", package["name"]))?;
        let nodes = list(&self.metadata["resolve"]["nodes"]);
        let node = nodes.iter().find(|it| it["id"] == package["id"]).expect("it is resolved");
        let (name, out) = (string(&library["name"]), self.folder.join("api"));

        let mut rustdoc = Command::new("rustdoc");
        // The JSON output is unstable. The variable lets a stable toolchain write it.
        rustdoc.env("RUSTC_BOOTSTRAP", "1").env("CARGO_PKG_VERSION", string(&package["version"]));
        rustdoc.args(["-Zunstable-options", "--output-format=json", "--cap-lints=allow"]);
        rustdoc.args(["--crate-name", name, "--edition", string(&package["edition"])]);
        rustdoc.arg(string(&library["src_path"])).arg("-o").arg(&out);
        rustdoc.arg("-L").arg(self.folder.join("../debug/deps"));
        rustdoc.arg("--document-hidden-items");
        for feature in list(&node["features"]).iter().filter(|it| **it != "fuzzing") {
            rustdoc.arg(format!("--cfg=feature={feature}"));
        }
        for dependency in list(&node["deps"]) {
            if let Some(file) = self.compiled(&dependency["pkg"]) {
                rustdoc.arg(format!("--extern={}={file}", string(&dependency["name"])));
            }
        }
        if !rustdoc.status()?.success() {
            return Err(format!("rustdoc failed on {name}").into());
        }
        let json = fs::read_to_string(out.join(format!("{name}.json")))?;
        Ok(serde_json::from_str(&json.replace("released_chinwag", "chinwag"))?)
    }

    /// Returns the compiled library of a package. If macros use the package too, cargo has built it
    /// twice, and for them without debug information.
    fn compiled(&self, package: &Value) -> Option<&str> {
        let is_library = |it: &&Value| it["target"]["kind"][0] != "custom-build";
        let builds = self.artifacts.iter().filter(|it| it["package_id"] == *package);
        let builds = builds.filter(|it| it["reason"] == "compiler-artifact").filter(is_library);
        let build = builds
            .max_by_key(|it| (it["profile"]["debuginfo"] != 0, list(&it["features"]).len()))?;
        build["filenames"][0].as_str()
    }
}
