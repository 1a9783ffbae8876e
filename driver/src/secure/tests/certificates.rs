//! Which certificates each end accepts, and the errors for a node's own unusable certificate.

use std::assert_matches;
use std::fs;
use std::future::Future;
use std::path::PathBuf;
use std::pin::pin;

use chinwag_core::membership::{Member, Metadata};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
    date_time_ymd,
};
use tempfile::TempDir;

use super::*;

/// A certificate authority, whose files are in a folder.
pub(crate) struct Authority {
    folder: TempDir,
    pub(super) issuer: Issuer<'static, KeyPair>,
}

/// The contents of a certificate.
struct Said<'a> {
    uris: &'a [&'a str],
    serial: u64,
    last_year: i32,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let folder = tempfile::tempdir().expect("a folder");
        let root = params.self_signed(&key).expect("signed").pem();
        fs::write(folder.path().join("roots.pem"), root).expect("written");
        Self { folder, issuer: Issuer::new(params, key) }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a certificate and its key under this name.
    fn issue(&self, name: &str, said: &Said<'_>) {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        let uri = |uri: &&str| SanType::URI(Ia5String::try_from(*uri).expect("ASCII"));
        params.subject_alt_names = said.uris.iter().map(uri).collect();
        params.serial_number = Some(SerialNumber::from(said.serial));
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(said.last_year, 1, 1);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        fs::write(self.path(&format!("{name}.pem")), certificate.pem()).expect("written");
        self.write_key(name, &key);
    }

    /// Writes the private key of this name into a file that only its owner can read.
    pub(super) fn write_key(&self, name: &str, key: &KeyPair) {
        let path = self.path(&format!("{name}.key"));
        crate::base::text::replace(&path, &key.serialize_pem(), 0o600).expect("written");
    }

    /// A good certificate of node `id`, whose serial number is its id.
    pub(super) fn issue_to(&self, id: u64) {
        self.issue_in("demo", id);
    }

    /// Issues a valid certificate for node `id` of `cluster`.
    pub(crate) fn issue_in(&self, cluster: &str, id: u64) {
        let uri = format!("spiffe://example.org/{cluster}/{id}");
        self.issue(&id.to_string(), &Said { uris: &[&uri], serial: id, last_year: 2_100 });
    }

    /// Writes a revocation list that expires in the given year.
    pub(crate) fn revoke(&self, serials: &[u64], last_year: i32) {
        fs::write(self.path("revoked.pem"), self.list(serials, last_year)).expect("written");
    }

    /// Returns a revocation list as PEM.
    pub(super) fn list(&self, serials: &[u64], last_year: i32) -> String {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2001, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(last_year, 1, 1),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).expect("signed").pem().expect("as PEM")
    }

    pub(crate) fn certificates(&self, name: &str) -> Certificates {
        let file = |ending: &str| self.path(&format!("{name}.{ending}"));
        Certificates::new("example.org", file("pem"), file("key"), self.path("roots.pem"))
    }

    pub(super) fn security(&self, id: u64) -> Security {
        node(id, self.certificates(&id.to_string())).expect("its certificate is good")
    }

    /// Returns a node that checks the revocation list.
    pub(super) fn careful(&self, id: u64) -> Security {
        let certificates = self.certificates(&id.to_string());
        let certificates = certificates.revocation_lists(self.path("revoked.pem"));
        node(id, certificates).expect("its certificate is good")
    }
}

pub(super) fn node(id: u64, certificates: Certificates) -> Result<Security, Fault> {
    node_on(&Arc::default(), id, certificates)
}

pub(super) fn node_on(
    runtime: &Arc<FakeRuntime>,
    id: u64,
    certificates: Certificates,
) -> Result<Security, Fault> {
    started(runtime, "demo", id, Wanted { certificates: Some(certificates), ..with_secret(1) })
}

pub(super) fn fault(certificates: Certificates) -> String {
    match node(1, certificates) {
        Ok(_) => "none".into(),
        Err(Fault::Certificates(fault)) => fault.to_string(),
        Err(Fault::Algorithms(why)) => why,
        Err(Fault::Keyring(error)) => error.to_string(),
    }
}

pub(super) fn says(data: &Result<Vec<u8>, (Option<String>, Option<String>)>) -> String {
    match data {
        Ok(_) => "let in".into(),
        Err((near, far)) => format!("{near:?} {far:?}"),
    }
}

/// §5.14.1.
#[test]
fn members_of_one_authority_let_each_other_in_by_name() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.issue_to(2);
    let one = authority.security(1);
    let two = authority.security(2);
    let mut ends = connect(&one, &two);
    assert_eq!(send(&mut ends, b"hello").as_deref(), Ok(&b"hello"[..]));
    let (near, far) = ends;
    assert!(near.may_be(NodeId::new(2)) && far.may_be(NodeId::new(1)));
    // A certificate authenticates only the node id that it names.
    assert!(!near.may_be(NodeId::new(1)) && !far.may_be(NodeId::new(2)));
    assert!(!near.may_be(NodeId::new(3)));
}

/// §5.14.2.
#[test]
fn who_is_not_let_in() {
    let authority = Authority::new("one");
    let stranger = Authority::new("two");
    for id in 1..=3 {
        authority.issue_to(id);
    }
    stranger.issue_to(2);
    authority.revoke(&[3], 2_100);
    let careful = authority.careful(1);
    let refused = |other: &Security, why: &str| {
        for (dialer, acceptor) in [(&careful, other), (other, &careful)] {
            let said = says(&send(&mut connect(dialer, acceptor), b"hello"));
            assert!(said.contains(why), "{why}: {said}");
        }
    };
    assert!(send(&mut connect(&careful, &authority.security(2)), b"hello").is_ok());
    refused(&authority.security(3), "the certificate is revoked");
    refused(&stranger.security(2), "no root that is trusted");
    // A node that has only the secret is refused.
    for (dialer, acceptor) in [(&careful, &security(1)), (&security(1), &careful)] {
        assert!(send(&mut connect(dialer, acceptor), b"hello").is_err());
    }
    // An expired revocation list still refuses the listed certificates, and only those.
    authority.revoke(&[3], 2_001);
    let late = authority.careful(1);
    assert!(send(&mut connect(&late, &authority.security(2)), b"hello").is_ok());
    let said = says(&send(&mut connect(&late, &authority.security(3)), b"hello"));
    assert!(said.contains("the certificate is revoked"), "{said}");
}

fn is_revoked(careful: &Security, other: &Security) -> bool {
    let said = says(&send(&mut connect(other, careful), b"hello"));
    assert!(said == "let in" || said.contains("the certificate is revoked"), "{said}");
    said != "let in"
}

/// §5.14.2.
#[test]
fn every_list_of_an_issuer_counts() {
    let authority = Authority::new("one");
    (1..=4).for_each(|id| authority.issue_to(id));
    let old = authority.list(&[3], 2_001);
    let new = authority.list(&[2], 2_100);
    for lists in [[&*old, &*new], [&*new, &*old]] {
        authority.revoke(&[], 2_100);
        let careful = authority.careful(1);
        assert!(!is_revoked(&careful, &authority.security(2)));
        fs::write(authority.path("revoked.pem"), lists.concat()).expect("written");
        assert_matches!(careful.reload_certificates(), Ok(true));
        let revoked = [2, 3, 4].map(|id| is_revoked(&careful, &authority.security(id)));
        assert_eq!(revoked, [true, true, false]);
    }
}

/// §5.14.2. A new root certificate often has the same name as the root that it replaces.
#[test]
fn roots_of_one_name_have_lists_of_their_own() {
    let old = Authority::new("one");
    let new = Authority::new("one");
    let read = |of: &Authority| fs::read_to_string(of.path("roots.pem")).expect("read");
    let roots = read(&old) + &read(&new);
    for authority in [&old, &new] {
        (1..=3).for_each(|id| authority.issue_to(id));
        fs::write(authority.path("roots.pem"), &roots).expect("written");
    }
    let lists = old.list(&[2], 2_100) + &new.list(&[3], 2_100);
    fs::write(old.path("revoked.pem"), lists).expect("written");
    let careful = old.careful(1);
    let revoked = |of: &Authority| [2, 3].map(|id| is_revoked(&careful, &of.security(id)));
    assert_eq!([revoked(&old), revoked(&new)], [[true, false], [false, true]]);
    // One root's revocation list does not cover the other root.
    old.revoke(&[], 2_100);
    assert!(send(&mut connect(&new.security(2), &old.careful(1)), b"hello").is_err());
}

/// §5.14.2. In a rollover, the old root signs a certificate for the new key, under the same name.
#[test]
fn each_key_of_a_rollover_has_its_own_list() {
    const ROLLOVER: u64 = 7;
    let old = Authority::new("one");
    let new = Authority::new("one");

    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.distinguished_name.push(rcgen::DnType::CommonName, "one");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.serial_number = Some(SerialNumber::from(ROLLOVER));
    let rollover = params.signed_by(new.issuer.key(), &old.issuer).expect("signed").pem();

    old.issue_to(1);
    new.issue_to(2);
    let chain = fs::read_to_string(new.path("2.pem")).expect("read") + &rollover;
    fs::write(new.path("2.pem"), chain).expect("written");
    fs::copy(old.path("roots.pem"), new.path("roots.pem")).expect("copied");

    let with = |lists: &[String]| {
        fs::write(old.path("revoked.pem"), lists.concat()).expect("written");
        old.careful(1)
    };
    for (of_old, of_new, is_refused) in
        [(0, 0, false), (2, ROLLOVER, false), (ROLLOVER, 0, true), (0, 2, true)]
    {
        let mut lists = [old.list(&[of_old], 2_100), new.list(&[of_new], 2_100)];
        assert_eq!(is_revoked(&with(&lists), &new.security(2)), is_refused, "{of_old} {of_new}");
        lists.reverse();
        assert_eq!(is_revoked(&with(&lists), &new.security(2)), is_refused, "{of_old} {of_new}");
    }

    // Neither key's list stands in for the other's.
    let careful = with(&[old.list(&[], 2_100)]);
    assert!(send(&mut connect(&new.security(2), &careful), b"hello").is_err());

    let other = Authority::new("two");
    other.issue_to(1);
    let roots = [&old, &other].map(|of| fs::read_to_string(of.path("roots.pem")).expect("read"));
    for authority in [&new, &other] {
        fs::write(authority.path("roots.pem"), roots.concat()).expect("written");
    }
    for (of_old, is_let_in) in [(String::new(), false), (old.list(&[], 2_100), true)] {
        let lists = other.list(&[], 2_100) + &new.list(&[], 2_100) + &of_old;
        fs::write(other.path("revoked.pem"), lists).expect("written");
        let sent = send(&mut connect(&new.security(2), &other.careful(1)), b"hello");
        assert_eq!(sent.is_ok(), is_let_in, "{}", says(&sent));
    }
}

/// §5.14.2. The refused end learns the reason and counts it, even if its part of the handshake was
/// complete.
#[test]
fn both_ends_name_the_reason() {
    let authority = Authority::new("one");
    let stranger = Authority::new("two");
    for id in 1..=3 {
        authority.issue_to(id);
    }
    stranger.issue_to(2);
    authority.revoke(&[3], 2_100);
    let careful = authority.careful(1);
    for (other, near, far) in [
        (authority.security(3), "the certificate is revoked", "it is revoked"),
        (stranger.security(2), "no root that is trusted", "no root"),
    ] {
        let said = says(&send(&mut connect(&other, &careful), b"hello"));
        assert!(said.contains(near) && said.contains(far), "{said}");
        assert_eq!(other.handshakes_refused(), 1, "{said}");
    }
    assert_eq!(careful.handshakes_refused(), 2);
}

/// §5.14.4. A node reports the same reason at its start that a peer would give in a handshake.
#[test]
fn a_certificate_that_cannot_be_used_is_refused_at_the_start() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.issue_to(2);
    assert_eq!(fault(authority.certificates("1")), "none");
    let other_name = "the certificate's only URI has to be spiffe://example.org/demo/1";
    assert_eq!(fault(authority.certificates("2")), other_name);
    for uris in [
        &["spiffe://example.org/demo/1", "spiffe://example.org/demo/1"][..],
        &["spiffe://example.org/demo/01"],
        &["spiffe://example.org/demo/1/"],
        &["spiffe://example.org/other/1"],
        &["spiffe://other.org/demo/1"],
        &[],
    ] {
        authority.issue("odd", &Said { uris, serial: 9, last_year: 2_100 });
        assert_eq!(fault(authority.certificates("odd")), other_name, "{uris:?}");
    }
    let uris = &["spiffe://example.org/demo/1"];
    authority.issue("old", &Said { uris, serial: 9, last_year: 2_001 });
    assert!(fault(authority.certificates("old")).contains("the certificate has expired"));
    fs::copy(authority.path("2.key"), authority.path("odd.key")).expect("copied");
    fs::copy(authority.path("1.pem"), authority.path("odd.pem")).expect("copied");
    assert_eq!(
        fault(authority.certificates("odd")),
        "the private key belongs to another certificate"
    );
    fs::write(authority.path("odd.pem"), "not a certificate").expect("written");
    assert!(fault(authority.certificates("odd")).contains("has nothing of what it should have"));
    let half = fs::read(authority.path("1.pem")).expect("read");
    fs::write(authority.path("odd.pem"), &half[..half.len() / 2]).expect("written");
    assert!(fault(authority.certificates("odd")).contains("odd.pem"));
    assert!(fault(authority.certificates("missing")).contains("missing."));
    let runtime: Arc<dyn Runtime> = Arc::new(FakeRuntime::default());
    let certificates = Some(authority.certificates("1"));
    let wanted = Wanted { certificates, ..Wanted::default() };
    let id = NodeId::new(1);
    let started = Security::new(wanted, runtime, "demo", id, Timestamp::default());
    assert_matches!(started, Err(Fault::Certificates(CertificateFault::NoSecret)));
}

/// §5.14.4.
#[test]
fn files_are_read_again_and_what_is_not_good_changes_nothing() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.issue_to(2);
    authority.revoke(&[], 2_100);
    let one = authority.careful(1);
    let two = authority.security(2);
    let let_in = || send(&mut connect(&one, &two), b"hello").is_ok();
    assert!(let_in());
    // If the certificate and the key do not match, the node keeps the old pair.
    let key = fs::read(authority.path("1.key")).expect("read");
    authority.issue_to(1);
    let new_key = fs::read(authority.path("1.key")).expect("read");
    fs::write(authority.path("1.key"), key).expect("written");
    assert_matches!(one.reload_certificates(), Err(CertificateFault::OtherKey));
    assert!(let_in());
    fs::write(authority.path("1.key"), new_key).expect("written");
    assert_matches!(one.reload_certificates(), Ok(true));
    assert_matches!(one.reload_certificates(), Ok(false), "nothing has changed since");
    assert!(let_in());
    authority.revoke(&[2], 2_100);
    assert!(let_in(), "it has not been read yet");
    assert_matches!(one.reload_certificates(), Ok(true));
    assert!(!let_in());
    assert_matches!(security(1).reload_certificates(), Ok(false), "it has none");
}

/// §5.14.5. The ClientHello shows whether the dialler uses a certificate, even if it arrives in
/// pieces.
#[test]
fn a_transitional_node_takes_certificates_and_secrets_until_certificates_are_required() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.issue_to(2);
    let transitional = |id: u64| {
        let certificates = authority.certificates(&id.to_string()).transitional();
        node(id, certificates).expect("its certificate is good")
    };
    let one = transitional(1);
    let two = authority.security(2);
    let old = security(1);
    assert_eq!([one.certified(), two.certified()], [Certified::Partly, Certified::All]);
    for dialer in [&two, &old, &transitional(2)] {
        let mut ends = connect(dialer, &one);
        assert_eq!(send(&mut ends, b"hello").as_deref(), Ok(&b"hello"[..]));
        // A certificate limits the peer to one node id. The secret does not.
        assert_eq!(ends.1.may_be(NodeId::new(3)), dialer.certified() == Certified::Nobody);
    }
    assert!(send(&mut connect(&security(2), &one), b"hello").is_err(), "another secret");
    // Keys can still be installed and removed.
    let new = one.install(&Secret::from_bytes([9; 32])).expect("room");
    assert!(send(&mut connect(&security(9), &one), b"hello").is_ok());
    one.remove(new).expect("not in use");
    assert!(send(&mut connect(&security(9), &one), b"hello").is_err());
    assert_matches!(one.reload_certificates(), Ok(false));
    assert!(send(&mut connect(&old, &one), b"hello").is_ok(), "reading them again ends nothing");
    one.require_certificates();
    assert!(send(&mut connect(&old, &one), b"hello").is_err());
    assert!(send(&mut connect(&two, &one), b"hello").is_ok());
}

/// A failed handshake is counted unless the dial has a fallback (docs/protocol.md §5.13.3).
#[test]
fn a_stranger_that_does_not_encrypt_is_counted_where_certificates_are_transitional() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    let runtime = Arc::new(FakeRuntime::default());
    let certificates = authority.certificates("1").transitional();
    let one = Arc::new(node_on(&runtime, 1, certificates).expect("its certificate is good"));
    let addr: SocketAddr = ([10, 0, 0, 9], 7_000).into();
    let mut dial = pin!(one.connect(addr, None));
    let cx = &mut Context::from_waker(Waker::noop());
    assert!(dial.as_mut().poll(cx).is_pending(), "the handshake has begun");
    let mut far = lock(&runtime.dialed).pop().expect("it was dialled");
    let hello = [IoSlice::new(b"\xc7hinwag\n0000000000000000")];
    assert!(far.poll_write_vectored(cx, &hello).is_ready());
    assert!(matches!(dial.as_mut().poll(cx), Poll::Ready(Err(_))));
    assert_eq!(one.handshakes_refused(), 1);
}

/// §5.14.6. A member's metadata decides how it is dialled. An unknown peer is dialled with the
/// secret after it has refused the certificate.
#[test]
fn who_has_no_certificate_is_dialled_with_the_secret() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    let runtime = Arc::new(FakeRuntime::default());
    let certificates = authority.certificates("1").transitional();
    let one = Arc::new(node_on(&runtime, 1, certificates).expect("its certificate is good"));
    let old = security(1);
    let addr: SocketAddr = ([10, 0, 0, 9], 7_000).into();
    let member = |metadata| {
        let mut member = Member::new(NodeId::new(2), Epoch::new(5), addr);
        member.metadata = metadata;
        member
    };
    // Counts the dials that it takes to reach a node that has only the secret.
    let dials = |id: Option<NodeId>| {
        let mut dial = pin!(one.connect(addr, id));
        let cx = &mut Context::from_waker(Waker::noop());
        let mut count: usize = 0;
        let mut far: Option<Box<dyn Stream>> = None;
        let mut near: Option<Box<dyn Stream>> = None;
        for _ in 0..20 {
            if near.is_none()
                && let Poll::Ready(dialled) = dial.as_mut().poll(cx)
            {
                near = Some(dialled?);
            }
            if let Some(stream) = lock(&runtime.dialed).pop() {
                count += 1;
                far = Some(old.accept(Box::new(stream)));
            }
            let near = near.as_deref_mut();
            let far = far.as_deref_mut().expect("it dials");
            if let Some(near) = near {
                let _sent = near.poll_write_vectored(cx, &[IoSlice::new(b"hello")])?;
                let _answered = near.poll_read(cx, &mut [0; 8])?;
            }
            if let Poll::Ready(Ok(5..)) = far.poll_read(cx, &mut [0; 64]) {
                return Ok(count);
            }
        }
        Err(io::Error::other("it does not get there"))
    };
    assert_eq!(dials(None).expect("a stranger"), 2);
    one.handle_member(&member(old.own(&Metadata::new()).expect("fits")));
    assert_eq!(dials(Some(NodeId::new(2))).expect("a member without one"), 1);
    assert_eq!(one.handshakes_refused(), 0, "nothing of that is worth a warning");
    one.handle_member(&member(one.own(&Metadata::new()).expect("fits")));
    assert!(dials(Some(NodeId::new(2))).is_err(), "who has had one is not believed without");
}

/// §5.14.8.
#[test]
fn a_peer_is_not_trusted_once_its_certificate_expires() {
    let year = std::time::Duration::from_hours(365 * 24);
    let authority = Authority::new("one");
    authority.issue_to(1);
    let uris = &["spiffe://example.org/demo/2"];
    authority.issue("2", &Said { uris, serial: 2, last_year: 2_010 });
    for (is_dialled, years) in [(true, 1), (true, 5), (false, 1), (false, 5)] {
        // The fake runtime's clock starts in 2006.
        let runtime = Arc::<FakeRuntime>::default();
        let [one, two] = [1, 2].map(|id| {
            node_on(&runtime, id, authority.certificates(&id.to_string())).expect("it is good")
        });
        let mut ends = if is_dialled { connect(&one, &two) } else { connect(&two, &one) };
        if is_dialled {
            ends = (ends.1, ends.0);
        }
        let cx = &mut Context::from_waker(Waker::noop());
        for _ in 0..1_000 {
            assert!(ends.0.poll_read(cx, &mut [0]).is_pending(), "they shake hands");
            assert!(ends.1.poll_read(cx, &mut [0]).is_pending());
        }
        assert!(ends.1.may_be(NodeId::new(2)), "the handshake is over");
        runtime.advance(years * year);
        let wanted = if years == 1 { Ok(()) } else { Err(chinwag_core::rpc::Distrust::Expired) };
        assert_eq!(one.check_again(&*ends.1, is_dialled), wanted);
        assert_eq!(one.handshakes_refused(), u64::from(wanted.is_err()));
    }
}
