//! The stock of a shop. Before a shop leaves, the other one returns what it has borrowed. The shop
//! then hands its stock over.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

use chinwag_sim::{millis, secs};
use chinwag_tokio::{Node, plain_point, point, service};
use tokio::sync::RwLock;
use tokio::time::sleep;

use super::{Bug, SHOPS};

/// Clones share their count.
#[derive(Clone)]
pub(super) struct Stock {
    other_shop: StockClient,
    shared: Arc<Shared>,
    bug: Option<Bug>,
}

#[derive(Default)]
struct Shared {
    count: AtomicU32,
    is_closed: AtomicBool,
    /// A lock that each running handler holds for reading.
    handlers: RwLock<()>,
}

#[service(name = "stock")]
impl Stock {
    /// Announces that the other shop is about to leave.
    #[method(name = "closing")]
    async fn closing(&self) {
        let other_shop = self.other_shop.clone();
        tokio::spawn(async move { _ = other_shop.take_back(1).await });
    }

    /// Adds `count` items to the stock, and returns whether it could.
    #[method(name = "take back")]
    async fn take_back(&self, count: u32) -> bool {
        let _running = self.shared.handlers.read().await;
        if self.shared.is_closed.load(Relaxed) {
            point("items are returned too late").await;
            return false;
        }

        point("items are accepted, but not counted").await;
        self.shared.count.fetch_add(count, Relaxed);
        true
    }
}

impl Stock {
    pub(super) fn new(node: &Node, bug: Option<Bug>) -> Self {
        let other_id = if node.id().get() == SHOPS[0] { SHOPS[1] } else { SHOPS[0] };
        let other_shop = StockClient(node.client(other_id).timeout(secs(1)));
        Self { other_shop, shared: Arc::default(), bug }
    }

    /// Closes the stock, and returns the count that is handed over.
    pub(super) async fn hand_over(&self) -> u32 {
        _ = self.other_shop.closing().await;
        sleep(millis(1)).await;

        self.shared.is_closed.store(true, Relaxed);
        if self.bug != Some(Bug::EarlyHandOver) {
            drop(self.shared.handlers.write().await);
        }
        plain_point("the stock is closed, but not handed over");
        self.shared.count.load(Relaxed)
    }

    /// Checks after the leave that the count which was `handed_over` is the whole stock.
    pub(super) fn verify(&self, handed_over: u32) {
        assert_eq!(handed_over, self.shared.count.load(Relaxed), "items are not handed over");
    }
}
