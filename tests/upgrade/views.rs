//! A node of each build (`process/viewer.rs`) sends views to the other.

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn exchange(folder: &Path, released: &Build, tree: &Build) -> Outcome {
    let mut cluster = Cluster::new(folder.into());
    cluster.start(1, released)?;
    cluster.start(2, tree)?;

    for (id, caller, server) in [(1, released, tree), (2, tree, released)] {
        let count = cluster.command(&[id], "call")?;
        println!("{} calls {}: {count} views come back equal", caller.name, server.name);
    }
    Ok(())
}
