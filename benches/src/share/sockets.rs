//! One sender and one receiver on loopback: a topic, and one-way messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag_share::{Item, TopicsExtension};
use chinwag_tokio::{Node, View, message, service};
use tokio::time::{Instant, sleep};

use super::Failure;
use crate::table::{Better, Role, Table};

const ONE_WAY: &str = "chinwag, one-way messages";

#[message(name = "note")]
struct Note([u8; 100]);

struct Count(Arc<AtomicU64>);

#[service(name = "count")]
impl Count {
    #[method(one_way)]
    async fn note(&self, _: View<Note>) {
        self.0.fetch_add(1, Relaxed);
    }
}

pub(crate) fn run(rounds: u32, time: Duration) -> Result<Table, Failure> {
    let title = "Messages of 100 bytes from one node to another";
    let mut table = Table::new("share-rate", title, "deliveries a second", Better::Higher)
        .about("One task sends typed messages over loopback TCP. Both nodes share two threads.")
        .base(ONE_WAY);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    for _ in 0..rounds {
        for (role, name) in [(Role::Main, "chinwag, a topic"), (Role::Chinwag, ONE_WAY)] {
            let rate = runtime.block_on(rate(name == ONE_WAY, time))?;
            table.cell(role, name, "100 B").push(rate);
        }
    }
    Ok(table)
}

async fn rate(is_one_way: bool, time: Duration) -> Result<f64, Failure> {
    let sender = Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
    let seed = sender.local_addr().to_string();
    let receiver = Node::builder(2, "127.0.0.1:0".parse()?).seeds([seed]).start().await?;
    sender.wait_for(|view| view.live() == 2, Duration::from_secs(30)).await?;
    let delivered = Arc::new(AtomicU64::new(0));
    let count = Count(delivered.clone());
    if is_one_way {
        receiver.add_service(count)?;
        let client = CountClient(sender.client(2));
        sender.spawn(async move { while client.note(&Note([7; 100])).await.is_ok() {} });
    } else {
        let topics = receiver.add_extension(TopicsExtension::new()).await?;
        let mut notes = topics.subscribe::<Note>("notes").await?;
        receiver.spawn(async move {
            while let Some(item) = notes.next().await {
                count.0.fetch_add(matches!(item, Item::Message { .. }).into(), Relaxed);
            }
        });
        let topics = sender.add_extension(TopicsExtension::new()).await?;
        topics.ready().await?;
        sender
            .spawn(async move { while topics.publish("notes", &Note([7; 100])).await.is_ok() {} });
    }
    sleep(time / 4).await;
    let (began, before) = (Instant::now(), delivered.load(Relaxed));
    sleep(time).await;
    let rate = (delivered.load(Relaxed) - before) as f64 / began.elapsed().as_secs_f64();
    sender.shutdown().await;
    receiver.shutdown().await;
    Ok(rate)
}
