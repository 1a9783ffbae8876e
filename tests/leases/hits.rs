//! [`Cluster`]: nodes with a service that counts how often each key has run, on any node.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Node, Status, View, message, service};
use chinwag_leases::{Leases, NotHolder, Slots};
use chinwag_sim::{Handles, World, millis, secs};

pub(crate) const SLOTS: u32 = 64;

#[message(name = "hit", reply = u64)]
pub(crate) struct Hit(pub(crate) String);

#[message(name = "hit_all", reply = Vec<Result<u64, NotHolder>>)]
pub(crate) struct HitAll(pub(crate) Vec<String>);

/// The way in which a node refuses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    OfCheck,
    Default,
    /// The default, from a node that also refuses the method `hints`.
    DefaultWithoutHints,
}

/// The runs on all nodes.
#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) runs: BTreeMap<String, u64>,
    /// The number of `HitAll` messages.
    pub(crate) messages: usize,
    /// The number of further times that the holder refuses a key.
    pub(crate) refusals: BTreeMap<String, u32>,
}

pub(crate) struct Hits {
    slots: Slots,
    refusal: Refusal,
    ledger: Arc<Mutex<Ledger>>,
}

#[service(name = "hits")]
impl Hits {
    pub(crate) async fn hit(&self, hit: View<Hit>) -> Result<u64, Status> {
        Ok(self.run(&hit.0)?)
    }

    pub(crate) async fn hit_all(&self, hits: View<HitAll>) -> Vec<Result<u64, NotHolder>> {
        self.ledger.lock().expect("whole").messages += 1;
        hits.0.iter().map(|key| self.run(key)).collect()
    }
}

impl Hits {
    fn run(&self, key: &str) -> Result<u64, NotHolder> {
        match self.slots.check(key) {
            Ok(_) => {}
            Err(refusal) if self.refusal == Refusal::OfCheck => return Err(refusal),
            Err(_) => return Err(NotHolder::default()),
        }

        let mut ledger = self.ledger.lock().expect("whole");
        if let Some(left @ 1..) = ledger.refusals.get_mut(key) {
            *left -= 1;
            return Err(NotHolder::default());
        }
        let runs = ledger.runs.entry(key.into()).or_default();
        *runs += 1;
        Ok(*runs)
    }
}

struct RefusesHints;

impl Interceptor for RefusesHints {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == "hints" { Err(Status::new(Code::Overloaded, "")) } else { Ok(()) }
    }
}

pub(crate) struct Cluster {
    world: World,
    slots: Handles<Slots>,
    pub(crate) ledger: Arc<Mutex<Ledger>>,
}

impl Cluster {
    /// Starts three voters, and waits until they hold all slots.
    pub(crate) async fn start(world: &World, refusal: Refusal) -> Self {
        let ledger = Arc::<Mutex<Ledger>>::default();
        let shared = ledger.clone();
        let boot = move |node: Node| serve(node, refusal, shared.clone());
        let (_, slots) = world.cluster_of(3, boot).await;
        world.run_for(secs(7)).await;
        Self { world: world.clone(), slots, ledger }
    }

    pub(crate) fn slots(&self, host: u32) -> Slots {
        self.slots.get(host).expect("it runs")
    }

    /// Lets the node on `host` leave, and starts it again. It gets its slots back after a term.
    pub(crate) async fn restart(&self, host: u32) {
        self.world.now_goes_wrong().leave(host);
        while self.world.node(host).is_some() {
            self.world.run_for(millis(100)).await;
        }
        self.world.start(host).await;
    }
}

async fn serve(
    node: Node,
    refusal: Refusal,
    ledger: Arc<Mutex<Ledger>>,
) -> Result<Slots, Box<dyn Error>> {
    if refusal == Refusal::DefaultWithoutHints {
        node.add_interceptor(Role::Inbound, RefusesHints);
    }
    let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
    let slots = leases.spread("hits", SLOTS)?;
    node.add_service(Hits { slots: slots.clone(), refusal, ledger })?;

    let (own, runtime) = (slots.clone(), node.runtime());
    node.spawn(async move {
        while let Some(lease) = own.next().await {
            runtime.spawn(async move { _ = lease.ending().await });
        }
    });
    Ok(slots)
}

pub(crate) fn keys(count: usize) -> Vec<String> {
    (0..count).map(|key| key.to_string()).collect()
}
