//! The shelf that each shop moves to the origin, soon after its start.

use chinwag_sim::{millis, secs};
use chinwag_tokio::{Code, Node, point, service};
use tokio::time::sleep;

use super::{Bug, Ledger, ORIGIN, SHOPS};

/// The origin's service.
pub(super) struct Warehouse;

#[service(name = "warehouse")]
impl Warehouse {
    #[method(name = "take shelf")]
    async fn take_shelf(&self) {
        sleep(millis(300)).await;
    }
}

pub(super) fn spawn_move(node: &Node, ledger: Ledger, bug: Option<Bug>) {
    let shop = node.id();
    let has_bug = bug == Some(Bug::ForgottenMove) && shop.get() == SHOPS[0];
    let warehouse = WarehouseClient(node.client(ORIGIN).timeout(secs(2)));
    let mut watch = node.watch();
    tokio::spawn(async move {
        sleep(secs(3)).await;
        ledger.begin_move(shop);
        loop {
            while watch.try_next().is_some() {}
            let Err(status) = warehouse.take_shelf().await else { break };

            point("a move has failed").await;
            if status.code == Code::ConnectionLost && has_bug {
                watch.next().await;
            }
            sleep(secs(1)).await;
        }

        point("a shelf is moved, but not recorded").await;
        ledger.end_move(shop);
    });
}
