//! A shop. Its customers read prices through a cache, and its clerks raise them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag_sim::{millis, secs};
use chinwag_tokio::{Node, NodeId, NodeRuntime, Status, plain_point, point, service};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::files::{PART_COUNT, PART_LEN};
use super::origin::{OriginClient, Upload};
use super::{Bug, ITEM_COUNT, Ledger, ORIGIN, Result, SHOPS};

const ROUND: Duration = millis(500);
const REQUESTS_PER_ROUND: u32 = 4;

pub(super) fn set_up(node: &Node, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    let origin = OriginClient(node.client(ORIGIN).timeout(secs(2)));
    let shop = Arc::new(Shop {
        id: node.id(),
        origin,
        entries: Mutex::default(),
        shown_count: AtomicU64::new(0),
        ledger,
        bug,
    });
    if node.id().get() == SHOPS[0] {
        tokio::spawn(shop.clone().publish_manual());
    }

    node.add_service(Cache(shop.clone()))?;
    tokio::spawn(shop.make_requests(node.runtime().clone()));
    Ok(())
}

struct Shop {
    id: NodeId,
    origin: OriginClient,
    entries: Mutex<[Entry; ITEM_COUNT as usize]>,
    /// The number of requests that the shop's display shows.
    shown_count: AtomicU64,
    ledger: Ledger,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, Default)]
struct Entry {
    price: Option<u64>,
    evictions: u64,
}

pub(super) struct Cache(Arc<Shop>);

#[service(name = "cache")]
impl Cache {
    /// Forgets the price of `item`, which is now `price`.
    #[method(name = "evict")]
    pub(super) async fn evict(&self, item: u8, price: u64) {
        let Self(shop) = self;
        // It takes a moment to find the entry, so an earlier answer is usually cached by then.
        sleep(millis(2)).await;
        let entry = &mut shop.entries.lock().await[usize::from(item)];
        entry.price = None;
        entry.evictions += 1;
        shop.ledger.record_eviction(shop.id, item.into(), price);
    }
}

impl Shop {
    /// Starts a few requests at about the same time, in each round.
    async fn make_requests(self: Arc<Self>, runtime: NodeRuntime) {
        let mut rng = runtime.rng();
        let mut count = 0;
        loop {
            sleep(ROUND).await;
            for _ in 0..REQUESTS_PER_ROUND {
                let shop = self.clone();
                let item = u8::try_from(rng.below(ITEM_COUNT.into())).expect("few items");
                let is_read = rng.below(2) == 0;
                tokio::spawn(async move {
                    let result =
                        if is_read { shop.read(item).await } else { shop.raise(item).await };
                    if result.is_err() {
                        point("a request has failed").await;
                    }
                });

                count += 1;
                let shop = self.clone();
                drop(runtime.spawn(async move { shop.show(count) }));
                sleep(millis(5)).await;
            }
        }
    }

    fn show(&self, count: u64) {
        let before = match self.bug {
            Some(Bug::LateDisplay) => self.shown_count.swap(count, Relaxed),
            _ => self.shown_count.fetch_max(count, Relaxed),
        };
        assert!(self.shown_count.load(Relaxed) >= before, "the display counts down");
    }

    async fn raise(&self, item: u8) -> std::result::Result<u64, Status> {
        let price = self.ledger.next_price();
        self.origin.set(item, price).await?;
        point("a price is set, but not confirmed").await;
        self.ledger.confirm(item.into(), price);
        Ok(price)
    }

    async fn read(&self, item: u8) -> std::result::Result<u64, Status> {
        let before = self.entries.lock().await[usize::from(item)];
        if let Some(price) = before.price {
            self.ledger.verify_cached(self.id, item.into(), price);
            return Ok(price);
        }

        let price = self.origin.get(item).await?.to_native();
        point("a price is fetched, but not cached").await;
        let entry = &mut self.entries.lock().await[usize::from(item)];
        if entry.evictions == before.evictions || self.bug == Some(Bug::OvertakenAnswer) {
            entry.price = Some(price);
        } else {
            plain_point("an eviction has overtaken the answer");
        }
        Ok(price)
    }

    async fn publish_manual(self: Arc<Self>) {
        sleep(secs(3)).await;
        while self.upload_manual().await.is_err() {
            point("an upload of the manual has failed").await;
            sleep(secs(1)).await;
        }
    }

    async fn upload_manual(&self) -> std::result::Result<(), Status> {
        let mut upload = self.origin.upload(&Upload).await?;
        for _ in 0..PART_COUNT {
            upload.send(&vec![7; PART_LEN].into()).await?;
        }
        upload.reply().await.map(drop)
    }
}
