//! Bytes of any length as a stream of chunks: [`SnapshotData`].

use std::future::Future;
use std::io::{self, Cursor};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use chinwag::{Bytes, Incoming, Raw};

/// The data of a snapshot, which travels in chunks. It is implemented for snapshots in memory.
/// Implement it for a file, so that neither end holds the whole snapshot.
pub trait SnapshotData: Sized + Send + 'static {
    /// Returns the next bytes, at most `len_max` of them. Returns no bytes at the end.
    fn read(&mut self, len_max: usize) -> impl Future<Output = io::Result<Bytes>> + Send;

    /// Builds the data from what the leader sends. The leader waits while this does not read.
    fn receive(chunks: &mut Chunks) -> impl Future<Output = io::Result<Self>> + Send;
}

impl SnapshotData for Bytes {
    async fn read(&mut self, len_max: usize) -> io::Result<Bytes> {
        Ok(self.split_to(len_max.min(self.len())))
    }

    async fn receive(chunks: &mut Chunks) -> io::Result<Self> {
        chunks.collect().await.map(Self::from)
    }
}

/// Sends the bytes from the cursor's position to the end.
impl SnapshotData for Cursor<Vec<u8>> {
    async fn read(&mut self, len_max: usize) -> io::Result<Bytes> {
        let mut chunk = vec![0; len_max];
        let len = io::Read::read(self, &mut chunk)?;
        chunk.truncate(len);
        Ok(chunk.into())
    }

    async fn receive(chunks: &mut Chunks) -> io::Result<Self> {
        chunks.collect().await.map(Self::new)
    }
}

/// The chunks of a snapshot as they arrive.
pub struct Chunks {
    incoming: Incoming<Raw>,
    len: u64,
    len_max: u64,
    /// A copy of `len`, by which the probes of a leader see that a replica makes progress.
    progress: Option<Arc<AtomicU64>>,
}

impl Chunks {
    pub(crate) fn new(
        incoming: Incoming<Raw>,
        len_max: u64,
        progress: Option<Arc<AtomicU64>>,
    ) -> Self {
        Self { incoming, len: 0, len_max, progress }
    }

    /// Returns the next chunk, or `None` when the snapshot is complete.
    ///
    /// # Errors
    /// The transfer broke off, or it is longer than
    /// [`TRANSFER_LEN_MAX`](crate::RaftGroup::TRANSFER_LEN_MAX). Discard what has arrived.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let chunk = self.incoming.next().await.transpose().map_err(io::Error::other)?;

        self.len += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if self.len > self.len_max {
            let why = format!("it has over {} bytes (`RaftGroup::TRANSFER_LEN_MAX`)", self.len_max);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
        }

        if let (Some(progress), Some(_)) = (&self.progress, &chunk) {
            progress.store(self.len, Relaxed);
        }
        Ok(chunk)
    }

    async fn collect(&mut self) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        while let Some(chunk) = self.next().await? {
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }
}

impl std::fmt::Debug for Chunks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Chunks").field("len", &self.len).finish_non_exhaustive()
    }
}
