//! A published package cannot include files from outside its directory, so each has copies of the
//! licences. `.ci/copies` updates them.

use std::fs;
use std::path::Path;

use crate::root;

const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];

/// Returns the files of the crate in `home` that are missing or differ from their originals.
pub(crate) fn stale(home: &Path) -> Vec<String> {
    let differs = |name: &&str| {
        let copy = fs::read(home.join(name)).ok();
        copy.is_none() || copy != fs::read(root().join(name)).ok()
    };
    let stale = LICENCES.into_iter().filter(differs);
    stale.map(|name| format!("{} is stale: run .ci/copies", home.join(name).display())).collect()
}
