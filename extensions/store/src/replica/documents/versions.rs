//! Lists the versions of the documents under a prefix, from the index.
//!
//! A caller compares these lists from several replicas to find the one with a key's newest version,
//! without reading any value (PROTOCOL.md §6.3.15). If a failed write may have made the index
//! differ from the storage, the index is rebuilt first.

use std::ops::Bound;

use super::Documents;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::storage::any::StorageError;

impl Documents {
    /// Returns the first `max` keys after `after` that begin with `prefix` and have a value, each
    /// with its version.
    pub(crate) async fn versions(
        &self,
        keyspace: &str,
        prefix: &[u8],
        after: Option<Key>,
        max: usize,
    ) -> Result<Vec<(Key, Version)>, StorageError> {
        self.rebuild_if_doubtful(keyspace).await?;

        let (first, end) = Key::prefix_range(prefix);
        let range = (after.map_or(first, Bound::Excluded), end);
        Ok(self.index(keyspace, |index| {
            let keys = index.within(&range).take(max);
            keys.filter_map(|key| Some((key.clone(), index.document(key)?))).collect()
        }))
    }
}
