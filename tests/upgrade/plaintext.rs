//! Upgrades a cluster that listens beyond loopback without a secret, and takes it back. The tree's
//! nodes are insecure, or have a secret and are transitional (`process/node.rs`).

use std::fs;
use std::path::Path;

use super::{Build, Cluster, IDS, Outcome};

pub(super) fn roll(folder: &Path, released: &Build, tree: &Build) -> Outcome {
    println!("from plaintext to `{}` and back:", tree.role);
    let files = folder.join(tree.role);
    fs::create_dir(&files)?;

    let mut cluster = Cluster::new(files);
    for id in IDS {
        cluster.start(id, released)?;
    }
    cluster.command(&IDS, "load")?;
    cluster.check()?;

    // The way back keeps the secret. Peers would encrypt for a node that has lost it, until they
    // hear of its new run.
    let back = Build { role: tree.role, ..*released };
    for next in [tree, &back] {
        for id in IDS {
            cluster.replace(id, next)?;
        }
    }
    Ok(())
}
