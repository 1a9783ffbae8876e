use chinwag_tokio::{ByView, View, message, service};

#[message(name = "order", reply = u64)]
struct Order(u64);

#[message]
struct Refund(u64);

struct Shop;

#[service(name = "shop")]
impl Shop {
    async fn order(&self, _: View<Order>) -> u64 {
        0
    }
}

async fn send(shop: ShopClient, refund: View<Refund>) {
    _ = shop.by_view().order(&refund).await;
}

fn main() {}
