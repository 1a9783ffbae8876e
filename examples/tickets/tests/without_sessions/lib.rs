mod counter;

use chinwag::raft::{RedbLog, Replicated};
use chinwag::tokio::Node;
use chinwag::{Status, service};
use counter::Counter;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// Returns the addresses of servers 1, 2 and 3.
pub fn addresses() -> Vec<String> {
    let local = "127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203";
    let list = std::env::var("TICKETS_SERVERS").unwrap_or(local.into());
    list.split(',').map(String::from).collect()
}

pub struct Tickets {
    counter: Replicated<Counter>,
}

#[service(name = "tickets")]
impl Tickets {
    #[method(name = "draw")]
    pub async fn draw(&self) -> Result<u64, Status> {
        self.counter.write(()).await
    }
}

/// Lets `node` hand out tickets.
pub async fn set_up(node: &Node, log: RedbLog) -> Result<(), Error> {
    let counter = Replicated::start(node, [1, 2, 3], log, Counter::default()).await?;
    node.add_service(Tickets { counter })?;
    Ok(())
}
