use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use chinwag::leases::{Lease, Leases, Slots};
use chinwag::raft::{RedbLog, Replicated, StateMachine};
use chinwag::store::{Keyspace, RedbStorage, StoreExtension};
use chinwag::tokio::{Node, stop_signal_or_exit};
use chinwag::{Consistency, NodeRuntime, Secret, Status, service};
use tracing_subscriber::{filter::Targets, prelude::*};

type Error = Box<dyn std::error::Error + Send + Sync>;
const VOTERS: [u64; 3] = [1, 2, 3];

#[derive(clap::Parser)]
struct Args {
    id: u64,
    listen: SocketAddr,
    http: SocketAddr,
    seeds: String,
    secret: PathBuf,
    data: PathBuf,
}

async fn serve(args: Args) -> Result<(), Error> {
    let stop = stop_signal_or_exit()?;
    let builder = Node::builder(args.id, args.listen).cluster("shop").seeds([args.seeds]);
    let node = builder.secret(Secret::from_file(args.secret)?).start().await?;
    let set_up = async {
        node.serve_http(args.http).await?; // first, so that `/live` answers while the files open
        node.add_extension(chinwag::admin::Admin::default()).await?;

        let log = RedbLog::open(args.data.join("orders")).await?;
        let orders = Replicated::start(&node, VOTERS, log, Orders::default()).await?;

        let file = RedbStorage::open(args.data.join("prices")).await?;
        let store = StoreExtension::new(file).replicas_at_least(3);
        let prices = node.add_extension(store).await?.keyspace("prices")?;

        let leases = node.add_extension(Leases::voters(VOTERS)).await?;
        let slots = leases.spread("shipping", 8)?.needs(["raft orders"])?;
        node.spawn_critical("slots", take_slots(slots, orders.clone()));
        node.add_service(Shop { prices, orders })?;
        Ok(())
    };
    Ok(node.run(set_up, stop).await?)
}

// ---- Logging ----

fn main() -> Result<(), Error> {
    // A thread writes the log. If stdout is not read, lines are dropped and the node goes on.
    let (lines, writer) = tracing_appender::non_blocking(std::io::stdout());
    let filter: Targets = "info,openraft=error".parse()?;
    tracing_subscriber::fmt().with_writer(lines).finish().with(filter).init();
    let result = tokio::runtime::Runtime::new()?.block_on(serve(clap::Parser::parse()));
    // Dropping `writer` flushes the log, and can block if stdout is not read.
    let (sender, flushed) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(|| drop((writer, sender)));
    _ = flushed.recv_timeout(Duration::from_secs(2));
    result
}

// ---- The service ----

struct Shop {
    prices: Keyspace,
    orders: Replicated<Orders>,
}

#[service(name = "shop")]
impl Shop {
    #[method(name = "set price", idempotent, needs = ["store"])]
    async fn set_price(&self, item: String, price: String) -> Result<(), Status> {
        self.prices.put(&*item, price, Consistency::Quorum).await?;
        Ok(())
    }

    #[method(name = "price", idempotent, needs = ["store"])]
    async fn price(&self, item: String) -> Result<Option<String>, Status> {
        let price = self.prices.get(&*item, Consistency::Quorum).await?;
        Ok(price.map(|bytes| String::from_utf8_lossy(&bytes).into()))
    }

    /// Places the order `id` if it is new, and returns whether it has been shipped.
    #[method(name = "order", idempotent, needs = ["raft orders"])]
    async fn order(&self, id: u64) -> Result<bool, Status> {
        Ok(self.orders.write((id, Stage::Placed)).await? == Stage::Shipped)
    }
}

async fn take_slots(slots: Slots, orders: Replicated<Orders>) -> Result<(), Error> {
    while let Some(lease) = slots.next().await {
        let worker = ship(lease, slots.clone(), orders.clone());
        NodeRuntime::current().spawn_critical("shipping", worker);
    }
    Ok(()) // the node is leaving
}

/// Ships the orders of one slot each second, until its lease is ending.
async fn ship(lease: Lease, slots: Slots, orders: Replicated<Orders>) -> Result<(), Error> {
    let work = async {
        loop {
            let placed = orders.read(Stage::Placed).await.unwrap_or_default().into_iter();
            for id in placed.filter(|id| slots.slot_of(id.to_le_bytes()) == lease.slot()) {
                _ = orders.write((id, Stage::Shipped)).await; // the next round tries again
            }
            NodeRuntime::current().sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! { biased; _ = lease.ending() => {}, () = work => {} }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
enum Stage {
    Placed,
    Shipped,
}

#[derive(Default)]
struct Orders(BTreeMap<u64, Stage>);

impl StateMachine for Orders {
    const NAME: &'static str = "orders";
    type Command = (u64, Stage); // advances an order to at least this stage
    type Output = Stage;
    type Query = Stage;
    type Answer = Vec<u64>;
    type Snapshot = BTreeMap<u64, Stage>;

    fn apply(&mut self, (id, stage): (u64, Stage)) -> Stage {
        *self.0.entry(id).and_modify(|reached| *reached = stage.max(*reached)).or_insert(stage)
    }

    fn query(&self, stage: Stage) -> Vec<u64> {
        self.0.keys().copied().filter(|id| self.0[id] == stage).collect()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Self::Snapshot) {
        self.0 = snapshot;
    }
}
