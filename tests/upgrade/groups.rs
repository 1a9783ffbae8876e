//! Raft groups (`process/voter.rs`) whose replicas run different builds. Where it matters which
//! node leads, that node is the only voter, or the election timeout is very long. So a busy host
//! cannot change the leader.

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn roll(folder: &Path, from: &Build, to: &Build) -> Outcome {
    hand_over(&folder.join(format!("groups-from-{}", from.name)), from, to)?;
    vote_for_successor(&folder.join(format!("successor-from-{}", from.name)), from, to)?;
    keep_unknown_field(&folder.join(format!("field-from-{}", from.name)), from, to)
}

fn hand_over(folder: &Path, from: &Build, to: &Build) -> Outcome {
    std::fs::create_dir(folder)?;
    let mut cluster = Cluster::new(folder.into());
    // After three snapshots the first entries are gone, so node 2 needs a snapshot.
    cluster.start(1, from)?;
    cluster.command(&[1], "write 0 100")?;
    cluster.start(2, to)?;
    wait_for_keys(&mut cluster, to, 100)?;
    cluster.command(&[2], "restored")?;
    cluster.command(&[2], "large 100")?;
    wait_for_keys(&mut cluster, to, 101)?;
    cluster.command(&[2], "read 101")?;

    // Each write now needs both builds.
    cluster.command(&[2], "voters 1 2")?;
    cluster.command(&[1], "write 101 103")?;
    cluster.command(&[2], "write 103 105")?;

    // The sessions of node 1 have reached the new leader in the snapshot.
    cluster.command(&[1], "voters 2")?;
    cluster.command(&[1], "write 105 107")?;
    cluster.command(&[1, 2], "has 107 107")?;
    println!("{} to {}: five groups pass on snapshots, entries and leaders", from.name, to.name);

    // Node 2 is alone, so its state comes from the other build's files: unclosed, and then closed.
    cluster.kill(1)?;
    cluster.kill(2)?;
    cluster.start(2, from)?;
    cluster.command(&[2], "write 107 109")?;
    cluster.command(&[2], "read 109")?;
    cluster.stop(2)?;
    cluster.start(2, to)?;
    cluster.command(&[2], "read 109")?;
    println!("{} to {}: each continues on the other's Raft files", from.name, to.name);
    Ok(())
}

/// Waits until the replica of node 2, which runs `build`, has `keys` keys. The tree does that with
/// `catch_up`, under a leader of the release.
fn wait_for_keys(cluster: &mut Cluster, build: &Build, keys: u64) -> Outcome {
    let command = match build.name {
        "tree" => format!("caught-up {keys}"),
        _ => format!("has {keys} {keys}"),
    };
    cluster.command(&[2], &command).map(drop)
}

/// Each of two voters stops in turn, and hands over first. The successor needs the vote of the
/// leader, which grants it only if it understands that the request belongs to a hand-over.
fn vote_for_successor(folder: &Path, from: &Build, to: &Build) -> Outcome {
    std::fs::create_dir(folder)?;
    let mut cluster = Cluster::new(folder.into());
    let first = Build { role: "patient-voter", ..*from };
    let second = Build { role: "patient-voter", ..*to };
    cluster.start(1, &first)?;
    cluster.start(2, &second)?;
    cluster.command(&[1], "voters 1 2")?;
    cluster.command(&[2], "write 0 1")?;
    cluster.command(&[2], "leader 1")?;

    cluster.stop(1)?;
    cluster.start(1, &first)?;
    cluster.command(&[1], "write 1 2")?;
    cluster.command(&[1], "leader 2")?;

    // This changes no voter, and waits until node 1 is ready to lead.
    cluster.command(&[2], "voters 1 2")?;
    cluster.stop(2)?;
    cluster.start(2, &second)?;
    cluster.command(&[2], "write 2 3")?;
    cluster.command(&[2], "leader 1")?;
    cluster.command(&[1, 2], "has 3 3")?;
    println!("{} to {}: a Raft leader hands over, and takes over again", from.name, to.name);
    Ok(())
}

/// The program of node 2 lacks the field `alias`. The logs stay too short for a snapshot, which
/// would lose the field's effect.
fn keep_unknown_field(folder: &Path, from: &Build, to: &Build) -> Outcome {
    std::fs::create_dir(folder)?;
    let mut cluster = Cluster::new(folder.into());
    cluster.start(1, from)?;
    cluster.command(&[1], "write 0 1")?;
    cluster.start(2, &Build { role: "voter-without-alias", ..*to })?;
    cluster.command(&[2], "has 1 0")?;

    // As the leader, node 2 sends the field of a saved entry, but drops that of a new command.
    cluster.command(&[1], "voters 2")?;
    cluster.kill(1)?;
    cluster.start(3, from)?;
    cluster.command(&[3], "write 1 2")?;
    cluster.command(&[3], "has 2 1")?;

    // A leave would save the state without the alias as a witness, which refuses the next program.
    cluster.kill(2)?;
    cluster.start(2, to)?;
    cluster.command(&[2], "has 2 1")?;
    println!("{} to {}: a field survives a program that lacks it", from.name, to.name);
    Ok(())
}
