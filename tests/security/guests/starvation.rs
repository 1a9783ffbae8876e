//! Members are served beside a guest that takes all that it can.

use std::future::poll_fn;
use std::io::IoSlice;

use chinwag::server::Role;
use chinwag::{Bytes, Code, Context, Guest, Node, Raw, service};
use chinwag_openraft::{RedbLog, Replicated};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::log::Log;
use futures_util::future::try_join_all;

use super::cluster::{Cluster, GUEST, Notes, ShopClient, Sum, TRUSTED};

/// A limit that gives a node 1,024 handlers, and guests 4 MiB.
const HELD_MAX: usize = 16 << 20;

async fn small_cluster(world: &World, count: u64) -> Cluster {
    Cluster::start_with(world, count, |node| node.held_max(HELD_MAX).connections_max(64)).await
}

/// Starts `count` calls to node 1 that never end.
fn hold(guest: &Guest, count: usize, len: usize) {
    let body = Raw(Bytes::from(vec![0; len]));
    for _ in 0..count {
        let shop = ShopClient(guest.client(1).without_timeout());
        let body = body.clone();
        guest.spawn(async move { _ = shop.hold(&body).await });
    }
}

fn in_flight(node: &Node, service: &str, method: &str) -> u64 {
    node.stats().method(Role::Inbound, service, method).expect("it is served").in_flight
}

#[test]
#[ignore = "slow"]
fn calls_messages_gossip_and_raft_go_on_beside_guests_that_hold_all_they_can() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let cluster = small_cluster(&world, 3).await;
        let start = |node| Replicated::start(node, [1, 2, 3], RedbLog::in_memory(), Sum::default());
        let replicas = try_join_all(cluster.nodes.iter().map(start)).await.expect("they start");
        let term = replicas[0].timeout(secs(30)).report().await.expect("it has a leader").term;

        // Each of these guests has the id of the member that calls below.
        let mut guests = Vec::new();
        for _ in 0..3 {
            guests.push(cluster.guest(2).await);
        }
        for guest in &guests {
            hold(guest, 4, 1 << 20);
        }
        world.run_for(secs(1)).await;
        assert_eq!(in_flight(&cluster.nodes[0], "shop", "hold"), 3, "4 MiB have room for three");

        for guest in &guests {
            hold(guest, 400, 0);
            for _ in 0..200 {
                ShopClient(guest.client(1)).hold_message().await.expect("it is queued");
            }
        }
        world.run_for(secs(1)).await;
        let following = in_flight(&cluster.nodes[0], "chinwag.guests", "follow");
        assert_eq!(in_flight(&cluster.nodes[0], "shop", "hold") + following, 256);

        let shop = ShopClient(cluster.nodes[1].client(1));
        // Without guests, too, a call outside a handler may use only half of `HELD_MAX`.
        assert_eq!(*shop.weigh(&vec![0; 7 << 20].into()).await.expect("it has room"), 7 << 20);
        shop.note(5).await.expect("it is queued");
        replicas[1].write(1).await.expect("the group serves");
        cluster.nodes[1].set_metadata_entry("key", "value").expect("it fits");

        log.take("");
        world.run_for(secs(35)).await;
        assert_eq!(cluster.notes(), [5]);
        let view = cluster.nodes[0].members();
        assert_eq!(view.get(2.into()).and_then(|it| it.metadata.get("key")), Some("value"));
        assert_eq!(replicas[1].report().await.expect("it has a leader").term, term);
        assert_eq!(log.take("one-way messages have waited").len(), 1, "for three mailboxes");
    });
}

#[test]
#[ignore = "slow"]
fn a_member_can_connect_beside_guests_that_open_all_the_connections_they_can() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let cluster = small_cluster(&world, 1).await;
        let mut guests = Vec::new();
        let mut connect_many = async |host, id| {
            let own = cluster.authority.issue_guest(id, 1_000 + id);
            let before = guests.len();
            for _ in 0..8 {
                guests.extend(cluster.connect(host, own.clone()).await);
            }
            guests.len() - before
        };

        assert_eq!(connect_many(0, GUEST).await, 4);
        assert_eq!(connect_many(1, GUEST).await, 0, "the certificate has had its share");
        assert_eq!(connect_many(0, GUEST + 1).await, 0, "the host has had its share");
        for host in 1..4 {
            assert_eq!(connect_many(host, GUEST + u64::from(host)).await, 4);
        }
        assert_eq!(connect_many(4, GUEST + 4).await, 0, "all guests have had their share");
        assert_eq!(cluster.nodes[0].stats().connections, 16);
        assert!(!log.take("guests have as many connections as they may").is_empty());

        // Until its hello, a member's connection is under the same limits as this one.
        let own = cluster.authority.certificates(TRUSTED);
        cluster.connect(0, own).await.expect("it has room, also on a host of guests");
    });
}

#[test]
fn a_stranger_cannot_make_a_node_believe_that_its_certificate_is_revoked() {
    check(0..1, |world| async move {
        const CERTIFICATE_REVOKED_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 44];

        let cluster = Cluster::start(&world, 2).await;
        let node = &cluster.nodes[0];
        let mut stream = world.runtime(2).connect(node.advertised_addr()).await.expect("it is up");
        let alert = [IoSlice::new(&CERTIFICATE_REVOKED_ALERT)];
        poll_fn(|cx| stream.poll_write_vectored(cx, &alert)).await.expect("it has room");

        world.run_for(secs(5)).await;
        assert!(node.readiness().is_ready(), "{:?}", node.health());
    });
}

struct Clerk;

#[service(name = "clerk", guests, handlers_max = 1)]
impl Clerk {
    #[method(name = "serve")]
    async fn serve(&self, cx: &Context) {
        cx.node().expect("it runs").sleep(millis(100)).await;
    }
}

struct Scribe(Notes);

#[service(name = "scribe", guests)]
impl Scribe {
    #[method(name = "write", one_way, serial)]
    async fn write(&self, cx: &Context, note: u64) {
        self.0.lock().expect("no panic").push(note);
        cx.node().expect("it runs").sleep(millis(100)).await;
    }
}

#[test]
fn a_member_keeps_its_turn_at_a_limited_service_beside_a_guest_with_its_id() {
    check(0..1, |world| async move {
        let cluster = small_cluster(&world, 2).await;
        cluster.nodes[0].add_service(Clerk).expect("added");
        let guest = cluster.guest(2).await;
        for _ in 0..300 {
            let clerk = ClerkClient(guest.client(1).without_timeout());
            guest.spawn(async move { _ = clerk.serve().await });
        }
        world.run_for(millis(250)).await;

        let began = world.now();
        ClerkClient(cluster.nodes[1].client(1)).serve().await.expect("it gets a turn");
        assert!(world.now() - began < millis(400), "{:?}", world.now() - began);
    });
}

#[test]
fn a_members_serial_message_waits_for_one_of_all_guests() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        cluster.nodes[0].add_service(Scribe(cluster.notes.clone())).expect("added");
        let mut guests = Vec::new();
        for _ in 0..6 {
            guests.push(cluster.guest(GUEST).await);
        }
        for guest in &guests {
            ScribeClient(guest.client(1)).write(0).await.expect("it is queued");
        }
        world.run_for(millis(50)).await;

        ScribeClient(cluster.nodes[1].client(1)).write(1).await.expect("it is queued");
        world.run_for(secs(1)).await;
        assert_eq!(cluster.notes(), [0, 0, 1, 0, 0, 0, 0]);
    });
}

/// A client of the built-in service that streams the member list.
struct Members;

#[service(name = "chinwag.guests")]
impl Members {
    #[method(name = "follow")]
    async fn follow(&self, _: Bytes, _: chinwag::Outgoing<Raw>) -> Raw {
        Raw::default()
    }
}

#[test]
fn a_guest_can_follow_the_members_only_a_few_times_on_one_connection() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 1).await;
        let guest = cluster.guest(GUEST).await;
        let follow = async || {
            let mut stream = MembersClient(guest.client(1)).follow(&Raw::default()).await?;
            stream.next().await.expect("a chunk or an error")?;
            Ok::<_, chinwag::Status>(stream)
        };

        let mut streams = try_join_all((0..7).map(|_| follow())).await.expect("there is room");
        assert_eq!(follow().await.err().map(|status| status.code), Some(Code::Overloaded));

        streams.pop();
        world.run_for(secs(1)).await;
        follow().await.expect("one has ended");
    });
}
