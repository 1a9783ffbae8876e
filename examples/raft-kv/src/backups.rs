//! The service through which `raft-kv backup` asks a running replica for a backup.

use std::path::PathBuf;

use chinwag_openraft::Replicated;
use chinwag_tokio::{Code, Context, Status, service};
use raft_kv::Kv;

/// The backups of one replica.
pub(crate) struct Backups {
    pub(crate) kv: Replicated<Kv>,
    /// The replica's file, or `None` if its log is in memory.
    pub(crate) data: Option<PathBuf>,
}

#[service(name = "kv.backups")]
impl Backups {
    /// Writes a backup beside the replica's file, and returns its absolute path. The replica
    /// chooses the name, so that a caller cannot create files elsewhere on its host.
    #[method(name = "take")]
    pub(crate) async fn take(&self, cx: &Context) -> Result<String, Status> {
        let no_file = || Status::new(Code::AppError, "this replica was started without `--data`");
        let mut path =
            std::path::absolute(self.data.as_ref().ok_or_else(no_file)?)?.into_os_string();
        path.push(format!(".backup.{}", cx.stamp()));
        self.kv.backup(&path).await.map_err(Status::from_error)?;
        Ok(path.to_string_lossy().into_owned())
    }
}
