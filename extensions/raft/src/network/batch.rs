//! [`AppendBatch`]: entries for a follower, which can be split by their size in bytes.

use chinwag::Bytes;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;

use crate::group::RaftGroup;

/// A request, and the bytes of its entries.
pub(super) struct AppendBatch<C: RaftGroup> {
    pub(super) request: AppendEntriesRequest<C>,
    pub(super) encoded: Vec<Bytes>,
}

impl<C: RaftGroup> AppendBatch<C> {
    /// Returns the bytes of its entries.
    pub(super) fn len(&self) -> usize {
        self.encoded.iter().map(Bytes::len).sum()
    }

    /// Returns the same request without entries.
    pub(super) fn emptied(&self) -> Self {
        let request = AppendEntriesRequest {
            vote: self.request.vote.clone(),
            prev_log_id: self.request.prev_log_id.clone(),
            entries: Vec::new(),
            leader_commit: self.request.leader_commit.clone(),
        };
        Self { request, encoded: Vec::new() }
    }

    /// Keeps the entries that fit into `len_max` bytes, or the first one, and returns any others.
    pub(super) fn split_off(&mut self, len_max: usize) -> Option<Self> {
        let count = first_batch(&self.encoded, len_max);
        if count == self.encoded.len() {
            return None;
        }

        let mut rest = self.emptied();
        rest.request.prev_log_id = Some(self.request.entries[count - 1].log_id());
        rest.request.entries = self.request.entries.split_off(count);
        rest.encoded = self.encoded.split_off(count);
        Some(rest)
    }
}

/// Returns the number of entries for one request: as many as fit into `len_max` bytes, and at least
/// one if there is any.
pub(crate) fn first_batch(entries: &[Bytes], len_max: usize) -> usize {
    let mut len = 0;
    let fits = |entry: &&Bytes| {
        len += entry.len();
        len <= len_max
    };
    let fitting = entries.iter().take_while(fits).count();

    fitting.max(1).min(entries.len())
}
