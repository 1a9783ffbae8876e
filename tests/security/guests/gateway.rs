//! A gateway on real sockets, which has only its certificate and tries to be a member.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag::cluster::Planes;
use chinwag::fuzzing::posing_as_member;
use chinwag::secure::{Session, Tls};
use chinwag::security::{Certificates, RefusalReason};
use chinwag::{Config, NodeId};
use chinwag_tests::authority::{Authority, FOR_EVER};
use chinwag_tests::keys::secret;
use chinwag_tokio::{Builder, Guest, Node, Tokio};

use super::cluster::{CLUSTER, GUEST, Shop, ShopClient, TRUSTED, assert_denied};

pub(crate) const GENEROUS: Duration = Duration::from_mins(1);

pub(crate) fn builder(id: u64, certificates: Certificates) -> Builder<Tokio> {
    let config = Config { planes: Planes::StreamOnly, pause_forgiven: GENEROUS, ..Config::lan() };
    let builder = Node::builder(id, SocketAddr::from(([127, 0, 0, 1], 0))).config(config);
    builder.cluster(CLUSTER).secret(secret(0)).certificates(certificates)
}

/// Starts the members 1 and 2.
async fn start_members(own: impl Fn(u64) -> Certificates) -> [Node; 2] {
    let one = builder(1, own(1)).start().await.expect("it starts");
    let two = builder(2, own(2)).seeds([one.local_addr().to_string()]);
    let two = two.start().await.expect("it starts");
    for node in [&one, &two] {
        node.add_service(Shop::default()).expect("added");
        node.wait_for(|view| view.live() == 2, GENEROUS).await.expect("they meet");
    }
    [one, two]
}

/// Starts a node with a made-up secret, which asks `seed` to let it join.
async fn start_gateway(id: u64, certificates: Certificates, seed: &Node) -> Node {
    let gateway = builder(id, certificates).secret(secret(66));
    gateway.seeds([seed.local_addr().to_string()]).start().await.expect("it starts")
}

async fn eventually(goal: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(GENEROUS, wait).await.unwrap_or_else(|_| panic!("not true: {goal}"));
}

/// Lets modified nodes with guests' certificates try to join, and checks that they change nothing.
async fn assert_stays_out(authority: &Authority, members: &[Node; 2]) {
    for id in [GUEST, 2] {
        let own = authority.issue_guest(id, 1_000 + id);
        let gateway = start_gateway(id, posing_as_member(own.clone()), &members[0]).await;

        // Its hello says that it is a member, and its request to join is all that it then sends.
        let has_read_all = || {
            let [sent] = gateway.connections()[..] else { return false };
            let mut read = members[0].connections().into_iter();
            sent.bytes_out > 128 && read.any(|it| it.is_guest && it.bytes_in == sent.bytes_out)
        };
        eventually("the request to join has arrived", has_read_all).await;

        let guest = Guest::builder_at([members[0].local_addr()]).cluster(CLUSTER);
        let guest = guest.certificates(own).connect().await.expect("it needs no secret");
        ShopClient(guest.client(2)).who().await.expect("it is open");
        assert_denied(ShopClient(guest.client(2)).refund().await);

        assert_eq!(gateway.members().live(), 1, "it has learnt of no member");
        gateway.evict(1).expect_err("it knows no such member");
        for (node, other) in [(&members[0], &members[1]), (&members[1], &members[0])] {
            let view = node.members();
            let known = Vec::from_iter(view.members().iter().map(|it| (it.id, it.addr)));
            assert_eq!(known, [(other.id(), other.advertised_addr())]);
            ShopClient(node.client(other.id())).refund().await.expect("it reaches the member");
        }

        gateway.shutdown().await;
        guest.shutdown().await;
        let has_guests = || members[0].connections().iter().any(|it| it.is_guest);
        eventually("their connections have ended", || !has_guests()).await;
    }
}

#[tokio::test]
async fn a_members_certificate_is_enough_to_join_and_to_evict() {
    let authority = Authority::new(CLUSTER, [1, 2, TRUSTED]);
    let members = start_members(|id| authority.certificates(id)).await;

    let gateway = start_gateway(TRUSTED, authority.certificates(TRUSTED), &members[0]).await;
    gateway.wait_for(|view| view.live() == 3, GENEROUS).await.expect("it joins");
    gateway.evict(2).expect("it knows the member");
    members[0].wait_for(|view| view.get(2.into()).is_none(), GENEROUS).await.expect("evicted");
}

#[tokio::test]
async fn a_guests_certificate_does_not_join_while_certificates_and_secrets_change() {
    let authority = Authority::new(CLUSTER, [1, 2]);
    let members = start_members(|id| authority.certificates(id).transitional()).await;
    let keys = || members.iter().map(|node| node.security().expect("it is encrypted"));
    assert_stays_out(&authority, &members).await;

    keys().for_each(|keys| keys.require_certificates().expect("all have one"));
    assert_stays_out(&authority, &members).await;

    let old = keys().next().expect("two").key_in_use();
    let new = Vec::from_iter(keys().map(|keys| keys.install(&secret(1)).expect("room")))[0];
    keys().take(1).for_each(|keys| keys.use_key(new).expect("installed"));
    assert_stays_out(&authority, &members).await;

    keys().for_each(|keys| keys.use_key(new).expect("installed"));
    keys().for_each(|keys| keys.remove_anyway(old).expect("it is unused"));
    authority.issue(1, 11, FOR_EVER);
    keys().for_each(|keys| _ = keys.reload_certificates().expect("the files are good"));
    assert_stays_out(&authority, &members).await;
}

#[tokio::test]
async fn a_node_does_not_start_with_a_guests_certificate() {
    let authority = Authority::new(CLUSTER, []);
    let own = authority.issue_guest(GUEST, GUEST);
    let started = builder(GUEST, own.clone()).start().await;
    let error = started.expect_err("it is refused").to_string();
    assert!(error.contains("a guest's certificate cannot join"), "{error}");

    let error = Tls::with_certificates(CLUSTER, GUEST.into(), &own).expect_err("it is refused");
    assert!(error.to_string().contains("spiffe://example.org/demo/900"), "{error}");
}

#[tokio::test]
async fn a_guests_certificate_is_not_accepted_from_a_server() {
    let authority = Authority::new(CLUSTER, [1, TRUSTED]);
    let own = posing_as_member(authority.issue_guest(2, 1_002));
    let impostor = builder(2, own).start().await.expect("it starts");

    let member = builder(1, authority.certificates(1));
    let member = member.seeds([impostor.local_addr().to_string()]).start().await.expect("starts");
    let refusals = || member.security().expect("it is encrypted").refusals();
    eventually("it refuses", || refusals().contains_key(&RefusalReason::PeerMisnamed)).await;
    assert_eq!(member.members().live(), 1);

    for own in [authority.certificates(TRUSTED), authority.issue_guest(GUEST, GUEST)] {
        let guest = Guest::builder_at([impostor.local_addr()]).cluster(CLUSTER).certificates(own);
        let error = guest.connect().await.expect_err("it refuses").to_string();
        assert!(error.contains("names no node of this cluster"), "{error}");
    }
}

/// The driver of a `Stack` wraps its streams in these sessions.
#[tokio::test]
async fn the_tls_of_a_stack_refuses_a_guests_certificate() {
    let authority = Authority::new(CLUSTER, [1]);
    let tls = Tls::with_certificates(CLUSTER, NodeId::new(1), &authority.certificates(1));
    let mut session = tls.expect("the files are good").accept();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let seed = listener.local_addr().expect("it is bound");

    let driver = tokio::task::spawn_blocking(move || {
        let (socket, _) = listener.accept().expect("the guest dials");
        let read = std::io::Read::read(&mut Session::over(&mut session, socket), &mut [0; 16]);
        assert_eq!(read.expect_err("no byte gets through").kind(), ErrorKind::InvalidData);
        session.poll_refusal()
    });
    let guest = Guest::builder_at([seed]).cluster(CLUSTER);
    guest.certificates(authority.issue_guest(2, 1_002)).connect().await.expect_err("refused");
    assert_eq!(driver.await.expect("no panic"), Some(RefusalReason::PeerMisnamed));
}
