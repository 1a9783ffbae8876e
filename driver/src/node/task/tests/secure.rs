//! A node with a secret.

use chinwag_core::__driver::{ConnectionExt, TableExt};
use chinwag_core::membership::Certified;
use chinwag_core::seal::KEY_ID_KEY;

use super::*;
use crate::NodeId;
use crate::base::logged::logged;
use crate::link::tests::{one_way, request};
use crate::node::security::{RemoveKeyError, RequireCertificatesError, RequireError};
use crate::secure::Secret;
use crate::secure::tests::certificates::Authority;
use crate::security::SecurityMode;

fn secret(seed: u8) -> Secret {
    Secret::from_bytes([seed; 32])
}

/// Starts node 1 with the secret `seed`.
fn started(seed: u8, mode: SecurityMode) -> Node {
    started_on(&Arc::default(), 1, seed, mode)
}

/// Starts node `id` on `runtime` with the secret `seed`.
fn started_on(runtime: &Arc<FakeRuntime>, id: u16, seed: u8, mode: SecurityMode) -> Node {
    let listen: SocketAddr = ([10, 0, 0, 1], id).into();
    let start = Node::builder(u64::from(id), listen).cluster("test");
    let start = start.secret(secret(seed)).security(mode);
    runtime.block_on(start.start_on(runtime.clone())).expect("it starts")
}

#[test]
fn a_node_beyond_loopback_needs_a_secret() {
    for (listen, advertise, exposed) in [
        ("127.0.0.1:1", None, None),
        ("127.0.0.2:1", Some("127.0.0.3:1"), None),
        ("[::1]:1", None, None),
        ("[::ffff:127.0.0.1]:1", None, None),
        ("10.0.0.1:1", None, Some("10.0.0.1:1")),
        ("0.0.0.0:1", None, Some("0.0.0.0:1")),
        ("[::]:1", Some("[::1]:1"), Some("[::]:1")),
        ("127.0.0.1:1", Some("10.0.0.1:1"), Some("10.0.0.1:1")),
    ] {
        let runtime = Arc::<FakeRuntime>::default();
        let mut start = Node::builder(1, listen.parse().expect("an address")).cluster("test");
        if let Some(addr) = advertise {
            start = start.advertise(addr.parse().expect("an address"));
        }

        let refused = match runtime.block_on(start.start_on(runtime.clone())) {
            Ok(_) => None,
            Err(crate::node::start_error::StartError::NoSecret(addr)) => Some(addr.to_string()),
            Err(error) => panic!("{listen}: {error}"),
        };
        assert_eq!(refused.as_deref(), exposed, "{listen}");
    }
}

#[test]
fn every_source_of_a_secret_counts_and_insecure_disables_none() {
    let folder = tempfile::tempdir().expect("a folder");
    let keyring = folder.path().join("keyring");
    let builder = || Node::builder(1, ([10, 0, 0, 1], 1).into()).cluster("test");
    let required = Some(SecurityMode::Required);

    for (start, mode) in [
        (builder().insecure(), None),
        (builder().insecure().secret(secret(1)), required),
        (builder().secret(secret(1)).insecure(), required),
        (builder().also_accept(secret(1)), required),
        (builder().secret(secret(1)).keyring_file(&keyring), required),
        (builder().keyring_file(&keyring), required),
    ] {
        let runtime = Arc::<FakeRuntime>::default();
        let node = runtime.block_on(start.start_on(runtime.clone())).expect("it starts");
        assert_eq!(node.security().map(|security| security.mode()), mode);
    }

    let runtime = Arc::<FakeRuntime>::default();
    let missing = builder().keyring_file(folder.path().join("missing")).start_on(runtime.clone());
    runtime.block_on(missing).expect_err("the file gives no secret");
}

/// Only `require_anyway` and `remove_anyway` can lock out a member that does not encrypt, or that
/// still uses a removed key (`docs/protocol.md` §2.10.5).
#[test]
fn no_member_is_shut_out_by_mistake() {
    let other = NodeId::new(2);
    let another = started(2, SecurityMode::Required);
    let key = another.security().expect("it has a secret").key_in_use();
    let metadata = Metadata::new().with(KEY_ID_KEY, &key.to_string()).expect("it fits");
    let pair =
        Pair::with(metadata, |start| start.secret(secret(1)).security(SecurityMode::Transitional));
    let security = pair.node.security().expect("it has a secret");
    assert_eq!(security.require(), Err(RequireError(vec![other])), "the node lacks its key");
    assert_eq!(security.install(&secret(2)), Ok(key));
    assert_eq!(security.remove(key), Err(RemoveKeyError::StillUsed(key, vec![other])));
    assert_eq!(security.mode(), SecurityMode::Transitional);
    security.require_anyway();
    assert_eq!(security.mode(), SecurityMode::Required);
}

/// A change after which node 1 is no longer trusted.
#[derive(Clone, Copy, Debug)]
enum Change {
    RemoveKey,
    Revoke,
    RequireEncryption,
    RequireCertificates,
}

impl Change {
    const ALL: [Self; 4] =
        [Self::RemoveKey, Self::Revoke, Self::RequireEncryption, Self::RequireCertificates];

    /// Starts node `id`. Node 2 makes the change, and goes on trusting node 3.
    fn start(self, runtime: &Arc<FakeRuntime>, authority: &Authority, id: u16) -> Node {
        authority.issue_in("test", id.into());
        let own =
            authority.certificates(&id.to_string()).revocation_lists(authority.path("revoked.pem"));
        let start = Node::builder(u64::from(id), ([10, 0, 0, 1], id).into()).cluster("test");
        let start = match (self, id) {
            (Self::RequireEncryption, 1) => start.insecure(),
            (Self::RequireEncryption, _) => {
                start.secret(secret(2)).security(SecurityMode::Transitional)
            }
            (Self::RemoveKey | Self::RequireCertificates, 1) => start.secret(secret(1)),
            (Self::RemoveKey, _) => start.secret(secret(2)),
            (Self::Revoke, _) => start.secret(secret(2)).certificates(own),
            (Self::RequireCertificates, _) => {
                start.secret(secret(2)).certificates(own.transitional())
            }
        };
        runtime.block_on(start.start_on(runtime.clone())).expect("it starts")
    }

    /// Makes the change around the handshake of node `id`, which then sends a one-way message
    /// before it can know of the change. Returns whether node 2 accepts that.
    fn hears(self, id: u16, is_handshake_over: bool) -> bool {
        let runtime = Arc::<FakeRuntime>::default();
        let authority = Authority::new("one");
        authority.revoke(&[], 2_100);
        let [near, far] = [id, 2].map(|id| self.start(&runtime, &authority, id));
        let security = far.security().expect("it has a secret");
        let old = security.install(&secret(1)).expect("room");
        let to = Destination::new(far.local_addr(), None);
        let link = near.shared().links.find_or_dial(runtime.now(), to).expect("a link");
        runtime.run();
        let stream = lock(&runtime.dialed).pop().expect("it was dialled");
        far.shared().links.accept(runtime.now(), Box::new(stream));
        if is_handshake_over {
            runtime.run();
            assert!(link.peer().is_some(), "{self:?}: it is let in before the change");
        }
        authority.revoke(&[1], 2_100);
        match self {
            Self::RemoveKey => security.remove_anyway(old).expect("not in use"),
            Self::Revoke => assert!(security.reload_certificates().expect("the files are good")),
            Self::RequireEncryption => security.require_anyway(),
            Self::RequireCertificates => security.require_certificates_anyway(),
        }
        if !is_handshake_over {
            runtime.run();
        }

        // A node that is refused in the handshake cannot send at all.
        let is_sent = one_way(&link, runtime.now()).is_ok();
        assert_eq!(is_sent, is_handshake_over || id != 1, "{self:?}, node {id}");
        runtime.run();
        assert_eq!(far.shared().links.len(), usize::from(id != 1), "{self:?}, node {id}");
        far.stats().calls_in > 0
    }
}

/// §5.13.6. This includes a socket that was opened before the change and first used after it.
#[test]
fn a_peer_that_is_no_longer_trusted_begins_nothing() {
    for change in Change::ALL {
        for is_handshake_over in [true, false] {
            let heard = [1, 3].map(|id| change.hears(id, is_handshake_over));
            assert_eq!(heard, [false, true], "{change:?}, {is_handshake_over}");
        }
    }
}

/// §5.13.6. An attacker does not wait for the node's hello, as an honest peer does.
#[test]
fn a_message_in_the_same_write_as_the_hello_is_checked_too() {
    for is_required in [false, true] {
        let runtime = Arc::<FakeRuntime>::default();
        let [near, far] = [1, 2].map(|id| started_on(&runtime, id, 1, SecurityMode::Transitional));
        let now = runtime.now();
        let machine = |side, of: &Node| {
            let node = &of.shared().node;
            rpc::Connection::new(side, node.rpc.clone(), node.hello(), node.clock.clone(), now)
        };
        let sent_by = |machine: &mut rpc::Connection| {
            let mut out = rpc::Transmit::new();
            machine.poll_transmit(now, &mut out);
            out.slices().flatten().copied().collect::<Vec<u8>>()
        };
        let greeted = |side, of: &Node, bytes: &[u8]| {
            let (mut machine, mut receiver) = machine(side, of);
            receiver.buffer()[..bytes.len()].copy_from_slice(bytes);
            machine.handle_received(now, &mut receiver, bytes.len());
            machine
        };

        // A message waits for the peer's hello and token, so the attacker makes those up.
        let hello = sent_by(&mut machine(rpc::Side::Dialer, &near).0);
        let hello_and_token = sent_by(&mut greeted(rpc::Side::Acceptor, &far, &hello));
        let mut attacker = greeted(rpc::Side::Dialer, &near, &hello_and_token);
        attacker.try_one_way(now, request(b"", rpc::Shape::UNARY)).expect("queued");
        let bytes = sent_by(&mut attacker);

        let mut socket = runtime.block_on(runtime.connect(far.local_addr())).expect("connected");
        let stream = lock(&runtime.dialed).pop().expect("it was dialled");
        far.shared().links.accept(now, Box::new(stream));
        if is_required {
            far.security().expect("it has a secret").require_anyway();
        }
        let slices = [std::io::IoSlice::new(&bytes)];
        let write = std::future::poll_fn(|cx| socket.poll_write_vectored(cx, &slices));
        assert_eq!(runtime.block_on(write).expect("written"), bytes.len());
        runtime.run();
        assert_eq!(far.stats().calls_in, u64::from(!is_required));
    }
}

/// §2.10.4. The dialler knew an earlier run of the peer, which had no secret or no certificate.
#[test]
fn a_connection_is_replaced_when_it_can_be_protected_better() {
    for change in [Change::RequireEncryption, Change::RequireCertificates] {
        let runtime = Arc::<FakeRuntime>::default();
        let authority = Authority::new("one");
        authority.revoke(&[], 2_100);
        let [near, far] = [3, 2].map(|id| change.start(&runtime, &authority, id));
        let hears_of = |member| {
            let shared = near.shared();
            let event = crate::Event::Updated(member);
            shared.node.security.iter().for_each(|it| it.with_seal(|it| it.handle_event(&event)));
            shared.links.table(|table| table.handle_event(&event));
            shared.publish(None, &[event]);
            runtime.run();
        };
        let dial = || {
            let to = Destination::new(far.local_addr(), Some(far.id()));
            let link = near.shared().links.find_or_dial(runtime.now(), to).expect("a link");
            runtime.run();
            let stream = lock(&runtime.dialed).pop().expect("it was dialled");
            far.shared().links.accept(runtime.now(), Box::new(stream));
            runtime.run();
            link
        };
        hears_of(Member::new(far.id(), far.epoch(), far.local_addr()));
        let weak = dial();
        assert!(weak.peer().is_some() && weak.is_usable(), "{change:?}");
        hears_of(far.members().local().clone());
        assert!(!weak.is_usable(), "{change:?}");
        assert!(dial().is_usable(), "{change:?}: the better one stays");
    }
}

#[cfg(unix)]
#[test]
fn a_private_key_that_is_open_to_others_fails_a_start_but_no_renewal() {
    use std::os::unix::fs::PermissionsExt as _;
    let authority = Authority::new("one");
    authority.issue_in("test", 1);
    let set_mode = |mode| {
        let mode = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(authority.path("1.key"), mode).expect("it is ours");
    };
    let start = || {
        let runtime = Arc::<FakeRuntime>::default();
        let start = Node::builder(1, ([10, 0, 0, 1], 1).into()).cluster("test").secret(secret(1));
        runtime.block_on(start.certificates(authority.certificates("1")).start_on(runtime.clone()))
    };

    for mode in [0o644, 0o604, 0o660] {
        set_mode(mode);
        let error = start().expect_err("the key is open").to_string();
        assert!(error.contains(&format!("1.key is open to others (mode {mode:o})")), "{error}");
    }

    set_mode(0o440);
    let lines = logged(|| drop(start().expect("its group may read it")));
    assert!(!lines.iter().any(|line| line.starts_with("WARN")), "{lines:?}");

    set_mode(0o600);
    let node = start().expect("it starts");
    let security = node.security().expect("it has a secret");
    authority.issue_in("test", 1);
    set_mode(0o644);
    assert!(security.reload_certificates().expect("it is renewed"));
    let lines = logged(|| _ = security.reload_certificates());
    assert!(lines.iter().any(|line| line.contains("is open to others")), "{lines:?}");
}

#[test]
fn the_log_warns_while_others_are_heard_in_clear() {
    for (mode, wanted) in [
        (SecurityMode::Required, "INFO everything that the node sends and receives is encrypted"),
        (SecurityMode::Transitional, "WARN the node also hears nodes that do not encrypt"),
    ] {
        let lines = logged(|| drop(started(1, mode)));
        assert!(lines.iter().any(|line| line.starts_with(wanted)), "{mode:?}: {lines:#?}");
    }
}

/// Makes the node known to the other member, by injecting a table request in the node's name.
fn introduce(pair: &mut Pair) {
    let now = pair.runtime.now();
    let node = &pair.node;
    let id = node.id();
    let epoch = node.epoch();
    let addr = node.local_addr();
    let local = Local { id, epoch, addr, metadata: Metadata::new() };
    let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
    let mut twin =
        Membership::new(pair.other.config().clone(), local, clock, 1, now).expect("valid");
    twin.join(now);
    twin.handle_seeds(now, &[pair.other.local().addr]);
    twin.handle_timeout(now);
    let mut frame = Vec::new();
    twin.poll_transmit(now, &mut frame).expect("it asks for the table");
    pair.other.handle_stream(now, StreamPeer { id, epoch, addr }, &frame);
    assert!(pair.other.is_joined());
}

/// docs/protocol.md §4.9.12: any holder of the secret can forge a datagram. With certificates, a
/// leave therefore counts only if it arrives over a connection.
#[test]
fn with_certificates_a_datagram_does_not_say_who_has_left() {
    let authority = Authority::new("one");
    authority.issue_in("test", 1);
    let certificates = || authority.certificates("1");
    for (certificates, is_required, is_believed) in [
        (None, false, true),
        (Some(certificates().transitional()), false, true),
        (Some(certificates().transitional()), true, false),
        (Some(certificates()), false, false),
    ] {
        let mut pair = Pair::with(Metadata::new(), |start| {
            let start = start.secret(secret(1)).security(SecurityMode::Transitional);
            match certificates {
                Some(certificates) => start.certificates(certificates),
                None => start,
            }
        });
        if is_required {
            let security = pair.node.security().expect("it has a secret");
            let missing = RequireCertificatesError::Missing(vec![NodeId::new(2)]);
            assert_eq!(security.require_certificates(), Err(missing));
            security.require_certificates_anyway();
            assert_eq!(security.keys.certified(), Certified::All, "connections need one too");
        }
        introduce(&mut pair);
        pair.other.leave(pair.runtime.now());
        pair.answer_on(&[Plane::Datagram]);
        // The node looks at its socket when its next timer fires.
        pair.runtime.advance(Duration::from_secs(1));
        pair.runtime.run();
        assert_eq!(pair.state().is_none(), is_believed);
        for _ in 0..50 {
            pair.step(STEP);
        }
        assert_eq!(pair.state(), None, "from the second round on it says so over connections");
    }
}

#[test]
fn the_algorithms_of_the_caller_are_used() {
    for has_ciphers in [true, false] {
        #[allow(deprecated, reason = "ring has no post-quantum key exchange")]
        let mut provider = rustls::crypto::ring::default_provider();
        provider.cipher_suites.retain(|_| has_ciphers);
        let runtime = Arc::<FakeRuntime>::default();
        let start = Node::builder(1, ([127, 0, 0, 1], 1).into()).secret(secret(1));
        let started = start.crypto_provider(Arc::new(provider)).start_on(runtime.clone());
        assert_eq!(runtime.block_on(started).is_ok(), has_ciphers);
    }
}
