//! The tool with fewer file descriptors than the cluster has members.

use std::process::Stdio;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::process::Command;

use crate::cluster::ended;
use crate::pods::{assert_no_ids, fleet, pod, sees};

fn with_64_descriptors(tool: &std::process::Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -n 64 && exec \"$@\"", "sh"]).arg(tool.get_program());
    shell.args(tool.get_args()).stdin(Stdio::null()).kill_on_drop(true);
    for (removed, _) in tool.get_envs() {
        shell.env_remove(removed);
    }
    shell
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_hundred_members_are_listed_with_64_descriptors() {
    // Raise this process's limit on descriptors, because all nodes and their connections are in it.
    let limit = getrlimit(Resource::Nofile);
    let _best_effort = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let cluster = fleet(100, false).await;
    for node in &cluster.nodes {
        sees(node, 100).await;
    }
    let limited = async |args: &[&str]| {
        let output = ended(with_64_descriptors(cluster.command(args).as_std())).await;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let table = limited(&["members"]).await;
    let names = table.lines().skip(1).map(|row| row.split_whitespace().nth(1).expect("a name"));
    assert!(names.eq((0..100).map(pod)), "each has answered, and they are sorted: {table}");
    let why = limited(&["why", &pod(99)]).await;
    assert!(why.lines().skip(1).all(|row| row.starts_with("20")), "each has answered: {why}");
    assert_no_ids(&why);
}
