//! One of the three nodes of the stories in `late.rs`, with a guest beside it. This file is
//! compiled against the release and against the tree.
//!
//! Arguments: `ID PORT FOLDER [SEED...]`. No call of these commands may fail:
//!
//! | command | effect |
//! |---|---|
//! | `add` | adds the service |
//! | `miss` | makes calls that node 2 must refuse |
//! | `find` | makes calls until node 2 has answered |
//! | `add-method` | replaces the service by a version with a further method |
//! | `miss-method` | calls that method, which no node has, and falls back to the old one |
//! | `find-method` | does the same until node 2 has answered with the new method |
//! | `keep-keys` | does the same by key, until each key's owner has answered |

use std::time::{Duration, Instant};

use chinwag_tokio::{Balanced, Code, Guest, Node, service};

use crate::Outcome;

const PATIENCE: Duration = Duration::from_mins(2);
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

/// The next version of [`Desk`].
struct NewDesk(u64);

#[service(name = "desk")]
impl NewDesk {
    #[method(name = "id")]
    async fn id(&self) -> u64 {
        self.0
    }

    #[method(name = "id/2")]
    async fn new_id(&self) -> u64 {
        self.0
    }
}

/// The method that has answered a call, and its node.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Old(u64),
    New(u64),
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

/// Calls the new method, and falls back to the old one as `docs/messages.md` shows.
async fn ask(client: Balanced<NewDesk>) -> Outcome<Answer> {
    let desk = NewDeskClient(client.timeout(PATIENCE));
    match desk.new_id().await {
        Err(status) if status.code == Code::UnknownMethod && !status.may_have_run() => {
            Ok(Answer::Old(desk.id().await?.to_native()))
        }
        result => Ok(Answer::New(result?.to_native())),
    }
}

/// Returns a key of each of the three nodes, with the id of that owner.
fn keys(node: &Node) -> Outcome<Vec<([u8; 1], u64)>> {
    let mut keys = Vec::new();
    for id in 1..=3 {
        let is_owned = |key: &[u8; 1]| node.owners(key, 1).is_ok_and(|ids| ids[0].get() == id);
        let key = (0..=u8::MAX).map(|key| [key]).find(is_owned);
        keys.push((key.ok_or(format!("node {id} owns no key"))?, id));
    }
    Ok(keys)
}

/// Returns the number of calls, with and without a key, all of which the old method has answered.
async fn miss_method(node: &Node, clients: &[Balanced<NewDesk>]) -> Outcome<usize> {
    let mut count = 0;
    for client in clients {
        let keyed = keys(node)?.into_iter().map(|(key, _)| client.by_key(key));
        for client in keyed.chain([client.clone()]) {
            if let Answer::New(id) = ask(client).await? {
                return Err(format!("node {id} has answered without the method").into());
            }
            count += 1;
        }
    }
    Ok(count)
}

/// Returns the number of calls until each client has reached the new method, without a key and with
/// one of the late server. The calls with other keys must only succeed.
async fn find_method(node: &Node, clients: &[Balanced<NewDesk>]) -> Outcome<usize> {
    let mut count = 0;
    for client in clients {
        count += ask_until(client, Answer::New(LATE_SERVER)).await?;
        for (key, owner) in keys(node)? {
            if owner == LATE_SERVER {
                count += ask_until(&client.by_key(key), Answer::New(LATE_SERVER)).await?;
            } else {
                ask(client.by_key(key)).await?;
                count += 1;
            }
        }
    }
    Ok(count)
}

/// Returns the number of calls until each key's owner has answered, with the method that it has.
async fn keep_keys(node: &Node, clients: &[Balanced<NewDesk>]) -> Outcome<usize> {
    let mut count = 0;
    for client in clients {
        for (key, owner) in keys(node)? {
            let wanted = if owner == LATE_SERVER { Answer::New(owner) } else { Answer::Old(owner) };
            count += ask_until(&client.by_key(key), wanted).await?;
        }
    }
    Ok(count)
}

/// Returns the number of calls until one gets the `wanted` answer. On a busy host, a slow dial can
/// send the first ones to another member.
async fn ask_until(client: &Balanced<NewDesk>, wanted: Answer) -> Outcome<usize> {
    let deadline = Instant::now() + PATIENCE;
    let mut count = 0;
    loop {
        let answer = ask(client.clone()).await?;
        count += 1;
        if answer == wanted {
            return Ok(count);
        }
        if Instant::now() > deadline {
            return Err(format!("the answer is {answer:?}, and never {wanted:?}").into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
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
    let new_clients = [node.balanced().including_local(), guest.balanced()];
    for line in std::io::stdin().lines() {
        node.wait_for(|view| view.live() == 3, PATIENCE).await?;
        guest.wait_for(|view| view.members().len() == 3, PATIENCE).await?;
        let count = match line?.as_str() {
            "add" => node.add_service(Desk(id)).map(|()| 0)?,
            "miss" => miss(&clients).await?,
            "find" => find(&clients).await?,
            "add-method" => {
                node.remove_service::<Desk>();
                node.add_service(NewDesk(id)).map(|()| 0)?
            }
            "miss-method" => miss_method(&node, &new_clients).await?,
            "find-method" => find_method(&node, &new_clients).await?,
            "keep-keys" => keep_keys(&node, &new_clients).await?,
            other => return Err(format!("no such command: {other}").into()),
        };
        println!("done {count}");
    }
    Ok(())
}
