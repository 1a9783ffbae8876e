//! A member of one build adds a service or a method late, beside two members of the other build.
//! Members and guests make balanced calls to it (`process/latecomer.rs`).

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn add_service(folder: &Path, callers: &Build, server: &Build) -> Outcome {
    let mut cluster = start(folder, callers, server)?;
    cluster.command(&[3], "add")?;
    cluster.command(&[1], "miss")?;

    cluster.command(&[2], "add")?;
    let calls = cluster.command(&[1], "find")?;
    println!(
        "a member and a guest ({}) find a late service ({}) in {calls} calls",
        callers.name, server.name
    );
    Ok(())
}

pub(super) fn add_method(folder: &Path, others: &Build, server: &Build) -> Outcome {
    let mut cluster = start(folder, others, server)?;
    cluster.command(&[1, 2, 3], "add")?;
    cluster.command(&[1, 2], "miss-method")?;

    cluster.command(&[2], "add-method")?;
    for (id, caller) in [(1, others), (2, server)] {
        cluster.command(&[id], "find-method")?;
        cluster.command(&[id], "keep-keys")?;
        println!(
            "a member and a guest ({}) call a late method ({}), with and without a key",
            caller.name, server.name
        );
    }
    Ok(())
}

/// Starts three nodes, of which node 2 is the late `server`.
fn start(folder: &Path, others: &Build, server: &Build) -> Outcome<Cluster> {
    let mut cluster = Cluster::new(folder.into());
    cluster.start(1, others)?;
    cluster.start(2, server)?;
    cluster.start(3, others)?;
    Ok(cluster)
}
