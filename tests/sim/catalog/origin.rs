//! The origin. It saves each new price, and then tells the shops to evict the old one.

use std::io::{self, Write as _};
use std::sync::Arc;

use chinwag_sim::disk::Disk;
use chinwag_tokio::cluster::WeakNode;
use chinwag_tokio::{Incoming, Node, Raw, Status, View, message, plain_point, point, service};
use tokio::sync::{Mutex, watch};

use super::files::{Unfinished, disk_error, verify_upload};
use super::shelf::Warehouse;
use super::shop::CacheClient;
use super::{Bug, Ledger, Prices, Result, SHOPS, backup};

#[message(name = "upload", reply = (), incoming = Raw)]
pub(super) struct Upload;

pub(super) async fn set_up(
    node: &Node,
    disk: Disk,
    ledger: &Ledger,
    bug: Option<Bug>,
) -> Result<()> {
    let prices = disk.unblock(|| load(&disk)).await?;
    ledger.verify_loaded(prices);
    if verify_upload(&disk, "manual")? {
        point("the origin finds its manual").await;
    }
    point("the prices are loaded, but not served").await;

    let file =
        PriceFile { disk, writing: Mutex::default(), saved: watch::Sender::new(prices), bug };
    backup::set_up_origin(node, file.saved.subscribe());
    node.add_service(Warehouse)?;

    let origin = Origin {
        node: node.downgrade(),
        accepted: prices.into(),
        receiving: Mutex::default(),
        file: Arc::new(file),
    };
    Ok(node.add_service(origin)?)
}

pub(super) struct Origin {
    node: WeakNode,
    accepted: Mutex<Prices>,
    /// Lets one upload run at a time.
    receiving: Mutex<()>,
    file: Arc<PriceFile>,
}

#[service(name = "origin")]
impl Origin {
    #[method(name = "get")]
    pub(super) async fn get(&self, item: u8) -> u64 {
        self.file.saved.borrow()[usize::from(item)]
    }

    #[method(name = "set")]
    pub(super) async fn set(&self, item: u8, price: u64) -> std::result::Result<(), Status> {
        let prices = self.accept(item.into(), price).await;
        // A task of its own saves the prices even if the caller gives up.
        let saved = tokio::spawn(self.file.clone().save(prices)).await.expect("no panic");
        if let Err(error) = saved {
            point("a save has failed").await;
            return Err(disk_error(error));
        }

        point("a price is saved, but not evicted").await;
        self.evict(item, price);
        Ok(())
    }

    pub(super) async fn upload(
        &self,
        _: View<Upload>,
        mut parts: Incoming<Raw>,
    ) -> std::result::Result<(), Status> {
        let disk = &self.file.disk;
        let _receiving = self.receiving.lock().await;
        if disk.exists("manual").map_err(disk_error)? {
            point("the manual is uploaded again").await;
            return Ok(());
        }

        let path = if self.file.bug == Some(Bug::PartialManual) { "manual" } else { "manual.new" };
        let mut unfinished = Unfinished { disk, path: Some(path) };
        let mut file = disk.create(path).map_err(disk_error)?;
        while let Some(part) = parts.next().await {
            let part = part?;
            file.write_all(&part).map_err(disk_error)?;
            plain_point("the manual is begun, but not complete");
        }

        file.sync_all().map_err(disk_error)?;
        plain_point("the manual is synced, but not renamed");
        disk.rename(path, "manual").map_err(disk_error)?;
        unfinished.path = None;
        disk.sync_dir(".").map_err(disk_error)
    }
}

impl Origin {
    async fn accept(&self, item: usize, price: u64) -> Prices {
        let mut accepted = self.accepted.lock().await;
        if price < accepted[item] {
            plain_point("a price is lower than the accepted one");
        }
        accepted[item] = price.max(accepted[item]);
        *accepted
    }

    fn evict(&self, item: u8, price: u64) {
        let Some(node) = self.node.upgrade() else { return };
        for shop in SHOPS {
            let cache = CacheClient(node.client(shop));
            tokio::spawn(async move {
                if cache.evict(item, price).await.is_err() {
                    point("an eviction has failed").await;
                }
            });
        }
    }
}

struct PriceFile {
    disk: Disk,
    writing: Mutex<()>,
    saved: watch::Sender<Prices>,
    bug: Option<Bug>,
}

impl PriceFile {
    async fn save(self: Arc<Self>, prices: Prices) -> io::Result<()> {
        point("a price is accepted, but not saved").await;
        let _writing = self.writing.lock().await;
        let is_outdated = prices < *self.saved.borrow();
        if is_outdated && self.bug != Some(Bug::LateSave) {
            point("a later save has overtaken this one").await;
            return Ok(());
        }

        self.disk.unblock(|| self.write(prices)).await?;
        self.saved.send_replace(prices);
        Ok(())
    }

    fn write(&self, prices: Prices) -> io::Result<()> {
        let mut file = self.disk.create("prices.new")?;
        file.write_all(prices.map(u64::to_be_bytes).as_flattened())?;
        plain_point("the prices are written, but not synced");
        if let Err(error) = file.sync_all() {
            plain_point("a sync of the prices has failed");
            if self.bug != Some(Bug::TrustedRetry) {
                return Err(error);
            }
            file.sync_all()?;
        }

        plain_point("the prices are synced, but not renamed");
        self.disk.rename("prices.new", "prices")?;
        plain_point("the prices are renamed, but the folder is not synced");
        self.disk.sync_dir(".")
    }
}

fn load(disk: &Disk) -> io::Result<Prices> {
    // The last process may have died between its rename and this sync.
    disk.sync_dir(".")?;
    let mut prices = Prices::default();
    if disk.exists("prices")? {
        let bytes = disk.read("prices")?;
        for (price, bytes) in prices.iter_mut().zip(bytes.as_chunks().0) {
            *price = u64::from_be_bytes(*bytes);
        }
    } else {
        plain_point("the origin has no prices yet");
    }
    Ok(prices)
}
