//! Conversions of the driver's errors into [`Status`], so that a handler can use `?` on them.

use chinwag_core::rpc::{Code, Headers, Status};

use crate::call::fan_out::FanOutError;
use crate::life::{node_runtime, seeds, watch};
use crate::message::body::EncodeError;
use crate::message::malformed::Malformed;
use crate::message::method::Method;
use crate::node::{follower, leave, start_error};
use crate::serve::{layout_file, service};

/// Implements `From` for [`Status`] with [`Status::from_error`].
macro_rules! into_status {
    ($($error:ty),* $(,)?) => {$(
        impl From<$error> for Status {
            fn from(error: $error) -> Self {
                Self::from_error(error)
            }
        }
    )*};
}

into_status!(
    Malformed,
    follower::ConnectError,
    leave::LeaveError,
    layout_file::LayoutsError,
    node_runtime::Elapsed,
    node_runtime::JoinError,
    seeds::AddSeedError,
    seeds::SeedError,
    service::AddServiceError,
    start_error::StartError,
    watch::WaitError,
);

#[cfg(feature = "secure")]
into_status!(
    crate::secure::CertificateFault,
    crate::secure::SecretError,
    crate::node::security::RemoveKeyError,
    crate::node::security::RequireCertificatesError,
    crate::node::security::RequireError,
);

/// The code is `Internal`, as for a reply that cannot be encoded.
impl From<EncodeError> for Status {
    fn from(error: EncodeError) -> Self {
        Self::new(Code::Internal, error.to_string())
    }
}

/// The code is `AppError`, whatever the codes of the calls, because some of them may have run.
impl<M: Method, R> From<FanOutError<M, R>> for Status {
    fn from(error: FanOutError<M, R>) -> Self {
        // The mark of an outage travels as a typed error, but must not displace a real one.
        let statuses = error.failures.iter().map(|(_, status)| status);
        let mut outages_last =
            statuses.clone().filter(|status| !status.is_outage()).chain(statuses);

        let typed = outages_last.find_map(typed_error_to_pass_on);
        Self::new(Code::AppError, error.to_string()).with_headers(typed.unwrap_or_default())
    }
}

/// Returns the headers with the typed error of one call of a fan-out, if its caller may get it.
fn typed_error_to_pass_on(status: &Status) -> Option<Headers> {
    /// The header of the leases' `NotHolder`. That error tells the client of a slot that nothing
    /// has changed, so the client would repeat a write that other members have made.
    const NOT_HOLDER: &str = "error.chinwag.leases.not_holder";

    let mut headers = Headers::new();
    status.add_errors_to(&mut headers).ok()?;
    if headers.is_empty() || headers.get(NOT_HOLDER).is_some() {
        return None;
    }
    Some(headers)
}
