//! Converts the store's errors into a `Status`, so that `?` works on them in a handler.

use chinwag::protocol::__into_status;

use super::backup::{ExportError, ImportError};
use crate::model::key::KeyError;
use crate::replica::OpenError;
use crate::replica::error::{ForgetError, LimitError, ReadError, RetireError, TooFew, WriteError};
use crate::storage::any::StorageError;

__into_status!(
    ExportError,
    ForgetError,
    ImportError,
    KeyError,
    LimitError,
    OpenError,
    ReadError,
    RetireError,
    StorageError,
    TooFew,
    WriteError,
);

#[cfg(feature = "redb")]
__into_status!(crate::storage::redb::RedbError);

#[cfg(test)]
mod tests {
    use chinwag::{Code, Status};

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
