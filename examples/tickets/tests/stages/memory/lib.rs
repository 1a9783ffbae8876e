use std::sync::atomic::{AtomicU64, Ordering};

use chinwag::service;
use chinwag::tokio::Node;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// Returns the addresses of servers 1, 2 and 3.
pub fn addresses() -> Vec<String> {
    let local = "127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203";
    let list = std::env::var("TICKETS_SERVERS").unwrap_or(local.into());
    list.split(',').map(String::from).collect()
}

pub struct Tickets {
    next: AtomicU64,
}

#[service(name = "tickets")]
impl Tickets {
    #[method(name = "draw")]
    pub async fn draw(&self) -> u64 {
        self.next.fetch_add(3, Ordering::Relaxed)
    }
}

/// Lets `node` hand out tickets.
pub async fn set_up(node: &Node) -> Result<(), Error> {
    node.add_service(Tickets { next: AtomicU64::new(node.id().get()) })?;
    Ok(())
}
