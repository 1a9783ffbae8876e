//! [`connect`]: turns the options of the command line into a connected guest.

mod certificates;
mod former;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chinwag_tokio::cluster::GuestBuilder;
use chinwag_tokio::error::{ConnectError, SecretError};
use chinwag_tokio::limits::FOLLOW_TIMEOUT;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::security::Certificates;
use chinwag_tokio::server::{CallInfo, Interceptor};
use chinwag_tokio::{Guest, Secret, Status, Tokio};
use tokio::time::Instant;

use self::certificates::CertificateFiles;
use self::former::FormerMembers;
use crate::args::Cluster;
use crate::headers::SendHeaders;
use crate::session::{Failure, is_silence};

/// Connects to a seed. A guest gives each one only `FOLLOW_TIMEOUT`, so silent seeds are asked
/// again until the tool's timeout has passed. If a member refuses, or no seed accepts the
/// connection, it fails at once.
pub(crate) async fn connect(cluster: &Cluster) -> Result<Guest, Failure> {
    let headers = SendHeaders::parse(&cluster.headers)?;
    let files = CertificateFiles::of(&cluster.certificate)?;
    let secrets = secrets(cluster, files.certificates.is_some())?;
    let former = FormerMembers::default();
    let refusal = FirstRefusal::default();

    let begun = Instant::now();
    loop {
        let attempt = Instant::now();
        let builder = builder(cluster, &secrets, files.certificates.clone());
        let builder = builder.interceptor(headers.clone()).interceptor(refusal.clone());
        let mut tried = match former.add_to(builder).connect().await {
            Ok(guest) => {
                former.follow(guest.clone());
                return Ok(guest);
            }
            Err(ConnectError::Unreachable(tried)) => tried,
            Err(error) => return Err(Failure::Connect(error)),
        };

        if let Some(status) = refusal.0.get() {
            return Err(Failure::Refused(format!("a member refused the tool: {status}")));
        }
        let has_time = attempt.elapsed() >= FOLLOW_TIMEOUT && begun.elapsed() < cluster.timeout;
        if !has_time || !files.can_be_read_again {
            // The operator has not given this seed, and it has no address yet.
            tried.retain(|(seed, _)| seed != FormerMembers::NAME);
            return Err(Failure::Connect(ConnectError::Unreachable(tried)));
        }
    }
}

/// Reads the secrets. Each file is read once, because it may be a pipe.
fn secrets(cluster: &Cluster, has_certificate: bool) -> Result<Vec<Secret>, Failure> {
    if cluster.secrets.is_empty() && has_certificate {
        // With certificates, the secret protects only datagrams. A guest sends none, so any secret
        // works.
        let any = Secret::generate().map_err(|error| Failure::Refused(error.to_string()))?;
        return Ok(vec![any]);
    }
    cluster.secrets.iter().map(|file| read_secret(file)).collect()
}

/// Reads a secret as nodes read it.
pub(crate) fn read_secret(file: &Path) -> Result<Secret, Failure> {
    Secret::from_file(file).map_err(|error| match error {
        SecretError::Format => Failure::Refused(format!("{}: {error}", file.display())),
        _ => Failure::Refused(error.to_string()),
    })
}

fn builder(
    cluster: &Cluster,
    secrets: &[Secret],
    certificates: Option<Certificates>,
) -> GuestBuilder<Tokio> {
    let mut builder = Guest::builder(cluster.seeds.iter().cloned()).cluster(&cluster.name);
    if let Some((first, others)) = secrets.split_first() {
        builder =
            others.iter().cloned().fold(builder.secret(first.clone()), GuestBuilder::also_accept);
    }
    if let Some(certificates) = certificates {
        builder = builder.certificates(certificates);
    }
    if let Some(id) = cluster.certificate.own_id {
        builder = builder.id(id);
    }
    let mut rpc = rpc::Config::default();
    rpc.hello_timeout = rpc.hello_timeout.max(cluster.timeout);
    builder.rpc(rpc)
}

/// An interceptor that keeps the first refusal of a member, such as that of a wrong token.
/// `ConnectError` has only the text of each failure.
#[derive(Clone, Default)]
struct FirstRefusal(Arc<OnceLock<Status>>);

impl Interceptor for FirstRefusal {
    fn after(&self, _: &CallInfo, result: Result<(), &Status>, _: Duration) {
        if let Err(status) = result
            && !is_silence(status)
        {
            self.0.get_or_init(|| status.clone());
        }
    }
}
