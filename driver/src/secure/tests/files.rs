//! File formats of secrets and certificates, and the messages for unusable files and expiring
//! certificates.

use std::assert_matches;
use std::fs;
use std::path::Path;

use chinwag_core::rpc::Distrust;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType, date_time_ymd};

use super::certificates::{Authority, fault, node_on, says};
use super::*;
use crate::base::text::as_saved;
use crate::secure::dates::Validity;

const DAY: Duration = Duration::from_hours(24);

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("read")
}

fn write(path: &Path, bytes: impl AsRef<[u8]>) {
    fs::write(path, bytes).expect("written");
}

/// Writes the certificate of node 1, signed by `issuer`, after `change`.
fn issue(
    to: &Authority,
    issuer: &Issuer<'_, KeyPair>,
    change: impl FnOnce(&mut CertificateParams),
) {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    let uri = "spiffe://example.org/demo/1".try_into().expect("ASCII");
    params.subject_alt_names = vec![SanType::URI(uri)];
    change(&mut params);
    let key = KeyPair::generate().expect("a key");
    write(&to.path("1.pem"), params.signed_by(&key, issuer).expect("signed").pem());
    to.write_key("1", &key);
}

/// An authority below `root` that expires in `year`, and its certificate.
fn intermediate(root: &Authority, year: i32) -> (Issuer<'static, KeyPair>, String) {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.distinguished_name.push(rcgen::DnType::CommonName, "between");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().expect("a key");
    let pem = params.signed_by(&key, &root.issuer).expect("signed").pem();
    (Issuer::new(params, key), pem)
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

#[test]
fn a_secret_is_the_same_however_it_is_saved() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("cluster.key");
    let secret = Secret::from_bytes([0xab; 32]);
    secret.write_new(&path).expect("written");
    let line = read(&path);
    for text in [line.clone(), line.trim().into(), format!("\n {}\n", line.to_uppercase())] {
        for (way, bytes) in as_saved(&text) {
            write(&path, bytes);
            assert_eq!(Secret::from_file(&path).expect(way).bytes(), secret.bytes(), "{way}");
        }
    }
    let large = "0".repeat(100_000);
    for (text, why) in [("\n", "empty"), ("-----BEGIN X-----", "PEM"), (&large, "limit is 64 KiB")]
    {
        write(&path, text);
        assert_says(&Secret::from_file(&path).expect_err(why).to_string(), &["cluster.key", why]);
    }
}

#[test]
#[ignore = "slow"]
fn pem_files_are_the_same_however_they_are_saved() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.revoke(&[7], 2_100);
    let certificates = authority.certificates("1").revocation_lists(authority.path("revoked.pem"));
    let node = authority.careful(1);
    for name in ["1.pem", "1.key", "roots.pem", "revoked.pem"] {
        let path = authority.path(name);
        let clean = read(&authority.path(name));
        let indented: String = clean.lines().map(|line| format!("    {line} \n")).collect();
        for text in [&clean, &indented, &format!("Subject: a title\n{}", clean.trim())] {
            for (way, bytes) in as_saved(text) {
                write(&path, bytes);
                assert_matches!(node.reload_certificates(), Ok(false), "{name} {way}");
            }
        }
    }
    assert_eq!(fault(certificates), "none");
}

#[test]
fn no_root_of_a_bundle_goes_missing() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    new.issue_to(1);
    let first = read(&old.path("roots.pem"));
    let second = read(&new.path("roots.pem"));
    let with = |roots: String| {
        write(&new.path("roots.pem"), roots);
        fault(new.certificates("1"))
    };
    for glue in ["", " ", "\u{feff}", "\n\u{feff}", "\r\n\t"] {
        assert_eq!(with(format!("{}{glue}{second}", first.trim())), "none", "{glue:?}");
    }
    assert_says(&with(format!("new: {second}{first}")), &["roots.pem", "line 1"]);
    assert_says(&with(format!("{first}{}", second.replace('\n', " "))), &["a line of its own"]);
    assert_says(&with(format!("{first}# {second}")), &["no root that is trusted"]);
}

#[test]
fn a_list_that_is_appended_in_another_form_fails_the_reload() {
    use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject as _};
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.revoke(&[], 2_100);
    let node = authority.careful(1);
    let first = authority.list(&[], 2_100);
    let second = authority.list(&[2], 2_100);
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let der = CertificateRevocationListDer::from_pem_slice(second.as_bytes()).expect("a list");
    for (parts, why) in [
        ([first.as_bytes(), &der], "is binary"),
        ([first.as_bytes(), &utf16(&second)], "another encoding"),
        ([&utf16(&format!("\u{feff}{first}")), second.as_bytes()], "another encoding"),
        ([&utf16(&first), second.as_bytes()], "save it as UTF-8"),
        ([first.as_bytes(), second.replace("X509 CRL", "PKCS7").as_bytes()], "PKCS7"),
    ] {
        write(&authority.path("revoked.pem"), parts.concat());
        assert_says(&node.reload_certificates().expect_err(why).to_string(), &["revoked.pem", why]);
    }
}

#[test]
fn a_file_that_cannot_be_used_is_named_with_the_cause() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    let [chain, key, roots] =
        ["1.pem", "1.key", "roots.pem"].map(|name| read(&authority.path(name)));
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let legacy = key.replacen("KEY-----\n", "KEY-----\nProc-Type: 4,ENCRYPTED\n\n", 1);
    // PKCS #8 of an elliptic curve key on P-521, without its numbers.
    let p521 = "-----BEGIN PRIVATE KEY-----\nMBcCAQAwEAYHKoZIzj0CAQYFK4EEACMEAA==\n\
                -----END PRIVATE KEY-----\n";
    for (name, text, why) in [
        ("1.pem", "", "empty"),
        ("1.key", "", "empty"),
        ("roots.pem", "\u{feff}\n", "empty"),
        ("1.pem", "0\u{fffd}\u{2}", "DER"),
        ("1.pem", &chain[..chain.len() / 2], "cut off"),
        ("1.pem", &key, "no certificate, but PRIVATE KEY"),
        ("1.key", &chain, "no private key, but CERTIFICATE"),
        ("1.pem", &format!("{roots}{chain}"), "order is wrong"),
        ("1.key", &encrypted, "encrypted"),
        ("1.key", &legacy, "encrypted"),
        ("1.key", p521, "P-521, is not supported"),
    ] {
        let path = authority.path(name);
        let before = read(&authority.path(name));
        write(&path, text);
        assert_says(&fault(authority.certificates("1")), &[name, why]);
        write(&path, before);
    }
    let [chain, key, roots] = ["1.pem", "1.key", "roots.pem"].map(|name| authority.path(name));
    let swapped = Certificates::new("example.org", roots, key, &chain);
    assert_says(&fault(swapped), &["roots.pem", "1.pem", "swapped"]);
    fs::File::create(chain).and_then(|file| file.set_len(300 << 20)).expect("a sparse file");
    assert_says(&fault(authority.certificates("1")), &["1.pem", "the limit is 16 MiB"]);
}

#[test]
fn a_certificate_that_others_would_refuse_is_named_with_the_cause() {
    let authority = Authority::new("one");
    type Change = fn(&mut CertificateParams);
    let changes: [(Change, &str); 5] = [
        (|it| it.extended_key_usages = vec![ServerAuth], "client usage is missing"),
        (|it| it.extended_key_usages = vec![ClientAuth], "server usage is missing"),
        (|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "CA:TRUE"),
        (
            |it| it.not_before = date_time_ymd(2051, 2, 3),
            "not valid yet: its time is from 2051-02-03",
        ),
        (
            |it| it.not_after = date_time_ymd(1999, 2, 3),
            "1999-02-03T00:00:00Z, and this host's clock",
        ),
    ];
    for (change, why) in changes {
        issue(&authority, &authority.issuer, change);
        assert_says(&fault(authority.certificates("1")), &["1.pem", why]);
    }
    let (issuer, pem) = intermediate(&authority, 2_100);
    issue(&authority, &issuer, |_| {});
    write(&authority.path("1.pem"), read(&authority.path("1.pem")) + &pem);
    authority.revoke(&[], 2_100);
    let careful = authority.certificates("1").revocation_lists(authority.path("revoked.pem"));
    assert_says(&fault(careful.clone()), &["1.pem", "has no revocation list"]);
    // This is a version 1 revocation list. `openssl ca -gencrl` writes that version if its
    // configuration has no `crlnumber`.
    let version_1 = "-----BEGIN X509 CRL-----
        MIGCMDYwBQYDK2VwMA8xDTALBgNVBAMMBHRlc3QXDTI2MTIyNTIwNTA0NVoXDTI2
        MTIyODIwNTA0NVowBQYDK2VwA0EAfrAx9NqqJAd8y3N0son5l0uOzGLMsV37Lw2u
        A/ovPz37mMAFUPS+aQRDTnL3/aSKt2neoh0yyU0orSqkWwMbAw==
        -----END X509 CRL-----";
    write(&authority.path("revoked.pem"), version_1);
    assert_says(&fault(careful), &["revoked.pem", "version 1", "crlnumber"]);
}

#[test]
fn dates_of_damaged_certificates_cause_no_panic() {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.not_before = date_time_ymd(1999, 1, 1);
    params.not_after = date_time_ymd(2050, 1, 1);
    let der =
        params.self_signed(&KeyPair::generate().expect("a key")).expect("signed").der().to_vec();
    let validity = Validity { not_before: 915_148_800, not_after: 2_524_608_000 };
    assert_eq!(Validity::of(&der), Some(validity));
    for at in 0..der.len() {
        assert_eq!(Validity::of(&der[..at]), None);
        for byte in [0, 0x84, 0xff] {
            let mut damaged = der.clone();
            damaged[at] = byte;
            let _whatever = Validity::of(&damaged);
        }
    }
}

#[test]
fn the_log_warns_before_the_first_certificate_of_the_chain_expires_and_after() {
    let authority = Authority::new("one");
    let (issuer, pem) = intermediate(&authority, 2_010);
    issue(&authority, &issuer, |_| {});
    write(&authority.path("1.pem"), read(&authority.path("1.pem")) + &pem);
    let end = 1_262_304_000;
    for (days_left, lines, wanted) in [
        (15, 0, ""),
        (13, 1, "WARN this node's certificate expires in 13days, at 2010-01-01T00:00:00Z"),
        (-1, 3, "ERROR this node's certificate has expired at 2010-01-01T00:00:00Z"),
    ] {
        let log = logged(|| {
            let runtime = Arc::<FakeRuntime>::default();
            let node = node_on(&runtime, 1, authority.certificates("1")).expect("it is good");
            assert_eq!(node.certificate_validity().map(|(_, end)| end), Some(end));
            let then = end.saturating_add_signed(-86_400 * days_left);
            runtime.advance(
                Duration::from_secs(then) - Duration::from_nanos(runtime.now().wall.as_nanos()),
            );
            for _ in 0..3 {
                let next = node.review(runtime.now()).expect("it has a certificate");
                runtime.advance(next.since(runtime.now().mono));
            }
            assert_eq!(node.certificate_trouble(), (days_left < 0).then_some(Distrust::Expired));
        });
        let log: Vec<_> = log.iter().filter(|line| !line.contains("open to others")).collect();
        assert_eq!(log.len(), lines, "{log:#?}");
        assert!(log.iter().all(|line| line.starts_with(wanted)), "{log:#?}");
    }
}

#[test]
fn a_node_knows_that_it_is_revoked_until_it_is_renewed() {
    let authority = Authority::new("one");
    authority.issue_to(1);
    authority.revoke(&[], 2_100);
    let node = authority.careful(1);
    authority.revoke(&[1], 2_100);
    assert_says(&node.reload_certificates().expect_err("revoked").to_string(), &["revoked"]);
    assert_eq!(node.certificate_trouble(), Some(Distrust::Revoked));
    issue(&authority, &authority.issuer, |_| {});
    assert_matches!(node.reload_certificates(), Ok(true));
    assert_eq!(node.certificate_trouble(), None);
}

#[test]
fn the_log_warns_once_of_any_issuer_whose_lists_have_all_expired() {
    let own = Authority::new("one");
    let other = Authority::new("two");
    own.issue_to(1);
    let [stale, fresh] = [2_001, 2_100].map(|year| own.list(&[], year));
    for (lists, at_start, later) in [
        (stale + &fresh, 0, 0),
        (other.list(&[], 2_001) + &fresh, 1, 1),
        (other.list(&[], 2_008) + &fresh, 0, 1),
    ] {
        write(&own.path("revoked.pem"), lists);
        let warnings = [Duration::ZERO, 1_000 * DAY].map(|time| {
            let log = logged(|| {
                let runtime = Arc::<FakeRuntime>::default();
                let careful = own.certificates("1").revocation_lists(own.path("revoked.pem"));
                let node = node_on(&runtime, 1, careful).expect("it is good");
                runtime.advance(time);
                node.review(runtime.now());
                node.reload_certificates().expect("they are good");
            });
            log.iter().filter(|line| line.contains("a revocation list has expired")).count()
        });
        assert_eq!(warnings, [at_start, later]);
    }
}

#[test]
fn a_peer_that_calls_a_valid_certificate_expired_has_another_clock() {
    let authority = Authority::new("one");
    authority.issue_to(2);
    issue(&authority, &authority.issuer, |it| it.not_before = date_time_ymd(2007, 1, 1));
    let runtime = Arc::<FakeRuntime>::default();
    runtime.advance(1_000 * DAY);
    let ahead = node_on(&runtime, 1, authority.certificates("1")).expect("it is good");
    let said = says(&send(&mut connect(&ahead, &authority.security(2)), b"hello"));
    assert_says(&said, &["the clocks differ", "the certificate is not valid yet"]);
}

#[test]
fn refusals_warn_once_a_minute_with_their_count() {
    let log = logged(|| {
        let runtime = Arc::<FakeRuntime>::default();
        let refusals = Refusals::new(NodeId::new(1), runtime.clone());
        for _ in 0..=60 {
            refusals.note(None, RefusalReason::NotTls, "why");
            runtime.advance(Duration::from_secs(1));
        }
    });
    let warnings: Vec<_> = log.iter().filter_map(|line| line.strip_prefix("WARN ")).collect();
    let first = "no connection with an unknown address: why";
    assert_eq!(warnings, [first, &format!("{first} (59 more since the last warning)")]);
}

#[test]
fn a_secret_in_place_of_its_path_is_not_printed() {
    let hex = "0a1b".repeat(16);
    let pem = KeyPair::generate().expect("a key").serialize_pem();
    let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let typed = [format!("\"{hex}\"\n"), format!("/etc/{hex}"), hex[..40].into(), pem, body];
    for text in typed.iter().chain([&hex]) {
        let of_secret = Secret::from_file(text).expect_err("no file");
        let of_key = crate::secure::pem::PemFile::read(text.as_ref()).err().expect("no file");
        let said = format!("{of_secret} {of_secret:?} {of_key} {of_key:?}");
        assert!(said.contains("give its path") && !said.contains(&text[30..40]), "{said}");
    }
    let path = format!("/volumes/{hex}/cluster.key");
    assert_says(&Secret::from_file(&path).expect_err("no file").to_string(), &[&path]);
}
