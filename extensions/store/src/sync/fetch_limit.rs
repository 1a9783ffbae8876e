//! [`FetchLimit`]: the header with which a replica asks for a smaller reply to `Fetch`
//! (PROTOCOL.md §6.11.1).

use chinwag::client::Headers;

use crate::model::limits::BATCH_LEN_MAX;

/// The bytes of keys and values after which a reply to `Fetch` ends.
#[derive(Clone, Copy)]
pub(super) struct FetchLimit(pub(super) usize);

impl FetchLimit {
    pub(super) const HEADER: &str = "len-max";

    /// Returns the limit for each of so many fetches that run at once.
    pub(super) const fn share_of(fetches: usize) -> Self {
        Self(BATCH_LEN_MAX / fetches)
    }

    /// Reads the limit from a request's `headers`. Without one, a reply may fill a batch.
    pub(super) fn of(headers: &Headers) -> Self {
        let header = headers.get(Self::HEADER).and_then(<[u8]>::first_chunk);
        let asked = header.and_then(|bytes| usize::try_from(u64::from_le_bytes(*bytes)).ok());
        Self(asked.unwrap_or(BATCH_LEN_MAX).clamp(1, BATCH_LEN_MAX))
    }

    pub(super) const fn to_header(self) -> [u8; 8] {
        (self.0 as u64).to_le_bytes()
    }
}
