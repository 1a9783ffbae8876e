//! A caller, and members that a test can make sick.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use chinwag::protocol::select::{NodeSelector, Picks, SelectError, Topology};
use chinwag::{Consistency, Context, message, service};
use chinwag_tests::life::lock;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sickness {
    /// Each call takes 50 times as long.
    Slow,
    /// Each call takes at least this long.
    Takes(Duration),
    /// So many calls take 200 ms.
    Cold {
        calls: u32,
    },
    Hangs,
    Fails(Code),
    /// Each call gets an error of the application at once, in the form of its [`Reply`].
    RepliesError,
}

impl Sickness {
    /// The kinds that balanced calls must go around.
    pub(super) const AVOIDED: [Self; 3] = [Self::Slow, Self::Hangs, Self::Fails(Code::Internal)];
}

/// The type of the reply, which selects the method that is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// Errors are an `AppError`.
    Unit,
    Result,
    /// Errors are in a field, where the client cannot see them.
    Struct,
}

impl Reply {
    pub(super) const ALL: [Self; 3] = [Self::Unit, Self::Result, Self::Struct];
}

#[message]
pub(super) struct Row {
    is_found: bool,
}

#[message(name = "find", reply = Result<u64, String>)]
pub(super) struct Find(u64);

/// A service whose clones share the sickness of each member, and its count of calls.
#[derive(Clone, Default)]
pub(super) struct Server {
    sick: Arc<Mutex<BTreeMap<u64, Sickness>>>,
    calls: Arc<Mutex<BTreeMap<u64, usize>>>,
}

#[service(name = "server")]
impl Server {
    #[method(name = "lookup")]
    pub(super) async fn lookup(&self, cx: &Context, time_ms: u64) -> Result<(), Status> {
        let is_found = self.work(cx, millis(time_ms)).await?;
        is_found.then_some(()).ok_or_else(|| Status::new(Code::AppError, "no database"))
    }

    pub(super) async fn find(
        &self,
        find: chinwag::View<Find>,
        cx: &Context,
    ) -> Result<Result<u64, String>, Status> {
        let is_found = self.work(cx, millis(find.0.to_native())).await?;
        Ok(if is_found { Ok(7) } else { Err("no database".into()) })
    }

    #[method(name = "fetch")]
    pub(super) async fn fetch(&self, cx: &Context, time_ms: u64) -> Result<Row, Status> {
        Ok(Row { is_found: self.work(cx, millis(time_ms)).await? })
    }

    #[method(name = "ping")]
    pub(super) async fn ping(&self) {}

    /// A method that is slow on every member.
    #[method(name = "report")]
    pub(super) async fn report(&self, cx: &Context) {
        cx.runtime().sleep(secs(2)).await;
    }
}

impl Server {
    /// Returns `false` for an error of the application.
    async fn work(&self, cx: &Context, time: Duration) -> Result<bool, Status> {
        let id = cx.runtime().id().get();
        *lock(&self.calls).entry(id).or_default() += 1;
        let time = match lock(&self.sick).get_mut(&id) {
            None | Some(Sickness::Cold { calls: 0 }) => time,
            Some(Sickness::Cold { calls }) => {
                *calls -= 1;
                millis(200)
            }
            Some(Sickness::Slow) => 50 * time,
            Some(Sickness::Takes(least)) => time.max(*least),
            Some(Sickness::Hangs) => FAR,
            Some(Sickness::Fails(code)) => return Err(Status::new(*code, "it is sick")),
            Some(Sickness::RepliesError) => return Ok(false),
        };
        cx.runtime().sleep(time).await;
        Ok(true)
    }
}

/// Node 1, which calls, and the members from 2 on.
pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) caller: Node,
    pub(super) reply: Reply,
    server: Server,
}

impl Cluster {
    pub(super) async fn start(world: &World, members: usize) -> Self {
        let server = Server::default();
        let served = server.clone();
        let boot = move |node: &Node| node.add_service(served.clone());
        let caller = world.cluster(members + 1, boot).await.remove(0);
        Self { world: world.clone(), caller, reply: Reply::Unit, server }
    }

    pub(super) async fn in_one_data_center(world: &World, members: u32) -> Self {
        world.regions(&[("eu", &Vec::from_iter(0..=members))], &[]);
        Self::start(world, members as usize).await
    }

    pub(super) fn set_sick(&self, sick: impl IntoIterator<Item = (u64, Sickness)>) {
        *lock(&self.server.sick) = BTreeMap::from_iter(sick);
    }

    /// Makes 200 calls a second, each of 20 ms and through a fresh client.
    pub(super) async fn load(&self, seconds: u64) -> Outcome {
        self.load_with(seconds, |client| client, || 20).await
    }

    pub(super) async fn load_with(
        &self,
        seconds: u64,
        configure: impl Fn(Balanced<Server>) -> Balanced<Server>,
        time_ms: impl FnMut() -> u64,
    ) -> Outcome {
        let times = self.call_every(millis(5), 200 * seconds, configure, time_ms).await;
        let failed = times.iter().filter(|time| time.is_none()).count();
        Outcome { failed, bad: count_bad(&times), calls: self.take_calls() }
    }

    /// Makes `count` calls, and returns the time that each took, or `None` if it failed.
    pub(super) async fn call_every(
        &self,
        interval: Duration,
        count: u64,
        configure: impl Fn(Balanced<Server>) -> Balanced<Server>,
        mut time_ms: impl FnMut() -> u64,
    ) -> Vec<Option<Duration>> {
        let mut calls = Vec::new();
        for _ in 0..count {
            let client = ServerClient(configure(self.caller.balanced()));
            let (world, reply, time_ms) = (self.world.clone(), self.reply, time_ms());
            calls.push(self.caller.runtime().spawn(async move {
                let start = world.now();
                let is_ok = match reply {
                    Reply::Unit => client.lookup(time_ms).await.is_ok(),
                    Reply::Result => client.find(&Find(time_ms)).await.is_ok_and(|it| it.is_ok()),
                    Reply::Struct => client.fetch(time_ms).await.is_ok_and(|row| row.is_found),
                };
                is_ok.then(|| world.now() - start)
            }));
            self.world.run_for(interval).await;
        }
        join_all(calls).await.into_iter().map(|time| time.ok().flatten()).collect()
    }

    /// Returns the number of calls that each member got since this was last called.
    pub(super) fn take_calls(&self) -> BTreeMap<u64, usize> {
        std::mem::take(&mut lock(&self.server.calls))
    }
}

/// Returns the number of calls that failed or took over 0.5 s.
pub(super) fn count_bad(times: &[Option<Duration>]) -> usize {
    times.iter().filter(|time| time.is_none_or(|time| time > millis(500))).count()
}

#[derive(Debug)]
pub(super) struct Outcome {
    /// The number of calls that ended with an error of any kind.
    pub(super) failed: usize,
    /// The number of calls that failed or took over 0.5 s.
    pub(super) bad: usize,
    /// The number of calls that each member got.
    pub(super) calls: BTreeMap<u64, usize>,
}

impl Outcome {
    /// Returns the number of members that got at least `count` calls.
    pub(super) fn members_with(&self, count: usize) -> usize {
        self.calls.values().filter(|calls| **calls >= count).count()
    }
}

/// A selector that takes the members in turn, whatever happens to their calls.
#[derive(Clone, Default)]
pub(super) struct Rotation(Arc<AtomicUsize>);

impl NodeSelector for Rotation {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        let (live, required) = (on.len(), level.required(on));
        if live < required {
            return Err(SelectError::NotEnoughNodes { live, required });
        }
        out.extend(
            (0..required).filter_map(|_| on.iter().nth(self.0.fetch_add(1, Relaxed) % live)),
        );
        Ok(())
    }
}

/// A user's selector that has the order of another, and allows ejection.
pub(super) struct Ejecting<S>(pub(super) S);

impl<S: NodeSelector> NodeSelector for Ejecting<S> {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        self.0.select(on, level, out)
    }

    fn allows_ejection(&self) -> bool {
        true
    }
}
