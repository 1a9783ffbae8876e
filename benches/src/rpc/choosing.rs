//! [`Choosing`]: the ways to choose a member whose instructions are counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::select::Nearest;
use chinwag::server::{Handler, Methods};
use chinwag::{Balanced, Client, Code, Context, Node, Runtime, Service, Status, View};

use super::contender::Caller;
use super::counted;
use super::floor::Echoed as _;
use super::node::{JOIN_TIMEOUT, Msg, builder};

/// A client, and the members that it chooses from.
#[derive(Clone, Copy, Debug)]
pub enum Choosing {
    /// Plain clients of four members take turns.
    InTurn,
    /// A balanced client calls four members.
    Balanced,
    /// A balanced client calls the local third of 30 members.
    Healthy,
    /// Like [`Choosing::Healthy`], but the local members fail every call.
    Outage,
}

impl Choosing {
    /// All cases, with their names in tables.
    pub const EVERY: [(Self, &str); 4] = [
        (Self::InTurn, "four plain clients in turn"),
        (Self::Balanced, "balanced over four"),
        (Self::Healthy, "balanced over 30"),
        (Self::Outage, "balanced over 30, the local third fails"),
    ];

    /// Runs `callers` callers, each of which makes `count` calls of 32 bytes.
    pub fn run(self, callers: usize, count: u64) {
        counted::calls_of(async |runtime| self.start(runtime).await, callers, count);
    }

    async fn start(self, runtime: Arc<dyn Runtime>) -> (Vec<Node>, Chooser) {
        let (count, data_centers) = match self {
            Self::InTurn | Self::Balanced => (4, &["a"][..]),
            Self::Healthy | Self::Outage => (30, &["a", "b", "c"][..]),
        };
        let mut nodes: Vec<Node> = Vec::new();
        for (id, &data_center) in (1..).zip(data_centers.iter().cycle()).take(1 + count) {
            let seed = nodes.first().map(|node| node.advertised_addr().to_string());
            let node = builder(id).data_center(data_center).selector(Nearest).seeds(seed);
            let node = node.start_on(runtime.clone()).await.expect("free ports");
            let is_sick = matches!(self, Self::Outage) && data_center == "a";
            node.add_service(Echo { is_sick }).expect("the first");
            nodes.push(node);
        }
        let caller = &nodes[0];
        let seen = caller.wait_for(|view| view.members().len() == count, JOIN_TIMEOUT).await;
        seen.expect("they join within moments");
        let clients = match self {
            Self::InTurn => {
                let clients = nodes[1..].iter().map(|node| caller.client(node.id()));
                Clients::InTurn(clients.collect(), Arc::default())
            }
            _ => Clients::Balanced(caller.balanced()),
        };
        (nodes, Chooser { clients, message: Arc::new(Msg::new(32)) })
    }
}

struct Echo {
    is_sick: bool,
}

impl Service for Echo {
    const NAME: &'static str = "bench";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Msg>();
    }
}

impl Handler<Msg> for Echo {
    async fn handle(&self, _: &Context, msg: View<Msg>) -> Result<Msg, Status> {
        if self.is_sick {
            return Err(Status::new(Code::Internal, "sick"));
        }
        Ok(Msg::echo(&msg, msg.bytes()))
    }
}

#[derive(Clone)]
enum Clients {
    /// The clients, and the number of calls that all callers have made.
    InTurn(Vec<Client<Echo>>, Arc<AtomicUsize>),
    Balanced(Balanced<Echo>),
}

#[derive(Clone)]
struct Chooser {
    clients: Clients,
    message: Arc<Msg>,
}

impl Caller for Chooser {
    async fn call(&mut self) {
        let result = match &self.clients {
            Clients::InTurn(clients, calls) => {
                clients[calls.fetch_add(1, Relaxed) % clients.len()].call(&*self.message).await
            }
            Clients::Balanced(client) => client.call(&*self.message).await,
        };
        // A sick member gets trial calls.
        if let Err(status) = result {
            assert_eq!(status.message, "sick");
        }
    }
}
