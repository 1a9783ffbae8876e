//! [`Authority`]: issues and revokes the certificates of test clusters.

use std::path::PathBuf;
use std::time::Duration;

use chinwag::security::Certificates;
use chinwag::{Builder, Config, Node, Secret};
use chinwag_sim::{World, secs};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use tempfile::TempDir;

/// A lifetime that no test reaches.
pub const FOR_EVER: Duration = secs(3_000_000_000);

/// A certificate authority of the trust domain `example.org`, with a temporary folder.
///
/// The folder has `roots.pem`, `revoked.pem`, and `ID.pem` and `ID.key` for each node. A
/// guest's are `guest-ID.pem` and `guest-ID.key`. Keys are fixed and Ed25519 signatures are
/// deterministic, so simulated runs repeat.
pub struct Authority {
    folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
    cluster: &'static str,
}

impl Authority {
    /// Certifies the nodes `ids` of `cluster`, with their ids as serial numbers.
    pub fn new(cluster: &'static str, ids: impl IntoIterator<Item = u64>) -> Self {
        Self::with_root(100, cluster, ids)
    }

    /// Like [`Self::new`]. Authorities whose roots differ in `serial` do not trust each other.
    pub fn with_root(
        serial: u64,
        cluster: &'static str,
        ids: impl IntoIterator<Item = u64>,
    ) -> Self {
        let mut root = CertificateParams::new(Vec::new()).expect("no names");
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        root.serial_number = Some(SerialNumber::from(serial));
        let key = key(serial);
        let pem = root.self_signed(&key).expect("signed").pem();
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Self { folder, issuer: Issuer::new(root, key), cluster };
        authority.write("roots.pem", &pem);
        authority.revoke(&[]);
        ids.into_iter().for_each(|id| authority.issue(id, id, FOR_EVER));
        authority
    }

    /// Returns the path of the file `name` in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        std::fs::write(&path, text).expect("written");

        // A node refuses a private key that others can read.
        #[cfg(unix)]
        std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .expect("it is ours");
    }

    /// Certifies node `id` until `life` after the start of a simulated run.
    pub fn issue(&self, id: u64, serial: u64, life: Duration) {
        self.issue_files(&id.to_string(), serial, life);
    }

    /// Issues a guest's certificate for `id`, and returns its files. It is valid for TLS servers
    /// too, so that only its URI limits it.
    pub fn issue_guest(&self, id: u64, serial: u64) -> Certificates {
        let name = format!("guest/{id}");
        self.issue_files(&name, serial, FOR_EVER);
        self.files(&name)
    }

    /// Writes the certificate whose URI ends with `name`, and its key.
    fn issue_files(&self, name: &str, serial: u64, life: Duration) {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        let uri = format!("spiffe://example.org/{}/{name}", self.cluster);
        params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("ASCII"))];
        params.serial_number = Some(SerialNumber::from(serial));
        params.not_after = date_time_ymd(1970, 1, 1) + secs(1_700_000_000) + life;
        let key = key(serial);
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        self.write(&file_name(name, "pem"), &certificate.pem());
        self.write(&file_name(name, "key"), &key.serialize_pem());
    }

    /// Replaces the revocation list by one with these serial numbers.
    pub fn revoke(&self, serials: &[u64]) {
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

    /// Returns the files of node `id`, including the revocation list.
    pub fn certificates(&self, id: u64) -> Certificates {
        self.files(&id.to_string())
    }

    fn files(&self, name: &str) -> Certificates {
        let [chain, key] = ["pem", "key"].map(|ending| self.path(&file_name(name, ending)));
        Certificates::new("example.org", chain, key, self.path("roots.pem"))
            .revocation_lists(self.path("revoked.pem"))
    }

    /// Starts `count` simulated nodes with their certificates. `boot` runs at each start of a node.
    pub async fn cluster<E: std::fmt::Display>(
        &self,
        world: &World,
        count: usize,
        boot: impl Fn(&Node) -> Result<(), E> + Send + Sync + 'static,
    ) -> Vec<Node> {
        let all: Vec<_> = (1..).take(count).map(|id| self.certificates(id)).collect();
        let configure = move |builder: Builder<_>, host: u32| {
            builder.secret(Secret::from_bytes([0; 32])).certificates(all[host as usize].clone())
        };
        let config = Config { cluster: self.cluster.into(), ..Config::lan() };
        world.cluster_with(count, config, configure, boot).await
    }
}

fn file_name(name: &str, ending: &str) -> String {
    format!("{}.{ending}", name.replace('/', "-"))
}

/// Returns the Ed25519 key that belongs to a serial number.
fn key(serial: u64) -> KeyPair {
    let pkcs8 = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    KeyPair::try_from([&pkcs8[..], &serial.to_le_bytes().repeat(4)].concat()).expect("a key")
}

/// Makes each node read its certificate files again.
pub fn reload(nodes: &[Node]) {
    for node in nodes {
        node.security().expect("encrypted").reload_certificates().expect("the files are good");
    }
}
