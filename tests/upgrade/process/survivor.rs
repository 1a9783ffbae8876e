//! One node of the outages in `outages.rs`, encrypted and with the default settings. This file is
//! compiled against the release and against the tree.
//!
//! Arguments: `ID idle|busy [SEED]`. A busy node calls all members without a break. The node prints
//! `listening PORT`, `settled COUNT` once it has known that many members for a while, and
//! `died ID CAUSE`. The end of stdin ends it.

use std::time::Duration;

use chinwag_tokio::messages::{Layouts, Message};
use chinwag_tokio::server::{Handler, Methods};
use chinwag_tokio::{Context, Event, Node, Secret, Service, Status, View};
use tokio::time::{sleep, timeout};

use crate::Outcome;

/// The time without a change of the view after which observers have connected and pinged.
const SETTLES_FOR: Duration = Duration::from_secs(2);
/// The number of concurrent callers of a busy node.
const CALLERS: usize = 4;

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Echo(u32);

impl Message for Echo {
    type Reply = u32;
    const NAME: &'static str = "echo";
    const LAYOUTS: Layouts = Layouts::NONE;
}

struct Echoes;

impl Service for Echoes {
    const NAME: &'static str = "echoes";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Echo>();
    }
}

impl Handler<Echo> for Echoes {
    async fn handle(&self, _: &Context, echo: View<Echo>) -> Result<u32, Status> {
        Ok(echo.0.to_native())
    }
}

async fn call_everybody(node: Node) {
    loop {
        for member in node.members().members() {
            let _may_be_dead = node.client::<Echoes>(member.id).call(&Echo(1)).await;
        }
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::main(worker_threads = 1)]
pub async fn run(args: &[String]) -> Outcome {
    let [id, load, seeds @ ..] = args else { return Err("ID idle|busy [SEED]".into()) };
    std::thread::spawn(|| {
        std::io::stdin().lines().for_each(drop);
        std::process::exit(0);
    });
    let (node, mut watch) = Node::builder(id.parse::<u64>()?, "127.0.0.1:0".parse()?)
        .secret(Secret::from_bytes([7; 32]))
        .seeds(seeds)
        .start_watched()
        .await?;
    node.add_service(Echoes)?;
    println!("listening {}", node.local_addr().port());
    if load == "busy" {
        (0..CALLERS).for_each(|_| drop(tokio::spawn(call_everybody(node.clone()))));
    }
    loop {
        match timeout(SETTLES_FOR, watch.next()).await {
            Err(_) => println!("settled {}", node.members().members().len() + 1),
            Ok(Some(Event::Died(member))) => {
                let death = member.death.as_ref().ok_or("a death without a cause")?;
                println!("died {} {}", member.id.get(), death.cause);
            }
            Ok(Some(_)) => {}
            Ok(None) => return Ok(()),
        }
    }
}
