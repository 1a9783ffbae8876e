//! The service through which `raft-kv backup` asks a running replica for a backup.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chinwag::raft::Replicated;
use chinwag::{Code, Context, Status, service};
use raft_kv::Kv;

/// The replicas of one node that have a file, with that file, by their shards.
pub(crate) struct Backups(pub(crate) BTreeMap<Option<u64>, (Replicated<Kv>, PathBuf)>);

#[service(name = "kv.backups")]
impl Backups {
    #[method(name = "take")]
    pub(crate) async fn take(&self, cx: &Context) -> Result<String, Status> {
        self.write(cx, None).await
    }

    #[method(name = "take shard")]
    pub(crate) async fn take_shard(&self, cx: &Context, shard: u64) -> Result<String, Status> {
        self.write(cx, Some(shard)).await
    }
}

impl Backups {
    /// Writes a backup beside the replica's file, and returns its absolute path. The replica
    /// chooses the name, so that a caller cannot create files elsewhere on its host.
    async fn write(&self, cx: &Context, shard: Option<u64>) -> Result<String, Status> {
        let no_file = || Status::new(Code::AppError, "this replica was started without `--data`");
        let (kv, file) = self.0.get(&shard).ok_or_else(no_file)?;
        let mut path = std::path::absolute(file)?.into_os_string();
        path.push(format!(".backup.{}", cx.stamp()));
        kv.backup(&path).await.map_err(Status::from_error)?;
        Ok(path.to_string_lossy().into_owned())
    }
}
