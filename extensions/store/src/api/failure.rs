//! Converts the store's errors into a `Status`, so that `?` works on them in a handler.

use chinwag::extension::blame_part;
use chinwag::{Code, Status};

use super::backup::{ExportError, ImportError};
use crate::model::key::KeyError;
use crate::replica::error::{ForgetError, LimitError, ReadError, RetireError, TooFew, WriteError};
use crate::replica::{OpenError, condition};
use crate::storage::any::StorageError;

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
    ExportError,
    ForgetError,
    ImportError,
    KeyError,
    LimitError,
    OpenError,
    RetireError,
    StorageError,
    TooFew,
);

#[cfg(feature = "redb")]
into_status!(crate::storage::redb::RedbError);

impl From<WriteError> for Status {
    fn from(error: WriteError) -> Self {
        use WriteError::{Clock, Closed, Exhausted, Limit, Replicas, Select, Storage};
        match &error {
            Select(_) | Clock | Storage(_) | Closed => member_fault(error),
            Replicas { few, .. } if lacks_connection(few) => member_fault(error),
            Limit(_) | Exhausted | Replicas { .. } => Self::from_error(error),
        }
    }
}

impl From<ReadError> for Status {
    fn from(error: ReadError) -> Self {
        use ReadError::{Closed, Limit, Malformed, NotCopied, NotReady, Replicas, Select, Storage};
        match &error {
            Select(_) | Storage(_) | Closed | NotCopied | NotReady => member_fault(error),
            Replicas(few) if lacks_connection(few) => member_fault(error),
            Limit(_) | Replicas(_) | Malformed(_) => Self::from_error(error),
        }
    }
}

/// Returns a status which tells a balanced caller that another member may do better.
fn member_fault(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    blame_part(Status::from_error(error), condition::NAME)
}

/// Returns whether a replica was out of this node's reach. One that is slow or refuses a request
/// would treat every member alike, so a retry would only add load.
fn lacks_connection(few: &TooFew) -> bool {
    few.failures.iter().any(|(_, status)| {
        matches!(status.code, Code::Unavailable | Code::ConnectionLost | Code::PeerGone)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_store_keeps_its_text_in_a_status() {
        let error = || OpenError::Storage(StorageError::new(std::io::Error::other("no disk")));
        let status = Status::from(error());
        assert_eq!(status.code, Code::AppError);
        assert!(status.message.starts_with(&error().to_string()), "{status}");
        assert_eq!(status.message.matches("no disk").count(), 1, "{status}");
    }
}
