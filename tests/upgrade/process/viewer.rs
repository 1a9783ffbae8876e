//! One node of the story in `views.rs`. This file is compiled against the release and against the
//! tree.
//!
//! Arguments: `ID PORT FOLDER [SEED]`. The command `call` has the node call the other member.

use std::sync::Mutex;
use std::time::Duration;

use chinwag_tokio::{
    ByView, Incoming, Node, NodeId, Outgoing, Secret, Status, View, message, service,
};

use crate::Outcome;
#[allow(unused_imports, reason = "only the release needs it")]
use crate::Sender as _;

const PATIENCE: Duration = Duration::from_mins(2);

#[message]
#[derive(Debug, PartialEq)]
struct Order {
    items: Vec<(String, u128)>,
}

#[derive(Default)]
struct Shop(Mutex<Option<View<Order>>>);

#[service(name = "shop", strict)]
impl Shop {
    #[method(name = "echo")]
    async fn echo(&self, order: View<Order>) -> Result<View<Order>, Status> {
        Ok(order)
    }

    #[method(name = "put", one_way)]
    async fn put(&self, order: View<Order>) {
        *self.0.lock().expect("a panic ends the process") = Some(order);
    }

    #[method(name = "take")]
    async fn take(&self) -> Result<View<Order>, Status> {
        let order = self.0.lock().expect("a panic ends the process").take();
        Ok(order.expect("it was put"))
    }

    /// Returns the request and one chunk, as chunks.
    #[method(name = "mirror", chunk_len_max = 1 << 20)]
    async fn mirror(
        &self,
        order: View<Order>,
        mut incoming: Incoming<Order>,
        mut outgoing: Outgoing<View<Order>>,
    ) -> Result<(), Status> {
        outgoing.send(&order).await?;
        outgoing.send(&incoming.next().await.expect("one is sent")?).await
    }
}

/// Sends orders of several sizes in each way. Returns the number that have come back equal.
async fn call(node: &Node, peer: NodeId) -> Outcome<usize> {
    let mut shop = ShopClient(node.client(peer).timeout(PATIENCE).sender());
    let mut count = 0;

    for len in [0, 1, 100, 10_000] {
        let order = Order { items: (0..len).map(|at| (format!("item number {at}"), at)).collect() };
        let view = View::of(&order)?;
        let echoed = shop.by_view().echo(&view).await?;

        shop.by_view().put(&view).await?;
        shop.0.flush().await?;
        let taken = shop.take().await?;

        let mut mirror = shop.by_view().mirror(&view).await?;
        mirror.by_view().send(&view).await?;
        let request = mirror.next().await.ok_or("no first chunk")??;
        let chunk = mirror.next().await.ok_or("no second chunk")??;

        for arrived in [echoed, taken, request, chunk] {
            assert_eq!(arrived.into_owned()?, order);
            count += 1;
        }
    }
    Ok(count)
}

#[tokio::main(worker_threads = 1)]
pub async fn run(args: &[String]) -> Outcome {
    let [id, port, _, seeds @ ..] = args else { return Err("ID PORT FOLDER [SEED]".into()) };
    let node = Node::builder(id.parse::<u64>()?, format!("127.0.0.1:{port}").parse()?)
        .secret(Secret::from_bytes([7; 32]))
        .seeds(seeds)
        .start()
        .await?;
    node.add_service(Shop::default())?;
    println!("opened 0");
    println!("listening {}", node.local_addr().port());

    for line in std::io::stdin().lines() {
        if line? != "call" {
            return Err("the only command is `call`".into());
        }
        node.wait_for(|view| view.live() == 2, PATIENCE).await?;
        let peer = node.members().members()[0].id;
        println!("done {}", call(&node, peer).await?);
    }
    Ok(())
}
