//! A subscription goes on while keys, certificates and revocation lists are renewed, and ends with
//! the reason when its own credential is no longer trusted (`docs/protocol.md` §5.9.3, §5.13.5).

use std::time::Duration;

use chinwag::{Certificates, Node, Outgoing, Raw, Status, StreamCall, View, message, service};
use chinwag_sim::{World, check, secs};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use tempfile::TempDir;

use crate::echo::Echo;
use crate::encrypted::{all_call_all, secret};
use crate::rollout::config;

/// A time that no story reaches.
pub(crate) const FOR_EVER: Duration = Duration::from_secs(1_000_000_000);

/// A certificate authority with its files. Its keys are fixed, and so are Ed25519 signatures:
/// runs repeat.
pub(crate) struct Authority {
    folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// An authority that has certified nodes 1 to `nodes`, with their ids as serial numbers.
    pub(crate) fn new(nodes: u64) -> Self {
        let mut root = CertificateParams::new(Vec::new()).expect("no names");
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        root.serial_number = Some(SerialNumber::from(100_u64));
        let key = key(100);
        let pem = root.self_signed(&key).expect("signed").pem();
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Self { folder, issuer: Issuer::new(root, key) };
        authority.write("roots.pem", &pem);
        authority.revoke(&[]);
        (1..=nodes).for_each(|id| authority.issue(id, id, FOR_EVER));
        authority
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).expect("written");
    }

    /// Certifies node `id` until `life` after the beginning of the world.
    pub(crate) fn issue(&self, id: u64, serial: u64, life: Duration) {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        let uri = format!("spiffe://example.org/demo/{id}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("ASCII"))];
        params.serial_number = Some(SerialNumber::from(serial));
        params.not_after = date_time_ymd(1970, 1, 1) + secs(1_700_000_000) + life;
        let key = key(serial);
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        self.write(&format!("{id}.pem"), &certificate.pem());
        self.write(&format!("{id}.key"), &key.serialize_pem());
    }

    pub(crate) fn revoke(&self, serials: &[u64]) {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2001, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("signed");
        self.write("revoked.pem", &list.pem().expect("as PEM"));
    }

    pub(crate) fn certificates(&self, id: u64) -> Certificates {
        let file = |name: &str| self.folder.path().join(name);
        let (chain, key) = (file(&format!("{id}.pem")), file(&format!("{id}.key")));
        Certificates::new("example.org", chain, key, file("roots.pem"))
            .revocation_lists(file("revoked.pem"))
    }

    /// Starts `count` nodes with these certificates.
    pub(crate) async fn cluster(&self, world: &World, count: usize) -> Vec<Node> {
        let all: Vec<_> = (1..).take(count).map(|id| self.certificates(id)).collect();
        let configure = move |builder: chinwag::Builder<_>, host: u32| {
            builder.secret(secret(0)).certificates(all[host as usize].clone())
        };
        world.cluster_with(count, config(), configure, |node: &Node| node.add_service(Echo)).await
    }
}

/// The Ed25519 key that belongs to a serial number.
fn key(serial: u64) -> KeyPair {
    let pkcs8 = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    KeyPair::try_from([&pkcs8[..], &serial.to_le_bytes().repeat(4)].concat()).expect("a key")
}

pub(crate) fn reload(nodes: &[Node]) {
    for node in nodes {
        node.security().expect("encrypted").reload_certificates().expect("the files are good");
    }
}

#[message(name = "subscribe", outgoing = Raw)]
struct Subscribe;

/// Sends a chunk a second.
#[derive(Clone)]
struct Ticker(World);

#[service(name = "ticker")]
impl Ticker {
    async fn subscribe(
        &self,
        _: View<Subscribe>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<(), Status> {
        loop {
            outgoing.send(&Raw("tick".into())).await?;
            self.0.run_for(secs(1)).await;
        }
    }
}

/// Subscribes the first node to the second.
async fn subscribe(world: &World, nodes: &[Node]) -> StreamCall<Subscribe> {
    nodes[1].add_service(Ticker(world.clone())).expect("added");
    let client = nodes[0].client::<Ticker>(nodes[1].id()).without_timeout();
    let mut stream = client.open(&Subscribe).await.expect("opened");
    ticks(&mut stream, 1).await.expect("it runs");
    stream
}

async fn ticks(stream: &mut StreamCall<Subscribe>, count: usize) -> Result<(), Status> {
    for _ in 0..count {
        stream.next().await.expect("it has no end")?;
    }
    Ok(())
}

async fn assert_ends(stream: &mut StreamCall<Subscribe>, why: &str) {
    let status = ticks(stream, 100).await.expect_err("it is cut");
    assert!(status.to_string().contains(why), "{status}");
}

#[test]
#[ignore = "slow"]
fn s5_13_5_a_subscription_goes_on_until_its_key_is_removed() {
    for remover in 0..2 {
        check(0..1, |world| async move {
            let nodes = crate::encrypted::cluster(&world, 2).await;
            let mut stream = subscribe(&world, &nodes).await;
            let keys: Vec<_> = nodes.iter().filter_map(Node::security).collect();
            let old = keys[0].key_in_use();
            let new: Vec<_> = keys.iter().map(|it| it.install(&secret(1)).expect("room")).collect();
            keys.iter().for_each(|it| it.use_key(new[0]).expect("installed"));
            ticks(&mut stream, 100).await.expect("the old key is still accepted");
            all_call_all(&nodes).await;
            keys[remover].remove(old).expect("nobody uses it");
            assert_ends(&mut stream, "the key of the connection was removed").await;
            all_call_all(&nodes).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn s5_13_5_a_subscription_that_is_reopened_at_the_notice_outlasts_its_key() {
    for first in 0..2 {
        check(0..1, |world| async move {
            let nodes = crate::encrypted::cluster(&world, 2).await;
            let mut stream = subscribe(&world, &nodes).await;
            let notice = nodes[0].runtime().spawn(stream.replaced());
            let keys: Vec<_> = nodes.iter().filter_map(Node::security).collect();
            let old = keys[0].key_in_use();
            let new: Vec<_> = keys.iter().map(|it| it.install(&secret(1)).expect("room")).collect();
            ticks(&mut stream, 100).await.expect("it runs");
            let early = nodes[0].runtime().timeout(secs(1), stream.replaced()).await;
            assert!(early.is_err(), "nothing has replaced the connection");
            keys[first].use_key(new[0]).expect("installed");
            nodes[0].runtime().timeout(secs(1), notice).await.expect("in time").expect("ran");
            keys[1 - first].use_key(new[0]).expect("installed");
            world.run_for(secs(5)).await;
            let client = nodes[0].client::<Ticker>(nodes[1].id()).without_timeout();
            stream = client.open(&Subscribe).await.expect("opened");
            keys.iter().for_each(|it| it.remove(old).expect("nobody uses it"));
            ticks(&mut stream, 100).await.expect("its connection has the new key");
        });
    }
}

#[test]
#[ignore = "slow"]
fn s5_14_4_a_subscription_goes_on_until_its_certificate_is_revoked() {
    for revoked in 1..=2 {
        check(0..1, |world| async move {
            let authority = Authority::new(2);
            let nodes = authority.cluster(&world, 2).await;
            let mut stream = subscribe(&world, &nodes).await;
            let dialed = || nodes.iter().map(|node| node.stats().dialed).sum::<u64>();
            let before = dialed();
            authority.revoke(&[77]);
            reload(&nodes);
            ticks(&mut stream, 40).await.expect("another certificate is revoked");
            all_call_all(&nodes).await;
            assert_eq!(dialed(), before, "a new list replaces no connection");
            (1..=2).for_each(|id| authority.issue(id, 10 + id, FOR_EVER));
            reload(&nodes);
            ticks(&mut stream, 100).await.expect("the old certificates are still good");
            authority.revoke(&[revoked]);
            reload(&nodes);
            assert_ends(&mut stream, "the certificate of the connection is revoked").await;
            all_call_all(&nodes).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn s5_14_8_a_subscription_goes_on_until_its_certificate_expires() {
    for expiring in 1..=2 {
        check(0..1, |world| async move {
            let authority = Authority::new(2);
            authority.issue(expiring, expiring, secs(120));
            let nodes = authority.cluster(&world, 2).await;
            let mut stream = subscribe(&world, &nodes).await;
            authority.issue(expiring, 10, FOR_EVER);
            reload(&nodes);
            ticks(&mut stream, 100).await.expect("the old certificate is still good");
            assert_ends(&mut stream, "the certificate of the connection has expired").await;
            all_call_all(&nodes).await;
        });
    }
}
