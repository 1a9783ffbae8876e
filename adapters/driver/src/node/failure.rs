//! Conversions of the driver's errors into [`Status`], so that a handler can use `?` on them.

use chinwag_core::__into_status;
use chinwag_core::rpc::{Code, Status};

use crate::call::fan_out::FanOutError;
use crate::life::{node_runtime, seeds, watch};
use crate::message::body::EncodeError;
use crate::message::malformed::Malformed;
use crate::message::method::Method;
use crate::node::{follower, leave, start_error};
use crate::serve::{layout_file, service};

__into_status!(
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
__into_status!(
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

impl<M: Method> From<FanOutError<M>> for Status {
    fn from(error: FanOutError<M>) -> Self {
        Self::new(Code::AppError, error.to_string())
    }
}
