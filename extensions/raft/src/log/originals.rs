//! [`Originals`]: the bytes in which the leader has sent entries.
//!
//! openraft hands the log decoded entries. So a follower registers their bytes here before it calls
//! openraft, and the log saves those bytes instead of encoding the entries again.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, Weak};

use chinwag::Bytes;
use openraft::RaftTypeConfig;
use openraft::entry::RaftEntry;

use super::encode;
use crate::lock;

/// The bytes of the entries of one request, by the encoded id of each entry.
pub(crate) struct OriginalBatch(BTreeMap<Bytes, Bytes>);

/// The batches that openraft may still append.
#[derive(Default)]
pub(crate) struct Originals(Mutex<Vec<Weak<OriginalBatch>>>);

impl Originals {
    /// Registers `bytes` as the encodings of `entries`, until the returned batch is dropped.
    pub(crate) fn register<C: RaftTypeConfig>(
        &self,
        entries: &[C::Entry],
        bytes: Vec<Bytes>,
    ) -> io::Result<Arc<OriginalBatch>> {
        let mut by_id = BTreeMap::new();
        for (entry, original) in entries.iter().zip(bytes) {
            let id = encode(&entry.log_id())?;
            by_id.insert(id, original);
        }
        let batch = Arc::new(OriginalBatch(by_id));

        let mut batches = lock(&self.0);
        batches.retain(|batch| batch.strong_count() > 0);
        batches.push(Arc::downgrade(&batch));
        Ok(batch)
    }

    /// Returns the registered bytes of `entry`, if there are any.
    pub(super) fn get<C: RaftTypeConfig>(&self, entry: &C::Entry) -> io::Result<Option<Bytes>> {
        let batches: Vec<_> = lock(&self.0).iter().filter_map(Weak::upgrade).collect();
        if batches.is_empty() {
            return Ok(None);
        }

        let id = encode(&entry.log_id())?;
        Ok(batches.iter().find_map(|batch| batch.0.get(&id)).cloned())
    }
}
