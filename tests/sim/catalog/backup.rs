//! The backup that the origin streams to a shop. It is rare, and a restart of the origin puts it
//! off.

use std::io::Write as _;

use chinwag_sim::disk::Disk;
use chinwag_sim::secs;
use chinwag_tokio::{Incoming, Node, Raw, Status, plain_point, point, service};
use tokio::sync::{Mutex, watch};

use super::files::{PART_COUNT, PART_LEN, Unfinished, disk_error, verify_upload};
use super::{Bug, Prices, Result, SHOPS};

const SAVES_PER_BACKUP: u32 = 50;

/// Lets the origin send backups of the prices that it has `saved`.
pub(super) fn set_up_origin(node: &Node, mut saved: watch::Receiver<Prices>) {
    let vault = VaultClient(node.client(SHOPS[1]).timeout(secs(2)));
    tokio::spawn(async move {
        let mut save_count = 0;
        while saved.changed().await.is_ok() {
            save_count += 1;
            if save_count % SAVES_PER_BACKUP == 0 && send(&vault).await.is_err() {
                point("a backup has failed").await;
            }
        }
    });
}

async fn send(vault: &VaultClient) -> std::result::Result<(), Status> {
    let mut upload = vault.store().await?;
    for _ in 0..PART_COUNT {
        upload.send(&vec![9; PART_LEN].into()).await?;
    }
    upload.reply().await.map(drop)
}

pub(super) fn set_up_shop(node: &Node, disk: Disk, bug: Option<Bug>) -> Result<()> {
    if verify_upload(&disk, "backup")? {
        plain_point("a shop finds its backup");
    }
    Ok(node.add_service(Vault { disk, receiving: Mutex::default(), bug })?)
}

struct Vault {
    disk: Disk,
    /// Lets one upload run at a time.
    receiving: Mutex<()>,
    bug: Option<Bug>,
}

#[service(name = "vault")]
impl Vault {
    #[method(name = "store")]
    async fn store(&self, mut parts: Incoming<Raw>) -> std::result::Result<(), Status> {
        let disk = &self.disk;
        let _receiving = self.receiving.lock().await;

        let path = if self.bug == Some(Bug::PartialBackup) { "backup" } else { "backup.new" };
        let mut unfinished = Unfinished { disk, path: Some(path) };
        let mut file = disk.create(path).map_err(disk_error)?;
        while let Some(part) = parts.next().await {
            file.write_all(&part?).map_err(disk_error)?;
            plain_point("the backup is begun, but not complete");
        }

        file.sync_all().map_err(disk_error)?;
        plain_point("the backup is synced, but not renamed");
        disk.rename(path, "backup").map_err(disk_error)?;
        unfinished.path = None;
        disk.sync_dir(".").map_err(disk_error)
    }
}
