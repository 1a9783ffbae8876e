//! A published package cannot include files from outside its directory, so each has copies of the
//! licences and of its guides. `.ci/copies` updates them.

use std::fs;
use std::path::Path;

use crate::root;

const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];

/// Returns the files of the crate in `home` that are missing or differ from their originals.
pub(crate) fn stale(home: &Path) -> Vec<String> {
    let guides = fs::read_dir(home.join("docs")).into_iter().flatten();
    let guides = guides.map(|it| Path::new("docs").join(it.expect("readable").file_name()));
    let differs = |name: &Path| {
        let copy = fs::read(home.join(name)).ok();
        copy.is_none() || copy != fs::read(root().join(name)).ok()
    };
    let stale = guides.chain(LICENCES.map(Into::into)).filter(|name| differs(name));
    stale.map(|name| format!("{} is stale: run .ci/copies", home.join(name).display())).collect()
}
