//! Builds the bytes of a log file in memory, for a backup that is sent to another host.

use std::sync::Arc;

use chinwag::Bytes;
use chinwag_journal::{Memory, initialize};

use super::executor::Executor;
use super::tables::{self, Metadata, StoredSnapshot};
use super::{LogError, LogFault, RedbLog};

impl RedbLog {
    /// Returns the file that [`Files::create_backup`](super::Files::create_backup) would write.
    pub(crate) async fn image(
        &self,
        metadata: Metadata,
        snapshot: StoredSnapshot,
    ) -> Result<Bytes, LogError> {
        let changes = tables::initial(metadata, &snapshot);

        let build = move || {
            let memory = Memory::default();
            initialize(Arc::new(memory.clone()), None, &|writes| tables::fill(writes, &changes))
                .map_err(LogFault::of_file)?;
            Ok(memory.take().into())
        };

        let built = match self.inner.executor {
            Executor::Pool => blocking::unblock(build).await,
            _ => build(),
        };
        built.map_err(|fault| LogError { path: "in memory".into(), fault })
    }
}
