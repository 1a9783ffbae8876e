//! The metadata entries by which the extensions of the releases find each other, and the answers
//! that callers and probes rely on (`tests/upgrade/golden/README.md`).

use std::time::Duration;

use chinwag::messages::{Layouts, Method};
use chinwag::protocol::id::fnv1a;
use chinwag::protocol::rpc::Fingerprint;
use chinwag::server::Handler;
use chinwag::{Bytes, Code, Context, Node, Raw, Status, service};
use chinwag_leases::Leases;
use chinwag_share::{RegistryExtension, TopicsExtension};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use chinwag_store::{Consistency, MemoryStorage, RedbStorage, StoreExtension, WriteError};
use chinwag_tests::life::desk::PeerClient;

use super::cluster::{bare, in_last_handler};

fn entries(node: &Node, when: &str) -> String {
    let view = node.members();
    view.local().metadata.iter().map(|(key, value)| format!("{when}: {key} = {value}\n")).collect()
}

#[test]
fn extensions_announce_themselves_as_in_c5a69bc1() {
    check(0..1, |world| async move {
        let node = world.cluster(1, |_: &Node| Ok::<(), !>(())).await.remove(0);
        let _registry = node.add_extension(RegistryExtension::new()).await.expect("added");
        let _topics = node.add_extension(TopicsExtension::new()).await.expect("added");
        let store = node
            .add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1))
            .await;
        let leases = node.add_extension(Leases::voters([1])).await.expect("added");
        let _shards = leases.spread("shards", 4).expect("a name");
        let election = leases.elect("cleaner").expect("a name");
        world.run_for(millis(10)).await;
        let mut text = entries(&node, "starting");

        let _lease = election.next().await.expect("it is alone");
        let keyspace = store.expect("added").keyspace("k").expect("a name");
        keyspace.put(1, "x", Consistency::Quorum).await.expect("it is alone");
        world.run_for(secs(5)).await;
        text += &entries(&node, "leading");
        assert_eq!(text, include_str!("../../upgrade/golden/c5a69bc1/metadata.txt"));
    });
}

/// The store's disk hangs, and the leases have lost their majority.
#[test]
fn stalled_parts_announce_themselves_as_in_8102d770() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), !>(())).await;
        let node = &nodes[0];
        let storage = RedbStorage::open_simulated(&world.disk(0), "store").expect("it opens");
        let store = node
            .add_extension(StoreExtension::new(storage).replicas_at_least(1))
            .await
            .expect("added");
        let _voter = nodes[1].add_extension(Leases::voters([2])).await.expect("added");
        let leases = node.add_extension(Leases::voters([2])).await.expect("added");
        let _shards = leases.spread("shards", 4).expect("a name");
        node.ready(secs(30)).await.expect("nothing has failed yet");
        let keyspace = store.keyspace("k").expect("a name");
        keyspace.put(1, "x", Consistency::Quorum).await.expect("it is alone");

        world.now_goes_wrong().disk(0, DiskFault::SlowSyncs(Duration::MAX));
        world.now_goes_wrong().kill(1);
        world.run_for(secs(1)).await;
        keyspace.put(1, "y", Consistency::None).await.expect_err("the disk hangs");
        world.run_for(secs(15)).await;
        assert_eq!(
            entries(node, "stalled"),
            include_str!("../../upgrade/golden/8102d770/metadata.txt")
        );
    });
}

struct Broken;

#[service(name = "broken")]
impl Broken {
    #[method(name = "write", needs = ["store"])]
    async fn write(&self) -> Result<(), Status> {
        Err(WriteError::Clock.into())
    }
}

/// The header by which a member blames itself, and the routes for probes.
#[test]
fn a_node_answers_as_in_932c2604() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), !>(())).await;
        let condition = nodes[1].condition("store");
        condition.set_ready();
        nodes[1].add_service(Broken).expect("added");
        let client = BrokenClient(nodes[0].client(nodes[1].id()));
        let status = client.write().await.expect_err("it always fails");
        // That release ignores the mark of an outage, like any error of a type that it lacks.
        assert!(status.is_outage());
        let headers = status.headers().iter().filter(|(name, _)| *name != "error.chinwag.outage");
        let headers = Vec::from_iter(headers);
        let mut text = format!("{:?} with {headers:?}\n", status.code);

        for state in ["ready", "waiting"] {
            for path in ["/live", "/health", "/ready", "/metrics"] {
                let answer = nodes[1].http_response(path).expect("a route");
                text += &format!("{state}: {path} = {} {}\n", answer.status, answer.content_type);
            }
            condition.set_waiting("it is catching up");
        }

        // A charset changes nothing for a probe, which reads the status.
        let text = text.replace("text/plain; charset=utf-8", "text/plain");
        assert_eq!(text, include_str!("../../upgrade/golden/932c2604/answers.txt"));
    });
}

/// Balanced callers compare this text.
#[test]
fn a_leaving_node_refuses_calls_as_in_932c2604() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let leaver = PeerClient(nodes[0].client(2));
        let job = async move {
            let refusal = leaver.ping().await.expect_err("the leaver refuses it");
            assert_eq!(refusal.code, Code::Unavailable);
            assert_eq!(refusal.message, "the called node is leaving");
            Ok(())
        };
        in_last_handler(&world, &nodes[1], job).await;
    });
}

/// Balanced callers know from the beginning of this text that the member is only starting.
#[test]
fn a_starting_node_refuses_calls_as_in_75c9c8e8() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].condition("store").set_waiting("it is copying");
        nodes[1].add_service(Broken).expect("added");

        let client = BrokenClient(nodes[0].client(nodes[1].id()));
        let refusal = client.write().await.expect_err("the condition was never met");
        assert_eq!((refusal.code, refusal.may_have_run()), (Code::Unavailable, false));
        assert!(refusal.message.starts_with("the node is not ready yet: "), "{refusal}");
    });
}

/// The request with which a balanced client asks whether a member has a method.
struct Check<const IS_KNOWN: bool>;

impl<const IS_KNOWN: bool> Method for Check<IS_KNOWN> {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = if IS_KNOWN { "write" } else { "read" };
    const LAYOUTS: Layouts = Layouts::NONE;
    const FINGERPRINT: Fingerprint = Fingerprint::new(fnv1a(b"chinwag.method-check"));
}

impl<const IS_KNOWN: bool> Handler<Check<IS_KNOWN>> for Broken {
    async fn handle(&self, _: &Context, _: Bytes) -> Result<Raw, Status> {
        unreachable!("the service does not list this method")
    }
}

#[test]
fn a_check_for_a_method_is_answered_as_in_999ba6f9() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), !>(())).await;
        // A check does not show the outage of a condition that has once been met.
        let condition = nodes[1].condition("store");
        condition.set_ready();
        condition.set_waiting("its disk is full");
        world.run_for(secs(6)).await;

        let client = nodes[0].client::<Broken>(nodes[1].id());
        let empty = Raw::default();
        let line = |case: &str, status: Status| {
            format!("{case}: {:?}, may have run: {}\n", status.code, status.may_have_run())
        };

        let mut text = format!("fingerprint: {:#018x}\n", Check::<true>::FINGERPRINT.get());
        let answer = client.request::<Check<true>>(&empty).send().await;
        text += &line("no service", answer.expect_err("no handler has the fingerprint"));

        nodes[1].add_service(Broken).expect("added");
        let answer = client.request::<Check<false>>(&empty).send().await;
        text += &line("no method", answer.expect_err("no handler has the fingerprint"));
        let answer = client.request::<Check<true>>(&empty).send().await;
        text += &line("the method", answer.expect_err("no handler has the fingerprint"));

        assert_eq!(text, include_str!("../../upgrade/golden/999ba6f9/checks.txt"));

        let refusal = BrokenClient(client).write().await.expect_err("the condition is unmet");
        assert_eq!((refusal.code, refusal.may_have_run()), (Code::Unavailable, false));
    });
}
