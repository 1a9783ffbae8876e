use chinwag::sim::{Handles, Process, Supervisor, World, secs};
use chinwag::tokio::{Node, stop_signal_or_exit};

/// Runs servers 1, 2 and 3 on hosts 0, 1 and 2.
pub async fn start(world: &World) -> Handles<Node> {
    world.use_tokio().await;
    world.name("tickets", [0, 1, 2]); // a DNS name for these hosts
    world.processes(3, Supervisor::restarting_after(secs(1)), main).await
}

async fn main(process: Process<Node>) -> Result<(), tickets::Error> {
    let id = u64::from(process.host()) + 1;
    let builder = Node::builder(id, "0.0.0.0:7200".parse()?).cluster("tickets");
    let node = builder.seeds(["tickets:7200"]).start().await?;
    process.ready(node.clone()); // hands the node to the test
    node.run(tickets::set_up(&node), stop_signal_or_exit()?).await?;
    Ok(())
}
