//! Each client sends a view in place of a value, and neither end can tell.

use std::sync::Mutex;

use chinwag_tokio::messages::{Json, Method, Received, layouts_text};
use chinwag_tokio::{ByView, Context, Outgoing, Status, View, message, service};

use crate::cluster;

#[message(name = "order", reply = u64)]
#[derive(Clone, Debug, Default, PartialEq)]
struct Order {
    items: Vec<String>,
}

#[message(name = "split", outgoing = String)]
struct Split(Order);

fn order(count: usize) -> Order {
    Order { items: vec!["an item with a long name".into(); count] }
}

fn view(count: usize) -> View<Order> {
    View::of(&order(count)).expect("encoded")
}

fn number(reply: Result<View<u64>, Status>) -> u64 {
    reply.expect("answered").to_native()
}

#[derive(Default)]
struct Shop {
    seen: Mutex<Vec<usize>>,
}

#[service(name = "shop", strict)]
impl Shop {
    async fn order(&self, cx: &Context, order: View<Order>) -> u64 {
        self.seen.lock().expect("no panic").push(order.items.len());
        (order.items.len() + cx.attachments().len()) as u64
    }

    async fn split(&self, split: View<Split>, mut items: Outgoing<String>) -> Result<(), Status> {
        for item in split.0.items.iter() {
            items.by_view().send(&View::of(&item.to_string())?).await?;
        }
        Ok(())
    }

    #[method(name = "owned")]
    async fn owned(&self, order: Order) -> u64 {
        order.items.len() as u64
    }

    #[method(name = "sum")]
    async fn sum(&self, one: u32, other: u64) -> u64 {
        u64::from(one) + other
    }

    #[method(name = "note", one_way)]
    async fn note(&self, order: View<Order>) {
        self.seen.lock().expect("no panic").push(order.items.len());
    }

    /// It has no view, and must compile beside those that have.
    #[method(name = "json")]
    async fn json(&self, _: Json<u8>) {}

    #[method(name = "seen")]
    async fn seen(&self) -> Vec<usize> {
        self.seen.lock().expect("no panic").clone()
    }
}

#[tokio::test]
async fn generated_clients_send_views() {
    let [one, two] = cluster().await;
    two.add_service(Shop::default()).expect("added");
    let mut shop = ShopClient(one.client(2).sender());
    let split = View::of(&Split(order(1))).expect("encoded");

    shop.by_view().note(&view(1)).await.expect("accepted");
    shop.0.flush().await.expect("begun");
    assert_eq!(number(shop.by_view().order(&view(2)).await), 2);
    assert_eq!(number(shop.by_view().owned(&view(3)).await), 3);
    assert_eq!(number(shop.by_view().sum(&View::of(&(1, 3)).expect("encoded")).await), 4);
    assert_eq!(number(ShopClient(one.balanced()).by_view().order(&view(5)).await), 5);
    assert_eq!(shop.seen().await.expect("answered").into_owned().expect("read"), [1, 2, 5]);

    let direct = shop.by_view().split(&split).await;
    let balanced = ShopClient(one.balanced()).by_view().split(&split).await;
    for call in [direct, balanced] {
        let item = call.expect("opened").next().await.expect("a chunk").expect("valid");
        assert_eq!(item, order(1).items[0]);
    }
}

#[tokio::test]
async fn general_clients_send_views() {
    let [one, two] = cluster().await;
    for node in [&one, &two] {
        node.add_service(Shop::default()).expect("added");
    }
    let split = View::of(&Split(order(1))).expect("encoded");

    for mut client in [1, 2].map(|id| one.client::<Shop>(id).sender()) {
        client.by_view().send(&view(1)).await.expect("accepted");
        client.by_view().one_way(&view(2)).expect("accepted");
        (*client).by_view().request::<Order>(&view(3)).send_one_way().expect("accepted");
        client.flush().await.expect("begun");
        assert_eq!(number(client.by_view().call(&view(4)).await), 4);
        let attached = client.by_view().request::<Order>(&view(5)).attach(vec![0]).send().await;
        assert_eq!(*attached.expect("answered").body, 6);
        let mut call = client.by_view().open(&split).await.expect("opened");
        assert!(call.next().await.expect("a chunk").is_ok());

        let seen = ShopClient(client).seen().await.expect("answered");
        assert_eq!(seen.into_owned().expect("read"), [1, 2, 3, 4, 5]);
    }

    let balanced = one.balanced::<Shop>();
    assert_eq!(number(balanced.by_view().call(&view(6)).await), 6);
    let mut call = balanced.by_view().open(&split).await.expect("opened");
    assert!(call.next().await.expect("a chunk").is_ok());

    let both = one.fan_out::<Shop>([1, 2]);
    let answers = both.by_view().first_and_cancel_rest(2, &view(7)).await.expect("answered");
    assert_eq!(Vec::from_iter(answers.iter().map(|(_, count)| count.to_native())), [7, 7]);
    let mut calls = both.by_view().request::<Order>(&view(8)).begin().expect("begun");
    let (_, reply) = calls.next().await.expect("one is open");
    assert_eq!(number(reply.map(|reply| reply.body)), 8);
}

#[tokio::test]
async fn a_retry_sends_the_view_again() {
    let [one, two, three] = cluster().await;
    three.add_service(Shop::default()).expect("added");
    // The client learns from an attempt that node 2 lacks the service.
    let order = view(1_000);

    for _ in 0..4 {
        assert_eq!(number(one.balanced::<Shop>().by_view().call(&order).await), 1_000);
    }
    assert!(one.stats().retries > 0, "no call has met node 2");
    drop(two);
}

#[tokio::test]
async fn calls_with_values_keep_their_inference_and_coercions() {
    let [one] = cluster().await;
    one.add_service(Shop::default()).expect("added");
    let shop = ShopClient(one.client(1));

    assert_eq!(number(shop.order(&Box::new(order(1))).await), 1);
    assert_eq!(number(shop.order(&Default::default()).await), 0);
    assert_eq!(number(shop.0.call::<Order>(&Box::new(order(2))).await), 2);
    assert_eq!(number(shop.by_view().order(&Box::new(view(3))).await), 3);
    ShopClient::note(&shop, &order(4)).await.expect("accepted");
}

struct Namesake;

#[service(name = "namesake")]
impl Namesake {
    #[method(name = "by view")]
    async fn by_view(&self, number: u64) -> u64 {
        number
    }
}

#[tokio::test]
async fn a_handler_may_be_called_by_view() {
    let [one] = cluster().await;
    one.add_service(Namesake).expect("added");
    let client = NamesakeClient(one.client(1));

    assert_eq!(number(client.by_view(1).await), 1);
    assert_eq!(number(ByView::by_view(&client).by_view(&View::of(&2).expect("fits")).await), 2);
}

type Found = Result<Order, String>;

#[service(name = "store", strict)]
trait Values {
    #[method(name = "get")]
    async fn get(&self, count: u64, copies: Outgoing<Order>) -> Result<Order, Status>;

    #[method(name = "find")]
    async fn find(&self) -> Result<Found, Status>;
}

struct Views(View<Order>);

#[service(name = "store", strict)]
impl Views {
    #[method(name = "get")]
    async fn get(&self, count: u64, mut to: Outgoing<View<Order>>) -> Result<View<Order>, Status> {
        for _ in 0..count {
            to.send(&self.0).await?;
        }
        Ok(self.0.clone())
    }

    #[method(name = "find")]
    async fn find(&self) -> View<Found> {
        View::of(&Err("none".into())).expect("encoded")
    }
}

#[tokio::test]
async fn a_caller_that_declares_values_reads_views() {
    let [one, two] = cluster().await;
    two.add_service(Views(view(3))).expect("added");

    let mut call = ValuesClient(one.client(2)).get(1).await.expect("opened");
    let chunk = call.next().await.expect("a chunk").expect("valid");
    let reply = call.reply().await.expect("answered").body;
    for arrived in [chunk, reply] {
        assert_eq!(arrived.into_owned().expect("read"), order(3));
    }
}

#[test]
fn a_view_has_the_layout_of_its_value() {
    let values = layouts_text::<ValuesService>().expect("a valid service");
    assert_eq!(layouts_text::<Views>().expect("a valid service"), values);
}

#[test]
fn the_error_in_a_view_of_a_result_is_recognised() {
    let is_error = ViewsFind::__IS_ERROR.expect("it has a test");
    let reply = |found: Found| -> Received<<ViewsFind as Method>::Reply> {
        View::of(&found).expect("encoded")
    };

    assert!(is_error(&reply(Err("none".into()))));
    assert!(!is_error(&reply(Ok(order(1)))));
}

#[test]
#[cfg(target_pointer_width = "64")]
fn a_view_refuses_a_usize_that_does_not_fit() {
    #[message]
    struct Sizes<T>(Vec<(usize, u8)>, T);

    let narrow = || vec![(u32::MAX as usize, 1_u8)];
    let wide = || vec![(0, 0), (1_usize << 32, 1_u8)];
    assert_eq!(View::of(&narrow()).expect("it fits").into_owned().expect("read"), narrow());

    let errors = [
        View::of(&wide()).err(),
        View::of(&Sizes(wide(), ())).err(),
        View::of(&Sizes(narrow(), wide())).err(),
    ];
    for error in errors {
        let status = Status::from(error.expect("refused"));
        assert!(status.message.contains("4294967296 does not fit the 32 bits"), "{status}");
    }
}
