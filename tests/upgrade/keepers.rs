//! Rolls a store (`process/replica.rs`) to another build, while the hand-over of replica 3 is
//! pending and replica 5 has a file but has never joined.

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn roll(folder: &Path, from: &Build, to: &Build) -> Outcome {
    let folder = folder.join(format!("keepers-from-{}", from.name));
    std::fs::create_dir(&folder)?;
    let mut cluster = Cluster::new(folder.clone());
    // Both builds found the store and purge together.
    for (id, build) in [(2, to), (3, from), (1, from)] {
        cluster.start(id, build)?;
    }
    cluster.command(&[1, 2, 3], "ready")?;
    cluster.command(&[1], "put purged")?;
    cluster.command(&[1, 2, 3], "has documents=1 tombstones=0 pending=0")?;
    cluster.command(&[2], "delete purged")?;
    cluster.command(&[1, 2, 3], "has documents=0 tombstones=0 pending=0")?;
    cluster.command(&[1], "put deleted")?;
    cluster.command(&[1, 2, 3], "has documents=1 tombstones=0 pending=0")?;
    cluster.stop(2)?;
    cluster.start(2, from)?;
    cluster.command(&[2], "ready")?;
    cluster.kill(3)?;

    // Without seeds and on new ports, these two runs meet no other replica.
    for (id, command) in [(3, "put kept"), (5, "has documents=0 tombstones=0 pending=0")] {
        let mut apart = Cluster::new(folder.clone());
        apart.start(id, from)?;
        apart.command(&[id], command)?;
    }
    cluster.command(&[1], "delete deleted")?;
    cluster.command(&[1, 2], "has documents=0 tombstones=1 pending=1")?;
    cluster.start(4, from)?;
    cluster.command(&[4], "ready")?;

    // Replica 5 joins voters of the other build.
    for id in [5, 1, 2, 4] {
        if id != 5 {
            cluster.stop(id)?;
        }
        cluster.start(id, to)?;
        cluster.command(&[id], "ready")?;
        cluster.command(&[1], "blocked")?;
        cluster.command(&[1, 2, 4, 5], "has documents=0 tombstones=1 pending=1")?;
    }
    cluster.start(3, to)?;
    cluster.command(&[3], "ready")?;
    cluster.command(&[1, 2, 3, 4, 5], "has documents=1 tombstones=0 pending=0")?;
    // A document would remain if the deleted one had returned in place of this one.
    cluster.command(&[1], "delete kept")?;
    cluster.command(&[1, 2, 3, 4, 5], "has documents=0 tombstones=0 pending=0")?;
    println!(
        "{} to {}: a pending replica keeps its write, and a new one joins",
        from.name, to.name
    );
    Ok(())
}
