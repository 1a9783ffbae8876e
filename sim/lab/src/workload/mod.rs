//! The standard workload: simulated users make calls of every kind between all nodes, and
//! repeatedly add and remove a service.
//!
//! The workload has calls, one-way messages and streams of up to 8 MiB. Some of its tasks leave
//! calls unpolled, drop them at any wait, block threads, and call the node from `Drop`.

mod oddities;
mod streams;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chinwag::messages::{Layouts, Message};
use chinwag::protocol::clock::DRIFT_MAX_DEFAULT;
use chinwag::server::{Handler, Methods};
use chinwag::{Client, Context, Node, Service, Status, Timestamp, View};
use chinwag_sim::__internals::base::choices::{Odds, Site};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Check, Oracle, ensure};
use chinwag_sim::__internals::node::{Cluster, EngineHandle};
use futures_util::future::poll_immediate;

use self::oddities::WorkloadState;
use self::streams::{Chat, Download, Upload, unless_after};
use crate::checker::mutant::{Defect, Mutant, Mutation};
use crate::ledger::{Ledger, OpenCall};

/// The number of open call tasks at which a node starts no more. More would only queue up.
const OPEN_MAX: usize = 24;
/// The longest wait between two calls of a node, in milliseconds.
const GAP_MAX_MS: u32 = 400;
/// The timeout of an ordinary call.
const PATIENCE: Duration = Duration::from_secs(5);
/// The short timeout of a call that is likely to time out.
const HURRY: Duration = Duration::from_millis(30);

/// The amount that a defective node adds to its raw HLC timestamps: 100 ms. That is enough for an
/// oracle to notice, and too little for a peer to reject.
const TOMORROW: u64 = 100_000 << 12;

/// The behaviour that a request asks of its handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    /// Answers at once.
    AtOnce,
    /// Answers after a short sleep, so that the handler runs as a task of its own.
    Later,
    /// Answers after making one call back to the caller.
    CallsBack,
    /// Never answers.
    Hangs,
    /// Answers at once, but then blocks the process, as if the handler had slept on its thread.
    Blocks,
    /// Answers after calling the caller back in the same manner. The request's `depth` is the
    /// number of such nested calls still to make.
    Nests,
}

impl Manner {
    const ALL: [Self; 6] =
        [Self::AtOnce, Self::Later, Self::CallsBack, Self::Hangs, Self::Blocks, Self::Nests];
}

/// The parameters of one call of the workload.
#[derive(Clone, Copy, Debug)]
struct CallPlan {
    manner: Manner,
    /// The bytes of padding in the request, which the answer echoes.
    len: usize,
    /// The number of nested calls that `Manner::Nests` still makes.
    depth: u8,
    /// The call's timeout, or `None` for no deadline.
    patience: Option<Duration>,
    /// How long the caller holds the call without polling it, after the first poll.
    unpolled: Option<Duration>,
}

impl CallPlan {
    const fn new(manner: Manner, len: usize, patience: Duration) -> Self {
        Self { manner, len, depth: 0, patience: Some(patience), unpolled: None }
    }
}

/// A request of the workload.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Ask {
    id: u64,
    /// The caller's raw HLC timestamp, taken before the call.
    stamp: u64,
    manner: u8,
    depth: u8,
    pad: Vec<u8>,
}

/// The reply to an `Ask`. It echoes the request's id and padding.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Answer {
    id: u64,
    /// The handler's raw HLC timestamp, taken when it answers.
    stamp: u64,
    pad: Vec<u8>,
}

impl Message for Ask {
    type Reply = Answer;
    const NAME: &'static str = "ask";
    const LAYOUTS: Layouts = Layouts::NONE;
}

/// The service that every node offers all the time.
struct Work(Here);

/// The service that every node repeatedly adds and removes.
struct Guest(Here);

/// The state of a workload service: its node's user, and whether the service is still offered.
#[derive(Clone)]
struct Here {
    user: User,
    /// Whether the service is offered. It is cleared just before the service is removed.
    is_offered: Arc<AtomicBool>,
}

impl Service for Work {
    const NAME: &'static str = "work";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Ask>().add_stream::<Upload>().add_stream::<Download>().add_stream::<Chat>();
    }
}

impl Service for Guest {
    const NAME: &'static str = "guest";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Ask>();
    }
}

impl Handler<Ask> for Work {
    async fn handle(&self, cx: &Context, ask: View<Ask>) -> Result<Answer, Status> {
        self.0.handle(cx, &ask).await
    }
}

impl Handler<Ask> for Guest {
    async fn handle(&self, cx: &Context, ask: View<Ask>) -> Result<Answer, Status> {
        self.0.handle(cx, &ask).await
    }
}

/// The service of an impostor with a duplicate node id, under the name of `Work`. It reports each
/// call that reaches it to the ledger, and answers with an error.
struct Stranger(Ledger);

impl Service for Stranger {
    const NAME: &'static str = Work::NAME;
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Ask>();
    }
}

impl Handler<Ask> for Stranger {
    async fn handle(&self, cx: &Context, ask: View<Ask>) -> Result<Answer, Status> {
        if let Some(node) = cx.node() {
            self.0.reaches(ask.id.to_native(), node.epoch().get());
        }
        Err(Status::new(chinwag::Code::Internal, "another node of this id"))
    }
}

impl Here {
    fn is_offered(&self) -> bool {
        self.is_offered.load(Ordering::SeqCst)
    }

    async fn handle(&self, cx: &Context, ask: &View<Ask>) -> Result<Answer, Status> {
        let User { ledger, host, .. } = &self.user;
        let _running = ledger.runs(ask.id.to_native(), *host, self.is_offered());
        let Some(node) = cx.node() else {
            return Err(Status::new(chinwag::Code::Internal, "no node"));
        };

        let asked = Timestamp::from_raw(ask.stamp.to_native());
        ledger.note(ensure(asked < cx.stamp(), Oracle::HlcCausality, || {
            format!("a call that was made after {asked} carries {}", cx.stamp())
        }));
        ledger.note(is_after(&node, cx.stamp(), "a call", self.user.stalled_for()));
        ledger.reaches(ask.id.to_native(), self.user.run_of(&node));

        let _looks = self.user.looks_back(&node, cx, ask.id.to_native());
        if self.user.has(Defect::NeverAnswers) {
            std::future::pending::<()>().await;
        }

        match Manner::ALL[usize::from(ask.manner) % Manner::ALL.len()] {
            Manner::AtOnce => {}
            Manner::Later => node.sleep(Duration::from_millis(ask.id.to_native() % 50)).await,
            Manner::CallsBack => self.user.calls_back(&node, cx).await,
            Manner::Blocks => self.user.blocks(ask.id.to_native()),
            Manner::Nests => self.user.nests(&node, cx, ask.depth, ask.pad.len()).await,
            Manner::Hangs => std::future::pending::<()>().await,
        }

        let late = if self.user.has(Defect::AnswersFromTomorrow) { TOMORROW } else { 0 };
        let stamp = node.clock().now().get() + late;
        let mut pad = ask.pad.as_slice().to_vec();
        if self.user.has(Defect::GarblesAnswers) {
            pad.push(0);
        }
        Ok(Answer { id: ask.id.to_native(), stamp, pad })
    }
}

/// Checks that a new HLC timestamp of `node` is later than the received timestamp `heard`. Also
/// passes if `heard` may have been rejected as too far ahead when it arrived, up to `ago` earlier.
fn is_after(node: &Node, heard: Timestamp, what: &str, ago: Duration) -> Check {
    let wall = node.now().wall;
    let now = node.clock().now();
    let latest_accepted = wall + DRIFT_MAX_DEFAULT.saturating_sub(ago);
    let is_far = heard.micros() > latest_accepted.as_micros();
    ensure(heard < now || is_far, Oracle::HlcCausality, || {
        format!("node {} heard {heard} in {what} and stamps {now}", node.id())
    })
}

/// The simulated user of one node, which offers the workload's services and makes its calls.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) world: EngineHandle,
    pub(crate) ledger: Ledger,
    pub(crate) host: HostId,
    pub(crate) hosts: u32,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) shared: Arc<WorkloadState>,
}

impl User {
    /// Returns the user of node 0 of `cluster`, with an empty ledger.
    pub(crate) fn of(cluster: &Cluster, mutant: Option<Mutant>) -> Self {
        let world = EngineHandle::of(&cluster.engine);
        let ledger = Ledger::default();
        let hosts = u32::try_from(cluster.hosts().len()).expect("hosts have 32 bits");
        Self { world, ledger, host: HostId::new(0), hosts, mutant, shared: Arc::default() }
    }

    /// Adds the `Work` service to `node`, and spawns the tasks that make calls and cycle `Guest`.
    pub(crate) fn boot(&self, node: &Node) -> Result<(), String> {
        let always = Here { user: self.clone(), is_offered: Arc::new(AtomicBool::new(true)) };
        node.add_service(Work(always)).map_err(|error| error.to_string())?;
        self.shared.enter(self.host, node);
        self.breaks(node)?;

        let user = self.clone();
        let on = node.clone();
        node.spawn(async move { user.calls(on).await });

        let user = self.clone();
        let on = node.clone();
        node.spawn(async move { user.has_guests(on).await });
        Ok(())
    }

    /// Adds the `Stranger` service to `node`, an impostor that has the id of another running node.
    pub(crate) fn stands_in(&self, node: &Node) -> Result<(), String> {
        node.add_service(Stranger(self.ledger.clone())).map_err(|error| error.to_string())
    }

    /// Returns whether the injected `defect` is active on this user's node now.
    fn has(&self, defect: Defect) -> bool {
        self.mutant.is_some() && Mutation::new(self.mutant).has(self.host, self.world.now(), defect)
    }

    /// Triggers the injected defects that act when a node starts.
    fn breaks(&self, node: &Node) -> Result<(), String> {
        if self.has(Defect::OffersTwice) {
            let again = Here { user: self.clone(), is_offered: Arc::new(AtomicBool::new(true)) };
            node.add_service(Work(again)).map_err(|error| error.to_string())?;
        }

        if self.has(Defect::LeavesTasks) {
            self.world.spawn(self.host, Box::pin(std::future::pending()));
        }

        if self.has(Defect::BreaksDown) {
            // Unlike `panic!`, this prints no message.
            node.spawn(async { std::panic::resume_unwind(Box::new("broken on purpose")) });
        }
        Ok(())
    }

    fn choose(&self, what: u32, odds: Odds) -> u32 {
        self.world.choose(Site::Call, self.host, what, odds)
    }

    /// Returns a random duration of 0 to `most` milliseconds. `what` selects the random sequence.
    fn millis(&self, what: u32, most: u32) -> Duration {
        Duration::from_millis(self.choose(what, Odds::up_to(most)).into())
    }

    /// Returns how long the process was stalled until just now. Its input may be that old.
    fn stalled_for(&self) -> Duration {
        self.world.stalled_for(self.host)
    }

    fn pauses_so_far(&self) -> u32 {
        self.world.pauses_begun(self.host)
    }

    /// Starts calls at random intervals, until the workload ends.
    async fn calls(self, node: Node) {
        // Each call's task holds a clone, so the reference count tells how many are open.
        let open = Arc::new(());
        while !self.shared.is_over() {
            let gap_max = Duration::from_millis(GAP_MAX_MS.into());
            node.sleep(gap_max - self.millis(0, GAP_MAX_MS - 1)).await;
            if Arc::strong_count(&open) > OPEN_MAX {
                continue;
            }

            if let Some(host) = self.shared.take_rush()
                && host != self.host
            {
                self.rushes(&node, host, &open);
            }
            self.start_random_call(&node, &open);
        }

        if self.has(Defect::StopsServing) {
            node.remove_service::<Work>();
        }
    }

    /// Returns the host that comes `steps` after this one. The first follows the last.
    pub(super) fn host_after(&self, steps: u32) -> HostId {
        HostId::new((self.host.get() + steps) % self.hosts)
    }

    /// Starts an awkward behaviour, a stream or a unary call against a random node.
    fn start_random_call(&self, node: &Node, open: &Arc<()>) {
        // Choice 0 calls the next node. Other choices reach every node, including this one.
        let skipped = self.choose(1, Odds::up_to(self.hosts - 1));
        let to = self.host_after(1 + skipped);

        let oddity = self.choose(16, Odds { per_million: 60_000, most: 5 });
        if oddity > 0 {
            self.is_odd(node, to, oddity, open);
            return;
        }

        let shape = self.choose(9, Odds { per_million: 200_000, most: 3 });
        if shape > 0 {
            self.streams(node, to, shape, open);
            return;
        }

        let how = self.draw_plan();
        match self.choose(5, Odds { per_million: 300_000, most: 3 }) {
            1 => self.one_way(node, to, how.len),
            2 => self.ask::<Guest>(node, to, how, open),
            3 => self.gives_up(node, to, CallPlan { patience: Some(PATIENCE), ..how }, open),
            _ => self.ask::<Work>(node, to, how, open),
        }
    }

    /// Draws the manner, the length and the timeout of a unary call.
    fn draw_plan(&self) -> CallPlan {
        // `Manner::Nests` is out of this range, because only `is_odd` starts nested calls.
        let manner_index = self.choose(2, Odds { per_million: 400_000, most: 4 });
        let manner = Manner::ALL[manner_index as usize];

        let len = match self.choose(3, Odds { per_million: 200_000, most: 20 }) {
            size @ 1..=19 => 1 << size,
            20 => 2 << 20,
            _ => 0,
        };

        let hurries = self.choose(4, Odds::chance(150_000)) > 0;
        let patience = if hurries || manner == Manner::Hangs { HURRY } else { PATIENCE };
        CallPlan::new(manner, len, patience)
    }

    fn ask<S: Handler<Ask>>(&self, node: &Node, to: HostId, how: CallPlan, open: &Arc<()>) {
        let user = self.clone();
        let on = node.clone();
        let held = open.clone();
        node.spawn(async move {
            let _held = held;
            let client = on.client::<S>(id(to));
            // The ledger records the result.
            let _ = user.call(&on, &client, to, how).await;
        });
    }

    /// Spawns a call that its caller drops after a random time of up to 20 ms.
    fn gives_up(&self, node: &Node, to: HostId, how: CallPlan, open: &Arc<()>) {
        let user = self.clone();
        let on = node.clone();
        let held = open.clone();
        let wait = Duration::from_micros(u64::from(self.choose(6, Odds::up_to(20_000))));

        node.spawn(async move {
            let _held = held;
            let client = on.client::<Work>(id(to));
            // The ledger records the result.
            let call = async { drop(user.call(&on, &client, to, how).await) };
            unless_after(&on, wait, call).await;
        });
    }

    /// Makes one call back to the caller of `cx`.
    async fn calls_back(&self, node: &Node, cx: &Context) {
        let caller = host_of_caller(cx);
        let client: Client<Work> = cx.client(cx.caller().id);
        let how = CallPlan::new(Manner::AtOnce, 0, PATIENCE);
        // Ignore the result: the ledger checks the inner call separately.
        let _ = self.call(node, &client, caller, how).await;
    }

    fn one_way(&self, node: &Node, to: HostId, len: usize) {
        let open_call = self.ledger.begin(self.host, to);
        let ask = self.question(node, &open_call, CallPlan::new(Manner::Later, len, PATIENCE));
        match node.client::<Work>(id(to)).one_way(&ask) {
            Ok(()) => drop(open_call),
            Err(status) => open_call.ends(Err(&status)),
        }
    }

    fn question(&self, node: &Node, open_call: &OpenCall, how: CallPlan) -> Ask {
        let byte = u8::try_from(open_call.id % 251).unwrap_or(0);
        let early = if self.has(Defect::AsksFromTomorrow) { TOMORROW } else { 0 };
        Ask {
            id: open_call.id,
            stamp: node.clock().now().get() + early,
            manner: how.manner as u8,
            depth: how.depth,
            pad: vec![byte; how.len],
        }
    }

    /// Makes one call to host `to` as `how` describes, checks its answer and deadline, and records
    /// it in the ledger.
    async fn call<S: Handler<Ask>>(
        &self,
        node: &Node,
        client: &Client<S>,
        to: HostId,
        how: CallPlan,
    ) -> Result<(), Status> {
        let open_call = self.ledger.begin(self.host, to);
        let ask = self.question(node, &open_call, how);
        let begun = node.now().mono;
        let pauses = self.pauses_so_far();
        let client = match how.patience {
            Some(patience) => client.clone().until(begun + patience),
            None => client.clone().without_timeout(),
        };

        let mut call = pin!(client.call(&ask));
        let at_once = poll_immediate(&mut call).await;
        if at_once.is_none()
            && let Some(time) = how.unpolled
        {
            open_call.is_polled(false);
            node.sleep(time).await;
            open_call.is_polled(true);
        }
        let result = if let Some(result) = at_once { result } else { call.await };

        // A call that is not polled cannot end, so it may pass its deadline.
        if let Some(patience) = how.patience
            && how.unpolled.is_none()
        {
            let was_paused = self.pauses_so_far() != pauses;
            open_call.is_in_time(node.now().mono, begun + patience, was_paused);
        }

        if let Ok(answer) = &result {
            let heard = Timestamp::from_raw(answer.stamp.to_native());
            // The answer may have arrived at any time while the call was not polled.
            let held =
                if how.unpolled.is_some() { node.now().mono.since(begun) } else { Duration::ZERO };
            let ago = held + self.stalled_for();
            self.ledger.note(is_after(node, heard, "an answer", ago));

            let is_ours = answer.id.to_native() == open_call.id && answer.pad.as_slice() == ask.pad;
            self.ledger.note(ensure(is_ours, Oracle::RpcAnswer, || {
                let call = open_call.id;
                let len = answer.pad.len();
                format!("call {call} is answered with {} and {len} bytes", answer.id)
            }));
        }

        open_call.ends(result.as_ref().map(drop));
        result.map(drop)
    }

    /// Adds and removes the `Guest` service at random intervals, until the workload ends.
    async fn has_guests(self, node: Node) {
        while !self.shared.is_over() {
            let is_offered = Arc::new(AtomicBool::new(true));
            let here = Here { user: self.clone(), is_offered: is_offered.clone() };
            if let Err(error) = node.add_service(Guest(here)) {
                self.ledger.note(ensure(false, Oracle::Services, || {
                    format!("node {}: {error}", self.host)
                }));
                return;
            }

            node.sleep(Duration::from_secs(3) + self.millis(7, 5_000)).await;
            self.shared.rush(self.host);
            node.sleep(self.millis(22, 600)).await;

            // No call may reach the service after this. No `await` separates the flag from the
            // removal.
            is_offered.store(false, Ordering::SeqCst);
            if self.has(Defect::LosesGuests) {
                node.remove_service::<Guest>();
            }
            let was_there = node.remove_service::<Guest>();
            if node.members().local().state == chinwag::cluster::State::Left {
                // The node has left and removes its services itself, so this one may be gone.
                return;
            }
            self.ledger.note(ensure(was_there, Oracle::Services, || {
                format!("node {}: it was not there", self.host)
            }));

            node.sleep(Duration::from_millis(500) + self.millis(8, 2_000)).await;
        }
    }

    /// Makes one call to host `to`, and returns whether it was answered.
    pub(crate) async fn reaches(&self, node: &Node, to: HostId) -> bool {
        let client = node.client::<Work>(id(to));
        self.call(node, &client, to, CallPlan::new(Manner::AtOnce, 100, PATIENCE)).await.is_ok()
    }
}

fn host_of_caller(cx: &Context) -> HostId {
    HostId::new(u32::try_from(cx.caller().id.get() - 1).unwrap_or(0))
}
