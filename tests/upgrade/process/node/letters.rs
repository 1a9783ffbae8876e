//! Traffic of a strict service by the macros, whose layouts both ends compare, and one-way
//! messages that are confirmed and begin in order.

use std::collections::BTreeMap;
use std::sync::Mutex;

use chinwag_tokio::{Context, NodeId, Status, View, message, service};

use super::{Outcome, Traffic, Worker};
#[allow(unused_imports, reason = "only the release needs it")]
use crate::Sender as _;

/// Letters in one round.
const COUNT: u32 = 20;

/// The run of a sender, and its round.
type Batch = (u64, u64);

#[message(name = "letter")]
pub struct Letter {
    batch: Batch,
    number: u32,
    text: String,
}

#[message(name = "count", reply = u32)]
pub struct Count(Batch);

/// For each sender and batch, the number of letters that began, or `None` if one was out of order.
#[derive(Default)]
pub struct Postbox(Mutex<BTreeMap<(NodeId, Batch), Option<u32>>>);

#[service(name = "postbox", strict)]
impl Postbox {
    #[method(one_way)]
    async fn take(&self, cx: &Context, letter: View<Letter>) {
        let batch = (letter.batch.0.into(), letter.batch.1.into());
        let mut batches = self.0.lock().expect("a panic ends the process");
        let count = batches.entry((cx.caller().id, batch)).or_insert(Some(0));
        *count = count.filter(|count| letter.number == *count).map(|count| count + 1);
    }

    async fn count(&self, cx: &Context, count: View<Count>) -> u32 {
        let batch = (count.0.0.into(), count.0.1.into());
        let mut batches = self.0.lock().expect("a panic ends the process");
        batches.remove(&(cx.caller().id, batch)).flatten().unwrap_or(0)
    }
}

/// Posts a batch to each member. A peer that leaves or starts may fail it, but a batch that one run
/// has confirmed must have begun whole and in order.
pub async fn post(worker: &Worker, round: u64) -> Outcome {
    let batch = (worker.node.epoch().get(), round);
    for member in worker.node.members().members() {
        let postbox = PostboxClient(worker.node.client(member.id));
        let Ok(count) = post_to(&postbox, batch).await else { continue };
        let view = worker.node.members();
        if view.get(member.id).is_some_and(|now| now.epoch == member.epoch) {
            assert_eq!(count, COUNT, "letters that began in order at {}", member.id);
            worker.met.note(Traffic::Letters, member.id);
        }
    }
    Ok(())
}

async fn post_to(postbox: &PostboxClient, batch: Batch) -> Result<u32, Status> {
    let mut postbox = PostboxClient(postbox.0.sender());
    for number in 0..COUNT {
        // Some are large enough to count against the request budget.
        let text = "l".repeat(if number % 8 == 0 { 50_000 } else { 10 });
        postbox.take(&Letter { batch, number, text }).await?;
    }
    postbox.0.flush().await?;
    Ok(postbox.count(&Count(batch)).await?.to_native())
}
