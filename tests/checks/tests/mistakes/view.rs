use chinwag_tokio::{ByView, Client, Outgoing, View, message, service};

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

async fn send(client: Client<Shop>, mut orders: Outgoing<Order>, refund: View<Refund>) {
    _ = client.by_view().call_method::<Order>(&refund).await;
    _ = ShopClient(client).by_view().order(&refund).await;
    _ = orders.by_view().send(&refund).await;
}

fn main() {}
