//! [`Authority`]: issues and revokes the certificates of test clusters.

use std::time::Duration;

use chinwag::{Certificates, Node};
use chinwag_sim::secs;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use tempfile::TempDir;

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
