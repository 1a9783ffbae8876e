//! One of the three nodes of the story in `late.rs`, with a guest beside it. This file is compiled
//! against the release and against the tree.
//!
//! Arguments: `ID PORT FOLDER [SEED...]`. The command `add` adds the service. `miss` makes calls
//! that node 2 must refuse, and `find` makes calls until node 2 has answered. No call may fail.

use std::time::{Duration, Instant};

use chinwag_tokio::{Balanced, Guest, Node, service};

use crate::Outcome;

const PATIENCE: Duration = Duration::from_secs(120);
const LATE_SERVER: u64 = 2;

/// The number of calls in which a selector proposes every member.
const ROUND: usize = 12;

struct Desk(u64);

#[service(name = "desk")]
impl Desk {
    #[method(name = "id")]
    async fn id(&self) -> u64 {
        self.0
    }
}

async fn is_answered_late(client: &Balanced<Desk>) -> Outcome<bool> {
    Ok(DeskClient(client.clone().timeout(PATIENCE)).id().await?.to_native() == LATE_SERVER)
}

/// Returns the number of calls, none of which the late server has answered.
async fn miss(clients: &[Balanced<Desk>]) -> Outcome<usize> {
    for client in clients {
        for _ in 0..ROUND {
            if is_answered_late(client).await? {
                return Err("node 2 has answered without the service".into());
            }
        }
    }
    Ok(ROUND * clients.len())
}

/// Returns the number of calls until the late server has answered each client.
async fn find(clients: &[Balanced<Desk>]) -> Outcome<usize> {
    let deadline = Instant::now() + PATIENCE;
    let mut count = clients.len();
    for client in clients {
        while !is_answered_late(client).await? {
            if Instant::now() > deadline {
                return Err("node 2 gets no call".into());
            }
            count += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(count)
}

#[tokio::main(worker_threads = 1)]
pub async fn run(args: &[String]) -> Outcome {
    let [id, port, _, seeds @ ..] = args else { return Err("ID PORT FOLDER [SEED...]".into()) };
    let id = id.parse::<u64>()?;
    let node = Node::builder(id, format!("127.0.0.1:{port}").parse()?).seeds(seeds).start().await?;
    let guest = Guest::builder([node.local_addr().to_string()]).connect().await?;
    println!("opened 0");
    println!("listening {}", node.local_addr().port());

    let clients = [node.balanced(), guest.balanced()];
    for line in std::io::stdin().lines() {
        node.wait_for(|view| view.live() == 3, PATIENCE).await?;
        guest.wait_for(|view| view.members().len() == 3, PATIENCE).await?;
        let count = match line?.as_str() {
            "add" => node.add_service(Desk(id)).map(|()| 0)?,
            "miss" => miss(&clients).await?,
            "find" => find(&clients).await?,
            other => return Err(format!("no such command: {other}").into()),
        };
        println!("done {count}");
    }
    Ok(())
}
