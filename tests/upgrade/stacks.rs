//! A node sends one-way messages to a `Stack` of the other build (`process/stack.rs`).

use std::path::Path;

use super::{Build, Cluster, Outcome};

pub(super) fn exchange(folder: &Path, sender: &Build, stack: &Build) -> Outcome {
    let mut cluster = Cluster::new(folder.into());
    cluster.start(1, sender)?;
    cluster.start(2, stack)?;

    // Each of the two reports a count, in either order.
    let first = cluster.command(&[1], "send")?;
    let second = cluster.expect("done")?;
    if first != second {
        return Err(format!("the sender and the stack have counted {first} and {second}").into());
    }

    println!(
        "{} sends to a stack of {}: {first} messages arrive in order",
        sender.name, stack.name
    );
    Ok(())
}
