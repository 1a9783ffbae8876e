//! A node that sends views and a node that sends values (`process/viewer.rs`) call each other.

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn exchange(folder: &Path, released: &Build, tree: &Build) -> Outcome {
    let mut cluster = Cluster::new(folder.into());
    cluster.start(1, released)?;
    let sends_views = cluster.start(2, tree)? == 1;
    if !sends_views {
        return Err("the tree's program lacks the feature `views`".into());
    }

    for (id, caller, server) in [(1, released, tree), (2, tree, released)] {
        let count = cluster.command(&[id], "call")?;
        println!("{} calls {}: {count} views and values come back equal", caller.name, server.name);
    }
    Ok(())
}
