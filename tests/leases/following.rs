//! Subscriptions and open calls follow the lease of their slot.

use std::error::Error;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag::client::StreamCall;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Config, Guest, Incoming, Node, NodeRuntime, Outgoing, Status, service};
use chinwag_leases::{GuestSlots, Kept, Leases, NotHolder, SlotClient, Slots};
use chinwag_sim::{Handles, World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::wait::until;
use futures_util::future::{join, join_all};

const SLOTS: u32 = 16;
const HOSTS: u32 = 4;

/// The host whose slots move. It is no voter.
const MOVER: u32 = 3;

/// The counts that the handlers of all nodes share.
#[derive(Default)]
struct Counts {
    /// The further times that `listen` returns `NotHolder`.
    refusals: AtomicU32,
    listeners: AtomicU32,
}

struct Listener(Arc<Counts>);

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.listeners.fetch_sub(1, Relaxed);
    }
}

struct Rooms {
    host: u32,
    kept: Kept<()>,
    counts: Arc<Counts>,
}

#[service(name = "rooms")]
impl Rooms {
    /// Sends the host's number, and then nothing. It never looks at the slot.
    #[method(name = "listen", subscription)]
    async fn listen(&self, mut hosts: Outgoing<u32>) -> Result<(), Status> {
        if self.counts.refusals.load(Relaxed) > 0 {
            self.counts.refusals.fetch_sub(1, Relaxed);
            return Err(NotHolder::default().into());
        }

        self.counts.listeners.fetch_add(1, Relaxed);
        let _listener = Listener(self.counts.clone());
        hosts.send(&self.host).await?;
        pending().await
    }

    #[method(name = "upload")]
    async fn upload(&self, mut chunks: Incoming<u32>) -> Result<u32, Status> {
        while chunks.next().await.transpose()?.is_some() {}
        Ok(self.host)
    }

    #[method(name = "read", idempotent)]
    async fn read(&self, key: String, delay: u64) -> Result<u32, Status> {
        self.answer(&key, delay).await
    }

    #[method(name = "write")]
    async fn write(&self, key: String, delay: u64) -> Result<u32, Status> {
        self.answer(&key, delay).await
    }
}

impl Rooms {
    /// Returns the host's number. [`MOVER`] takes the given number of seconds for that.
    async fn answer(&self, key: &str, delay: u64) -> Result<u32, Status> {
        self.kept.read(key, |()| ())?;
        if self.host == MOVER {
            NodeRuntime::current().sleep(secs(delay)).await;
        }
        Ok(self.host)
    }
}

/// Makes a node answer questions about its slots as release 0.2.0 does.
struct LacksHoldings;

impl Interceptor for LacksHoldings {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == "holdings" { Err(Status::new(Code::UnknownMethod, "")) } else { Ok(()) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Caller {
    Member,
    Guest,
    /// A member beside nodes of release 0.2.0.
    BesideOldNodes,
}

struct Cluster {
    world: World,
    slots: Handles<Slots>,
    guest: Option<GuestSlots>,
    counts: Arc<Counts>,
}

impl Cluster {
    /// Starts the nodes, and waits until the slots are spread. The caller is on host 0.
    async fn start(world: &World, config: Config, caller: Caller) -> Self {
        let counts = Arc::<Counts>::default();
        let shared = counts.clone();
        let boot = move |node| serve(node, caller, shared.clone());
        let cluster = config.cluster.clone();
        let (nodes, slots) = world.cluster_of_with(HOSTS as usize, config, |it, _| it, boot).await;
        world.run_for(secs(9)).await;

        let mut guest = None;
        if caller == Caller::Guest {
            let builder = Guest::builder_at([nodes[0].advertised_addr()]).cluster(cluster);
            let connected = builder.connect_on(world.runtime(0)).await.expect("it connects");
            let slots = Leases::voters([1, 2, 3]).observe(&connected, "rooms", SLOTS);
            guest = Some(slots.expect("within the limits"));
        }
        Self { world: world.clone(), slots, guest, counts }
    }

    fn slots(&self, host: u32) -> Slots {
        self.slots.get(host).expect("it runs")
    }

    fn client(&self, key: &str) -> SlotClient<Rooms> {
        self.guest.as_ref().map_or_else(|| self.slots(0).client(key), |guest| guest.client(key))
    }

    fn key_on(&self, host: u32) -> String {
        let slots = self.slots(host);
        let mut keys = (0..1_000).map(|key| key.to_string());
        keys.find(|key| slots.check(key).is_ok()).expect("the host has a slot")
    }

    /// Waits until a host other than [`MOVER`] holds the slot of `key`. Returns it, and the time.
    async fn until_moved(&self, key: &str) -> (u32, Duration) {
        let holder = || (0..MOVER).find(|host| self.slots(*host).check(key).is_ok());
        let deadline = self.world.now() + secs(60);
        let has_moved = async || holder().is_some();
        until(&self.world, deadline, millis(20), "the slot has moved", has_moved).await;
        (holder().expect("it has moved"), self.world.now())
    }

    /// Opens a subscription, and returns it with the host that serves it.
    async fn listen(&self, key: &str) -> (StreamCall<RoomsListen>, u32) {
        let mut hosts = RoomsClient(self.client(key)).listen().await.expect("it opens");
        let host = hosts.next().await.expect("a chunk").expect("no error").to_native();
        (hosts, host)
    }

    /// Returns the number of questions about its slots that `host` has got.
    fn questions_to(&self, host: u32) -> u64 {
        let stats = self.world.node(host).expect("it runs").stats();
        stats.method(Role::Inbound, "chinwag.leases", "holdings").map_or(0, |it| it.calls)
    }
}

async fn serve(node: Node, caller: Caller, counts: Arc<Counts>) -> Result<Slots, Box<dyn Error>> {
    if caller == Caller::BesideOldNodes {
        node.add_interceptor(Role::Inbound, LacksHoldings);
    }

    let slots = node.add_extension(Leases::voters([1, 2, 3])).await?.spread("rooms", SLOTS)?;
    let kept = slots.clone().keep(async |_| Ok(()))?;
    let host = u32::try_from(node.id().get() - 1)?;
    node.add_service(Rooms { host, kept, counts })?;
    Ok(slots)
}

fn callers() -> [Case<Caller>; 3] {
    [
        case("a member", [0], Caller::Member),
        case("a guest", [1], Caller::Guest),
        case("beside old nodes", [2], Caller::BesideOldNodes),
    ]
}

#[test]
#[ignore = "slow"]
fn a_subscription_lasts_until_its_slot_moves_and_reopens_at_the_holder() {
    check_cases(0..3, &callers(), |world, caller| async move {
        let cluster = Cluster::start(&world, Config::lan(), caller).await;
        let key = cluster.key_on(MOVER);
        let (mut moving, host) = cluster.listen(&key).await;
        let (_staying, _) = cluster.listen(&cluster.key_on(1)).await;
        let (_local, _) = cluster.listen(&cluster.key_on(0)).await;
        assert_eq!(host, MOVER);

        world.run_for(secs(15)).await;
        assert_eq!(cluster.counts.listeners.load(Relaxed), 3, "no time limit applies");

        cluster.slots(MOVER).withdraw();
        world.run_for(millis(700)).await;
        assert_eq!(cluster.counts.listeners.load(Relaxed), 2, "the handler ends without a read");
        let end = moving.next().await.expect("an end").expect_err("it has moved");
        assert_eq!(end.code, Code::Unavailable, "{end}");

        let (holder, _) = cluster.until_moved(&key).await;
        assert_eq!(cluster.listen(&key).await.1, holder);
    });
}

#[test]
#[ignore = "slow"]
fn a_stream_goes_to_the_holder_while_a_new_node_ranks_first() {
    check_cases(0..3, &callers(), |world, caller| async move {
        let cluster = Cluster::start(&world, Config::lan(), caller).await;
        let key = cluster.key_on(MOVER);
        world.now_goes_wrong().leave(MOVER);
        world.run_for(secs(3)).await;
        cluster.slots.start(MOVER).await;
        world.run_for(secs(2)).await;

        let (holder, _) = cluster.until_moved(&key).await;
        let (mut hosts, host) = cluster.listen(&key).await;
        assert_eq!(host, holder);
        let mut upload = RoomsClient(cluster.client(&key)).upload().await.expect("it opens");
        upload.send(&1).await.expect("it is sent");
        assert_eq!(*upload.reply().await.expect("answered").body, holder);

        hosts.next().await.expect("an end").expect_err("the slot returns");
        assert_eq!(cluster.listen(&key).await.1, MOVER);
    });
}

#[test]
#[ignore = "slow"]
fn calls_and_subscriptions_leave_a_lost_host_before_the_member_list_does() {
    check_cases(0..3, &callers(), |world, caller| async move {
        let cluster = Cluster::start(&world, Config::wan(), caller).await;
        let key = cluster.key_on(MOVER);
        let (mut hosts, _) = cluster.listen(&key).await;
        let rooms = RoomsClient(cluster.client(&key));
        world.now_goes_wrong().power_off(MOVER);
        world.run_for(millis(1)).await;

        let read = async { (rooms.read(key.clone(), 0).await, world.now()) };
        let write = async { (rooms.write(key.clone(), 0).await, world.now()) };
        let end = async { (hosts.next().await, world.now()) };
        let ((read, write), (end, (holder, moved_at))) =
            join(join(read, write), join(end, cluster.until_moved(&key))).await;

        for (what, at) in [("read", read.1), ("write", write.1), ("subscription", end.1)] {
            let late = at.saturating_sub(moved_at);
            assert!(late < millis(1_200), "the {what} has ended {late:?} after the move");
        }
        assert_eq!(*read.0.expect("it is repeated"), holder);
        assert!(write.0.expect_err("it is not repeated").may_have_run());
        assert!(end.0.is_some_and(|end| end.is_err()));
        assert_eq!(cluster.listen(&key).await.1, holder);
    });
}

#[test]
#[ignore = "slow"]
fn a_former_holder_that_answers_gets_5_s_for_a_call_that_cannot_be_repeated() {
    check_cases(0..3, &callers(), |world, caller| async move {
        let cluster = Cluster::start(&world, Config::lan(), caller).await;
        let key = cluster.key_on(MOVER);
        let rooms = RoomsClient(cluster.client(&key).without_timeout());
        let began = world.now();
        world.at(began + millis(100)).leave(MOVER);

        let read = async { (rooms.read(key.clone(), 3_600).await, world.now() - began) };
        let slow = rooms.write(key.clone(), 4);
        let endless = async { (rooms.write(key.clone(), 3_600).await, world.now() - began) };
        let (read, (slow, endless)) = join(read, join(slow, endless)).await;

        assert_ne!(*read.0.expect("it is repeated"), MOVER);
        assert!(read.1 < secs(1), "the read has taken {:?}", read.1);
        assert_eq!(*slow.expect("it finishes"), MOVER);

        let status = endless.0.expect_err("it ends");
        assert!(status.may_have_run() && status.message.contains("has moved"), "{status}");
        assert!(endless.1 < secs(7), "the write has taken {:?}", endless.1);
    });
}

#[test]
#[ignore = "slow"]
fn a_holder_keeps_its_slow_calls_through_a_pause_and_they_share_their_questions() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Config::lan(), Caller::Member).await;
        let key = cluster.key_on(MOVER);
        let rooms = RoomsClient(cluster.client(&key));
        rooms.write(key.clone(), 0).await.expect("answered");
        assert_eq!(cluster.questions_to(MOVER), 0);

        let (_hosts, _) = cluster.listen(&key).await;
        world.at(world.now() + secs(2)).lasting(millis(1_200)).pause(MOVER);
        for host in join_all((0..100).map(|_| rooms.write(key.clone(), 8))).await {
            assert_eq!(*host.expect("answered"), MOVER);
        }
        assert_eq!(cluster.counts.listeners.load(Relaxed), 1);
        assert!((10..=20).contains(&cluster.questions_to(MOVER)));
    });
}

#[test]
#[ignore = "slow"]
fn a_refused_subscription_is_opened_again_and_a_dropped_one_asks_no_more() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Config::lan(), Caller::Member).await;
        let key = cluster.key_on(MOVER);
        cluster.counts.refusals.store(3, Relaxed);
        assert_eq!(cluster.listen(&key).await.1, MOVER);

        world.run_for(millis(100)).await;
        let questions = cluster.questions_to(MOVER);
        world.run_for(secs(3)).await;
        assert_eq!(cluster.questions_to(MOVER), questions);
        assert_eq!(cluster.counts.listeners.load(Relaxed), 0);

        let rooms = RoomsClient(cluster.client(&key).timeout(secs(1)));
        let mut hosts = rooms.listen().await.expect("it opens");
        hosts.next().await.expect("a chunk").expect("no error");
        let end = hosts.next().await.expect("an end").expect_err("its timeout applies");
        assert_eq!(end.code, Code::DeadlineExceeded);

        cluster.counts.refusals.store(u32::MAX, Relaxed);
        let mut hosts = rooms.listen().await.expect("it opens");
        let end = hosts.next().await.expect("an end").expect_err("it is always refused");
        assert!(!end.may_have_run() && end.message.contains("no holder"), "{end}");
    });
}

#[test]
#[ignore = "slow"]
fn a_call_that_never_reached_the_former_holder_goes_to_the_next() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Config::wan(), Caller::Guest).await;
        let key = cluster.key_on(MOVER);
        world.now_goes_wrong().power_off(MOVER);
        world.run_for(millis(1)).await;

        let rooms = RoomsClient(cluster.client(&key));
        let write = async { (rooms.write(key.clone(), 0).await, world.now()) };
        let ((write, at), (holder, moved_at)) = join(write, cluster.until_moved(&key)).await;
        assert_eq!(*write.expect("it is repeated"), holder);
        assert!(at < moved_at + millis(1_200), "it has ended {:?} after the move", at - moved_at);
    });
}
