//! Nodes whose cluster name a test chooses at each start.

use chinwag::Node;
use chinwag_sim::World;

/// The port of these nodes. The world's own nodes keep running beside them.
const PORT: u16 = 8_000;

/// Starts a node of `cluster` on `host`, with the id of that host. The first three hosts are its
/// seeds.
pub async fn start(world: &World, host: u32, cluster: &str) -> Node {
    let own = |host| world.node(host).expect("it runs");
    let addr = |host| std::net::SocketAddr::from((own(host).local_addr().ip(), PORT));

    let seeds = (0..3).map(|seed| addr(seed).to_string());
    let builder = Node::builder(own(host).id(), addr(host)).cluster(cluster).seeds(seeds);
    builder.start_on(world.runtime(host)).await.expect("it starts")
}
