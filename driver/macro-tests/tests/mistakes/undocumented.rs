//! The only missing documentation is the user's own.
#![deny(missing_docs)]

use chinwag_tokio::{message, service};

/// A change.
#[message(derive(Debug))]
pub enum Change {
    /// A new name.
    Renamed {
        /// The name.
        name: String,
        undocumented: usize,
    },
}

/// A log of changes.
#[service(name = "log")]
pub trait Log {
    /// Appends a change.
    #[method(name = "append")]
    async fn append(&self, at: u64, change: Change) -> Change;
}

fn main() {}
