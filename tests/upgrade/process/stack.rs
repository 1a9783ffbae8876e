//! The two processes of the story in `stacks.rs`. This file is compiled against the release and
//! against the tree.
//!
//! Arguments: `ID PORT FOLDER [SEED]`. The command `send` has the sender send numbered messages to
//! the stack. Each prints `done COUNT`: the sender after its `flush`, the stack after the last one.

use std::time::Duration;

use chinwag_tokio::{Node, View, message, service};

use crate::Outcome;
#[allow(unused_imports, reason = "only the release needs it")]
use crate::Sender as _;

const PATIENCE: Duration = Duration::from_mins(2);

/// More messages than may be unacknowledged at once.
const COUNT: u64 = 40_000;

#[message(name = "number")]
struct Number(u64);

struct Sink;

#[service(name = "sink")]
impl Sink {
    #[method(one_way)]
    async fn take(&self, _number: View<Number>) {}
}

#[tokio::main(worker_threads = 1)]
pub async fn run_sender(args: &[String]) -> Outcome {
    let [id, port, _] = args else { return Err("ID PORT FOLDER".into()) };
    let node = Node::builder(id.parse::<u64>()?, format!("127.0.0.1:{port}").parse()?);
    let node = node.start().await?;
    println!("opened 0");
    println!("listening {}", node.local_addr().port());

    for line in std::io::stdin().lines() {
        if line? != "send" {
            return Err("the only command is `send`".into());
        }

        node.wait_for(|view| view.live() == 2, PATIENCE).await?;
        let mut client = node.client::<Sink>(node.members().members()[0].id).sender();
        for number in 0..COUNT {
            client.send(&Number(number)).await?;
        }

        client.flush().await?;
        println!("done {COUNT}");
    }
    Ok(())
}

pub fn run_stack(args: &[String]) -> Outcome {
    let [id, port, _, seed] = args else { return Err("ID PORT FOLDER SEED".into()) };
    println!("opened 0");

    let addr = format!("127.0.0.1:{port}");
    driver::start(id.parse()?, &addr, seed.parse()?).map_err(|error| error.to_string().into())
}

/// The driver of the guide to embedding, as this build's guide has it. `.ci/compat` copies it here.
#[allow(unused_imports)]
mod driver {
    use std::sync::atomic::{AtomicU64, Ordering};

    include!("guide_driver.rs");

    static RECEIVED: AtomicU64 = AtomicU64::new(0);

    pub fn start(id: u64, addr: &str, seed: SocketAddr) -> Result<(), Box<dyn std::error::Error>> {
        run(id, addr, &[seed])
    }

    fn on_event(stack: &mut Stack, _: Now, event: Event) {
        match event {
            Event::Membership(Joined(_)) => {
                println!("listening {}", stack.membership().local().addr.port());
            }
            Event::OneWay(message) => {
                let expected = RECEIVED.fetch_add(1, Ordering::Relaxed);
                assert_eq!(message.body[..], expected.to_le_bytes(), "the next number");
                if expected + 1 == super::COUNT {
                    println!("done {}", super::COUNT);
                }
            }
            _ => {}
        }
    }
}
