//! The commands to a node's Raft groups.

use std::sync::Arc;
use std::time::Duration;

use chinwag::extension::{NodeExt, Part};
use chinwag::messages::{Layouts, Message, Never, Streaming};
use chinwag::server::{Handler, StreamHandler};
use chinwag::{Context, Incoming, Layout, Outgoing, Raw, Status, View};
use rkyv::{Archive, Deserialize, Serialize};

use crate::service::{Administration, refused};

/// The time that a change of the voters gets if its command has no deadline.
const CHANGE_TIMEOUT_DEFAULT: Duration = Duration::from_hours(1);

/// The size of a backup's chunks, in bytes.
const CHUNK_LEN: usize = 32 << 10;

/// A command that changes the voters of a Raft group. Send it to any node with a replica. New
/// voters first copy the state, so allow a timeout for that.
#[derive(Archive, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
pub struct SetVoters {
    /// The group's [name as a part](crate::wire::PartReport::name).
    pub part: String,
    /// The ids of all voters after the change.
    pub voters: Vec<u64>,
}

impl Message for SetVoters {
    type Reply = ();
    const NAME: &'static str = "set voters";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
    const IDEMPOTENT: bool = true;
}

/// A command that makes a voter stream a backup file of its Raft group. The file is complete only
/// if the call succeeds.
#[derive(Archive, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
pub struct TakeBackup {
    /// The group's [name as a part](crate::wire::PartReport::name).
    pub part: String,
}

impl Message for TakeBackup {
    type Reply = BackupTaken;
    const NAME: &'static str = "take backup";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
}

impl Streaming for TakeBackup {
    type In = Never;
    type Out = Raw;
}

/// The reply to [`TakeBackup`].
#[derive(Archive, Deserialize, Serialize, Clone, Copy, Debug, Default)]
#[rkyv(derive(Layout))]
#[non_exhaustive]
pub struct BackupTaken {
    /// The index of the last entry in the backup.
    pub index: u64,
    /// Always `true`: a majority has confirmed that the backup holds every earlier write. The tool
    /// of 0.2.0 reads this field.
    pub is_confirmed: bool,
}

impl Administration {
    fn commanded_part(&self, name: &str) -> Result<Arc<dyn Part>, Status> {
        let part = self.commanded()?.parts().all().remove(name);
        part.ok_or_else(|| refused(&format!("it runs no replica of {name}")))
    }
}

impl Handler<SetVoters> for Administration {
    const IS_LONG: bool = true;

    async fn handle(&self, cx: &Context, set: View<SetVoters>) -> Result<(), Status> {
        // Give up a little early, so that the caller still learns why.
        let timeout = cx.remaining().map_or(CHANGE_TIMEOUT_DEFAULT, |time| time - time / 10);
        let voters = set.voters.iter().map(|id| id.to_native()).collect();
        let changed = self.commanded_part(&set.part)?.set_voters(voters, timeout).await;
        changed.map_err(|status| match status.may_have_run() {
            true => refused(&format!("{}; the change may be half done: repeat it", status.message)),
            false => refused(&status.message),
        })
    }
}

impl StreamHandler<TakeBackup> for Administration {
    async fn handle(
        &self,
        _: &Context,
        take: View<TakeBackup>,
        _: Incoming<Never>,
        mut chunks: Outgoing<Raw>,
    ) -> Result<BackupTaken, Status> {
        let backup = self.commanded_part(&take.part)?.backup().await?;
        for chunk in backup.file.chunks(CHUNK_LEN) {
            chunks.send(&Raw(backup.file.slice_ref(chunk))).await?;
        }
        Ok(BackupTaken { index: backup.index, is_confirmed: true })
    }
}
