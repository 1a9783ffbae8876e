//! A member of one build adds a service late, while a member and a guest of the other build make
//! balanced calls to it (`process/latecomer.rs`).

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn add_service(folder: &Path, callers: &Build, server: &Build) -> Outcome {
    let mut cluster = Cluster::new(folder.into());
    cluster.start(1, callers)?;
    cluster.start(2, server)?;
    cluster.start(3, callers)?;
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
