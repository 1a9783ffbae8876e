//! [`connect`]: turns the options of the command line into a connected guest.

mod certificates;
mod former;

use std::path::Path;
use std::time::Duration;

use chinwag_tokio::cluster::GuestBuilder;
use chinwag_tokio::error::{ConnectError, SecretError};
use chinwag_tokio::limits::FOLLOW_TIMEOUT;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::security::Certificates;
use chinwag_tokio::{Guest, Secret, Tokio};
use tokio::time::{Instant, sleep_until};

use self::certificates::CertificateFiles;
use self::former::FormerMembers;
use crate::args::Cluster;
use crate::headers::SendHeaders;
use crate::session::Failure;

/// The least time between two attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Connects to a seed. A guest gives each one only `FOLLOW_TIMEOUT`, so silent seeds are asked
/// again until the tool's timeout has passed. If all refuse, it fails at once. But seeds that have
/// not started yet are waited for until `patience` has passed.
pub(crate) async fn connect(cluster: &Cluster, patience: Duration) -> Result<Guest, Failure> {
    let headers = SendHeaders::parse(&cluster.headers)?;
    let files = CertificateFiles::of(&cluster.certificate)?;
    let secrets = secrets(cluster)?;
    let former = FormerMembers::default();

    let begun = Instant::now();
    loop {
        let attempt = Instant::now();
        let builder = builder(cluster, &secrets, files.certificates.clone());
        let mut error = match former.add_to(builder).interceptor(headers.clone()).connect().await {
            Ok(guest) => {
                former.follow(guest.clone());
                return Ok(guest);
            }
            Err(error) => error,
        };

        let (ConnectError::Unreachable(tried) | ConnectError::Refused(tried)) = &mut error else {
            return Err(Failure::Connect(error));
        };
        // The operator has not given this seed, and it has no address yet.
        tried.retain(|(seed, _)| seed != FormerMembers::NAME);

        let has_time = attempt.elapsed() >= FOLLOW_TIMEOUT && begun.elapsed() < cluster.timeout;
        let may_start = matches!(error, ConnectError::Unreachable(_)) && begun.elapsed() < patience;
        if !(has_time || may_start) || !files.can_be_read_again {
            return Err(Failure::Connect(error));
        }
        sleep_until(attempt + RETRY_INTERVAL).await;
    }
}

/// Reads the secrets. Each file is read once, because it may be a pipe.
fn secrets(cluster: &Cluster) -> Result<Vec<Secret>, Failure> {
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
