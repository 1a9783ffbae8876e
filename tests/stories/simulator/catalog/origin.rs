//! The origin. It saves each new price, and then tells the shops to evict the old one.

use std::io::{self, Write as _};
use std::sync::Arc;

use chinwag_sim::disk::Disk;
use chinwag_tokio::{
    Code, Incoming, Node, Raw, Status, View, WeakNode, message, plain_point, point, service,
};
use tokio::sync::{Mutex, watch};

use super::shop::CacheClient;
use super::{Bug, Ledger, Prices, Result, SHOPS};

pub(super) const PART_LEN: usize = 100;
pub(super) const PART_COUNT: usize = 4;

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
    if disk.exists("manual")? {
        let len = disk.read("manual")?.len();
        assert_eq!(len, PART_COUNT * PART_LEN, "only a part of the manual is there");
    }

    let file =
        PriceFile { disk, writing: Mutex::default(), saved: watch::Sender::new(prices), bug };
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
        saved.map_err(disk_error)?;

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
        disk.rename(path, "manual").map_err(disk_error)?;
        unfinished.path = None;
        disk.sync_dir(".").map_err(disk_error)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn disk_error(error: io::Error) -> Status {
    Status::new(Code::AppError, error.to_string())
}

/// A guard that removes the file of an upload that fails or is cancelled.
struct Unfinished<'a> {
    disk: &'a Disk,
    path: Option<&'a str>,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(path) = self.path {
            _ = self.disk.remove_file(path);
        }
    }
}

impl Origin {
    async fn accept(&self, item: usize, price: u64) -> Prices {
        let mut accepted = self.accepted.lock().await;
        accepted[item] = price.max(accepted[item]);
        *accepted
    }

    fn evict(&self, item: u8, price: u64) {
        let Some(node) = self.node.upgrade() else { return };
        for shop in SHOPS {
            let cache = CacheClient(node.client(shop));
            tokio::spawn(async move { _ = cache.evict(item, price).await });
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
        match file.sync_all() {
            Err(_) if self.bug == Some(Bug::TrustedRetry) => file.sync_all()?,
            result => result?,
        }

        plain_point("the prices are synced, but not renamed");
        self.disk.rename("prices.new", "prices")?;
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
    }
    Ok(prices)
}
