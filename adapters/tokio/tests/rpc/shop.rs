//! Application errors of a service that runs on members with a role: returned directly, forwarded
//! by another handler, and too large to send.

use std::fmt;
use std::time::Duration;

use chinwag_conformance::probe::patient;
use chinwag_tokio::messages::AppError;
use chinwag_tokio::rkyv::{Archive, Deserialize, Serialize};
use chinwag_tokio::{Code, Consistency, Context, Node, Status, View, message, service};

#[derive(Archive, Serialize, Deserialize, Debug, PartialEq)]
enum ShopError {
    SoldOut { articles: Vec<String> },
}

impl AppError for ShopError {
    const NAME: &'static str = "shop";
}

impl fmt::Display for ShopError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::SoldOut { articles } = self;
        write!(f, "{} articles are sold out", articles.len())
    }
}

#[message(name = "buy", reply = u64)]
struct Buy {
    articles: u32,
}

/// A service that is always sold out.
struct Shop;

#[service(name = "shop")]
impl Shop {
    async fn buy(&self, cx: &Context, buy: View<Buy>) -> Result<u64, Status> {
        let _ = cx.set_header("till", b"3");
        match buy.articles.to_native() {
            0 => Ok(cx.node().map_or(0, |node| node.id().get())),
            count => Err(sold_out(count))?,
        }
    }
}

/// A service that forwards purchases to a [`Shop`].
struct Agent;

#[service(name = "agent")]
impl Agent {
    async fn buy(&self, cx: &Context, buy: View<Buy>) -> Result<u64, Status> {
        let buy = Buy { articles: buy.articles.to_native() };
        Ok(cx.client::<Shop>(2).call(&buy).await?.to_native())
    }
}

fn sold_out(count: u32) -> ShopError {
    ShopError::SoldOut { articles: vec!["bread".into(); count as usize] }
}

async fn start(id: u64, role: &str, seeds: Option<String>) -> Node {
    let node = Node::builder(id, "127.0.0.1:0".parse().expect("an address"));
    let node = node.config(patient()).metadata_entry("role", role).seeds(seeds);
    let node = node.start().await.expect("a free port");
    if role == "shop" {
        node.add_service(Shop).expect("the first");
    }
    node
}

#[tokio::test]
async fn errors_come_back_as_they_were_from_members_with_the_role() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let front = start(1, "front", None).await;
    let seed = Some(front.local_addr().to_string());
    let nodes = [
        start(2, "shop", seed.clone()).await,
        start(3, "shop", seed.clone()).await,
        start(4, "front", seed).await,
    ];
    front.add_service(Agent).expect("the first");
    for node in nodes.iter().chain([&front]) {
        let all = node.wait_for(|view| view.live() == 4, Duration::from_mins(1)).await;
        all.expect("they meet");
    }

    // Connect to both shops first, because a balanced call skips a member whose dial is slow.
    for shop in [2, 3] {
        let client = front.client::<Shop>(shop).timeout(Duration::from_mins(1));
        client.call(&Buy { articles: 0 }).await.expect("it is there");
    }

    // Only members with the role `shop` get the group's calls and own its keys.
    let shops = front.group(|member| member.has("role", "shop"));
    let client = front.balanced::<Shop>().among(&shops);
    let mut served = Vec::new();
    for _ in 0..8 {
        served.push(client.call(&Buy { articles: 0 }).await.expect("it is there").to_native());
    }
    served.sort_unstable();
    assert_eq!(served, [2, 2, 2, 2, 3, 3, 3, 3], "they take turns");
    assert_eq!(shops.select(Consistency::All).expect("two").len(), 2);
    let mut owners = shops.owners("bread", 2).expect("two").to_vec();
    owners.sort_unstable();
    assert_eq!(owners, [2.into(), 3.into()]);
    assert!(shops.owners("bread", 3).is_err());

    // The typed error reaches a direct caller, and also passes through another handler that
    // forwards it with `?`.
    let direct = front.client::<Shop>(2).call(&Buy { articles: 2 }).await.expect_err("sold out");
    assert_eq!((direct.code, &*direct.message), (Code::AppError, "2 articles are sold out"));
    assert_eq!(direct.app_error(), Some(sold_out(2)));
    assert_eq!(direct.headers().get("till"), Some(&b"3"[..]));
    let passed_on = nodes[2].client::<Agent>(1).call(&Buy { articles: 2 }).await;
    let passed_on = passed_on.expect_err("sold out");
    assert_eq!(passed_on.app_error(), Some(sold_out(2)));
    assert_eq!(passed_on.headers().get("till"), None, "headers end at the handler that got them");

    // The first error exceeds the caller's limit for headers. The second exceeds any header's size.
    for articles in [1_500, 20_000] {
        let too_long = front.client::<Shop>(2).call(&Buy { articles }).await.expect_err("long");
        assert_eq!((too_long.code, too_long.app_error::<ShopError>()), (Code::TooLarge, None));
        assert!(!too_long.message.is_empty(), "it says what was too long");
    }

    // Probes have measured everybody after a few rounds.
    let is_measured = |view: &chinwag_tokio::cluster::Snapshot| {
        view.members().iter().all(|member| member.rtt.is_some_and(|rtt| !rtt.is_zero()))
    };
    front.wait_for(is_measured, Duration::from_mins(1)).await.expect("round trips");
    assert!(front.topology().data_center_rtt("").is_some());
    for node in nodes.iter().chain([&front]) {
        node.shutdown().await;
    }
}
