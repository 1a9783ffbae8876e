//! The methods that a guest's certificate reaches.

use std::collections::BTreeMap;

use chinwag::server::{CallInfo, Interceptor, Proof, Role};
use chinwag::{Code, Guest, Status, service};
use chinwag_admin::Admin;
use chinwag_leases::{Leases, NotHolder, Slots};
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_share::{RegistryExtension, TopicsExtension};
use chinwag_sim::{check, secs};
use chinwag_store::{MemoryStorage, StoreExtension};
use chinwag_tests::authority::reload;
use chinwag_tests::keys::secret;
use chinwag_tests::log::Log;

use super::cluster::{Cluster, GUEST, Shop, ShopClient, Sum, assert_denied};

/// The methods of the library that are open to guests, by service.
const OPEN: [(&str, &str); 2] =
    [("chinwag.guests", "follow"), ("chinwag.leases", "hints, holdings")];

const RAFT: &str = "add learner, append, append large, append verbatim, append verbatim large, \
    install snapshot, may stand, pre-vote, probe, read, report, set voters, transfer leader, vote, \
    write";

/// All other methods of the library.
const CLOSED: [(&str, &str); 9] = [
    (
        "chinwag.admin",
        "check links, count, describe, evict, forget replica, get founding, get status, \
         install key, leave, list events, list gone, list keys, permit founding, remove key, \
         set voters, take backup, use key",
    ),
    ("chinwag.leases", "ballot, candidacy, settings, transfer"),
    ("chinwag.leases.operator", "describe, grants"),
    ("chinwag.registry", "attach, probe"),
    (
        "chinwag.store",
        "agree, compare, confirm, fetch, fetch_few, keepers, list, purge, read, receipts, \
         replicate, roots, scan",
    ),
    ("chinwag.store.operator", "describe, forget, pending_hand_overs"),
    ("chinwag.topics", "attach, ended, probe"),
    ("sum", RAFT),
    ("sum shards", RAFT),
];

fn by_service(mut methods: Vec<(&str, &str)>) -> BTreeMap<String, String> {
    methods.sort_unstable();
    let services = methods.chunk_by(|a, b| a.0 == b.0);
    let names = |methods: &[(&str, &str)]| Vec::from_iter(methods.iter().map(|it| it.1)).join(", ");
    services.map(|methods| (methods[0].0.to_owned(), names(methods))).collect()
}

#[test]
fn every_method_of_the_library_is_declared_open_or_closed() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 1).await;
        let node = &cluster.nodes[0];
        node.remove_service::<Shop>();
        node.add_extension(Admin::Open).await.expect("added");
        let store = StoreExtension::new(MemoryStorage::default()).replicas_at_least(1);
        node.add_extension(store).await.expect("added");
        node.add_extension(Leases::voters([1])).await.expect("added");
        node.add_extension(RegistryExtension::new()).await.expect("added");
        node.add_extension(TopicsExtension::new()).await.expect("added");
        for settings in [Settings::default(), Settings::default().shard(1)] {
            let log = RedbLog::in_memory();
            Replicated::start_with(node, [1], log, Sum::default(), settings).await.expect("added");
        }

        let guest = cluster.guest(GUEST).await;
        let mut open = Vec::new();
        let mut closed = Vec::new();
        for served in node.stats().methods {
            if served.role != Role::Inbound || served.service == "shop" {
                continue;
            }

            let name = (served.service, served.method);
            let status = guest.call_raw(1, name, "", secs(5)).await.expect_err("none is raw");
            match status.code {
                Code::PermissionDenied => closed.push(name),
                Code::SchemaMismatch => open.push(name),
                _ => panic!("{name:?}: {status}"),
            }
        }
        assert_eq!(by_service(open), by_service(OPEN.into()));
        assert_eq!(by_service(closed), by_service(CLOSED.into()));
    });
}

struct Lobby;

#[service(name = "lobby", guests)]
impl Lobby {
    #[method(name = "enter")]
    async fn enter(&self) {}
}

#[test]
fn a_guest_reaches_only_the_calls_streams_and_messages_that_are_opened() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 1).await;
        cluster.nodes[0].add_service(std::sync::Arc::new(Lobby)).expect("added");
        let guest = cluster.guest(GUEST).await;
        let shop = ShopClient(guest.client(1));

        LobbyClient(guest.client(1)).enter().await.expect("its service is open");
        shop.who().await.expect("it is open");
        assert_denied(shop.refund().await);

        let mut prices = shop.prices().await.expect("it is sent");
        prices.next().await.expect("a price").expect("it is open");
        let mut sales = shop.sales().await.expect("it is sent");
        assert_denied(sales.next().await.expect("an error"));

        // Enough messages for their handlers to count as short, and to start inline.
        let trusted = cluster.trusted_guest().await;
        let trusted = ShopClient(trusted.client(1));
        for _ in 0..20 {
            trusted.private_note(1).await.expect("it is queued");
        }
        world.run_for(secs(1)).await;

        shop.note(2).await.expect("it is queued");
        shop.private_note(3).await.expect("it is queued");
        shop.note(4).await.expect("it is queued");
        world.run_for(secs(1)).await;
        assert_eq!(cluster.notes(), [&[1; 20][..], &[2, 4]].concat());
        assert_eq!(guest.stats().one_ways_lost, 1);
    });
}

/// Refuses the holders of guests' certificates at `Shop::weigh`.
struct NoWeighing;

impl Interceptor for NoWeighing {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == "weigh" && call.proof() != Proof::MemberCertificate {
            return Err(Status::new(Code::PermissionDenied, "for members"));
        }
        Ok(())
    }
}

#[test]
fn handlers_and_interceptors_see_what_the_caller_has_proved() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        cluster.nodes[0].add_interceptor(Role::Inbound, NoWeighing);
        let namesake = cluster.guest(2).await;
        let trusted = cluster.trusted_guest().await;

        for (client, seen) in [
            (cluster.nodes[0].client(1), "MemberCertificate false"),
            (cluster.nodes[1].client(1), "MemberCertificate false"),
            (trusted.client(1), "MemberCertificate true"),
            (namesake.client(1), "GuestCertificate true"),
        ] {
            let shop = ShopClient(client);
            assert_eq!(*shop.who().await.expect("it is open"), *seen);
            let weighed = shop.weigh(&Vec::new().into()).await;
            assert_eq!(weighed.is_ok(), seen.starts_with("Member"), "{seen}");
        }
        ShopClient(trusted.client(1)).refund().await.expect("it has a member's rights");
    });
}

#[test]
fn a_secret_and_plaintext_prove_less() {
    for (key, seen) in [(Some(secret(0)), "Secret false"), (None, "Nothing false")] {
        check(0..1, |world| {
            let key = key.clone();
            async move {
                let configure = move |builder: chinwag::Builder<_>, _| match key.clone() {
                    Some(key) => builder.secret(key),
                    None => builder,
                };
                let boot = |node: &chinwag::Node| node.add_service(Shop::default());
                for node in world.cluster_with(2, chinwag::Config::lan(), configure, boot).await {
                    assert_eq!(*ShopClient(node.client(1)).who().await.expect("it works"), *seen);
                }
            }
        });
    }
}

struct Holder(Slots);

#[service(name = "holder", guests)]
impl Holder {
    #[method(name = "ask")]
    async fn ask(&self, key: String) -> Result<(), Status> {
        self.0.check(key).map(drop).map_err(|refusal: NotHolder| refusal.into())
    }
}

#[test]
#[ignore = "slow"]
fn a_guest_follows_the_members_and_finds_the_holders_of_slots() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3).await;
        let mut all = Vec::new();
        for node in &cluster.nodes {
            let leases = node.add_extension(Leases::voters([1, 2, 3])).await.expect("added");
            node.add_service(Holder(leases.spread("keys", 8).expect("valid"))).expect("added");
            all.push(leases);
        }
        world.run_for(secs(1)).await;

        let guest = cluster.guest(GUEST).await;
        let slots = Leases::voters([1, 2, 3]).observe(&guest, "keys", 8).expect("valid");
        let ask_all = async || {
            for key in (0..16).map(|key| key.to_string()) {
                HolderClient(slots.client(&key)).ask(key).await.expect("it has a holder");
            }
        };
        ask_all().await;

        // The guest's source leaves, and hands its slots over.
        cluster.nodes[0].leave().await.expect("it leaves");
        ask_all().await;
        guest.wait_for(|view| view.live() == 2, secs(10)).await.expect("it follows another");
    });
}

#[test]
fn a_guests_certificate_is_renewed_and_revoked_like_any() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 1).await;
        let guest: Guest = cluster.guest(GUEST).await;
        let shop = ShopClient(guest.client(1));

        cluster.authority.issue_guest(GUEST, 77);
        let security = guest.security().expect("it has a certificate");
        assert!(security.reload_certificates().expect("the files are good"));
        shop.who().await.expect("it is renewed");
        assert_denied(shop.refund().await);

        cluster.authority.revoke(&[77]);
        reload(&cluster.nodes);
        world.run_for(secs(1)).await;
        assert_eq!(shop.who().await.expect_err("it is revoked").code, Code::Unavailable);
    });
}

#[test]
fn a_guest_with_only_a_certificate_is_not_told_to_get_the_secret() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let log = Log::warnings();
        let _guests = [cluster.guest(GUEST).await, cluster.trusted_guest().await];
        world.run_for(secs(1)).await;
        assert!(log.take("which this node lacks").is_empty());
    });
}
