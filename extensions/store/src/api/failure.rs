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

into_status!(KeyError, LimitError, OpenError);

#[cfg(feature = "redb")]
into_status!(crate::storage::redb::RedbError);

impl From<WriteError> for Status {
    fn from(error: WriteError) -> Self {
        use WriteError::{Clock, Closed, Exhausted, Limit, Replicas, Select, Storage};
        match &error {
            Select(_) | Clock | Storage(_) | Closed => member_fault(error),
            Replicas { few, .. } if lacks_connection(few) => member_fault(error),
            Replicas { .. } => outage(error),
            Limit(_) | Exhausted => Self::from_error(error),
        }
    }
}

impl From<ReadError> for Status {
    fn from(error: ReadError) -> Self {
        use ReadError::{Closed, Limit, Malformed, NotCopied, NotReady, Replicas, Select, Storage};
        match &error {
            Select(_) | Storage(_) | Closed | NotCopied | NotReady => member_fault(error),
            Replicas(few) if lacks_connection(few) => member_fault(error),
            Replicas(_) => outage(error),
            Limit(_) | Malformed(_) => Self::from_error(error),
        }
    }
}

impl From<ForgetError> for Status {
    fn from(error: ForgetError) -> Self {
        use ForgetError::{Closed, Interrupted, Live, Storage, Unknown};
        match error {
            Interrupted(_) | Storage(_) | Closed => outage(error),
            Live(_) | Unknown(_) => Self::from_error(error),
        }
    }
}

impl From<RetireError> for Status {
    fn from(error: RetireError) -> Self {
        match error {
            RetireError::Closed => outage(error),
            RetireError::Last => Self::from_error(error),
        }
    }
}

impl From<ExportError> for Status {
    fn from(error: ExportError) -> Self {
        match error {
            ExportError::NotReady | ExportError::Read(_) => outage(error),
            _ => Self::from_error(error),
        }
    }
}

impl From<ImportError> for Status {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::Write(WriteError::Limit(_) | WriteError::Exhausted) => {
                Self::from_error(error)
            }
            ImportError::Write(_) => outage(error),
            _ => Self::from_error(error),
        }
    }
}

impl From<StorageError> for Status {
    fn from(error: StorageError) -> Self {
        outage(error)
    }
}

impl From<TooFew> for Status {
    fn from(error: TooFew) -> Self {
        outage(error)
    }
}

/// Returns a status which tells the caller that the store was at fault, and not the request.
fn outage(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    Status::from_error(error).in_outage()
}

/// Returns a status which tells a balanced caller that another member may do better.
fn member_fault(error: impl std::error::Error + Send + Sync + 'static) -> Status {
    blame_part(outage(error), condition::NAME)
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
