use std::collections::BTreeMap;
use std::iter::from_fn;

use chinwag::NodeId;
use chinwag::cluster::Epoch;
use chinwag::messages::{Body, Received};
use chinwag::monitoring::Gauge;

use super::backlog::{Backlog, SharedRecord, WhenFull};
use super::inbox::Queued;
use super::wire::{Added, Record, Request, Update};
use super::*;
use crate::limits::TOPICS_MAX;
use crate::mesh::protocol::{Detached, Effects, Run, Sink};

const RUN: Run = Run { id: NodeId::new(2), epoch: Epoch::new(1) };

/// Returns a chunk as its receiver gets it.
fn sent<B: Body>(chunk: &B) -> Received<B> {
    received::<B>(body::encode(chunk).expect("encoded"))
}

fn received<B: Body>(bytes: Bytes) -> Received<B> {
    assert!(bytes.len() <= 64 * 1024, "a chunk has {} bytes", bytes.len());
    body::decode::<B>(bytes).expect("decoded")
}

/// A publisher and the subscribers of another node.
struct Pair(Publisher, Subscribers, Effects);

impl Pair {
    fn new() -> Self {
        let terms = Terms { len_max: QUEUE_LEN_DEFAULT, ..Terms::default() };
        let mut source = Publisher::new(LAG_LEN_DEFAULT);
        let mut sink = Subscribers::new(terms, Absent::default(), Gauge::default());
        source.attach(RUN, TaskWaker::default());
        sink.attach(RUN, TaskWaker::default());
        Self(source, sink, Effects::default())
    }

    fn subscribe(&mut self, topic: &str) -> Result<subscribers::InboxId, SubscribeError> {
        self.1.add(topic.into(), 0, TaskWaker::default(), &mut self.2)
    }

    fn publish(&mut self, bytes: &[u8]) {
        let message = Publication { topic: "t", layout: 0, bytes };
        self.0.push(message, WhenFull::Wait, &mut self.2).expect("there is space");
    }

    fn send_requests(&mut self) {
        while let Some(request) = self.1.poll_request(RUN) {
            self.0.handle_request(RUN, &sent(&request), &mut self.2).expect("accepted");
        }
    }

    fn send_updates(&mut self) {
        while let Some(update) = self.0.poll_update(RUN, &mut self.2) {
            self.1.handle_update(RUN, &received::<Update>(update), &mut self.2).expect("accepted");
        }
    }
}

#[test]
fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
    crate::mesh::check_layouts::<Messages>("src/topics/service.layouts")
}

#[test]
fn every_mix_of_lengths_fits_its_chunks() {
    let longest = "n".repeat(TOPIC_LEN_MAX);
    for lens in [&[0][..], &[1], &[MESSAGE_LEN_MAX], &[3_000, MESSAGE_LEN_MAX, 1]] {
        for topics in [&[""][..], &["123456789", &longest]] {
            let mut backlog = Backlog::default();
            let mut count = 0;
            for (len, topic) in lens.iter().cycle().zip(topics.iter().cycle()) {
                let message = Publication { topic, layout: 0, bytes: &vec![0; *len] };
                backlog.push(SharedRecord::new(message.into(), WhenFull::Wait));
                if backlog.len(WhenFull::Wait) > 140_000 {
                    break;
                }
            }
            while let Some(update) = backlog.pop_chunk() {
                count += received::<Update>(update).records.len();
            }
            assert!(count > 1 && backlog.len(WhenFull::Wait) == 0, "{lens:?}");
        }
    }
}

#[test]
fn a_hundred_members_share_one_copy_of_a_burst() {
    let mut source = Publisher::new(LAG_LEN_DEFAULT);
    let effects = &mut Effects::default();
    let runs: Vec<_> = (0..100).map(|id| Run { id: NodeId::new(id), ..RUN }).collect();
    let added = vec![Added { number: 1, topic: "t".into() }];
    let request = sent(&Request { dropped: Vec::new(), added, is_complete: true });
    for run in &runs {
        source.attach(*run, TaskWaker::default());
        source.handle_request(*run, &request, effects).expect("accepted");
        source.poll_update(*run, effects).expect("the confirmation");
    }
    for _ in 0..1_000 {
        let message = Publication { topic: "t", layout: 0, bytes: &[7; 1_000] };
        source.push(message, WhenFull::Wait, effects).expect("there is space");
    }
    let mut chunks = Vec::new();
    runs.iter().for_each(|run| chunks.extend(from_fn(|| source.poll_update(*run, effects))));
    let buffers: BTreeMap<_, _> = chunks.iter().map(|it| (it.as_ptr(), it.len())).collect();
    assert!(chunks.iter().map(Bytes::len).sum::<usize>() > 100_000_000);
    assert!(buffers.values().sum::<usize>() < 1_100_000);
}

#[test]
fn a_new_subscription_gets_no_message_that_was_sent_for_an_earlier_one() {
    let mut pair = Pair::new();
    let earlier = pair.subscribe("t").unwrap();
    pair.send_requests();
    pair.send_updates();
    pair.publish(b"on its way");
    pair.1.remove(earlier, &mut pair.2);
    pair.send_requests();
    pair.publish(b"never sent");
    let later = pair.subscribe("t").unwrap();
    pair.send_requests();
    pair.publish(b"first");
    pair.send_updates();
    let first = pair.1.inbox(later).unwrap().pop();
    assert!(matches!(first, Some(Queued::Batch(batch)) if batch.bytes == "first"));
}

#[test]
#[ignore = "slow"]
fn both_ends_keep_to_the_limit_of_topics() {
    let mut pair = Pair::new();
    let ids: Vec<_> = (0..TOPICS_MAX).map(|at| pair.subscribe(&at.to_string()).unwrap()).collect();
    assert_eq!(pair.subscribe("more").err(), Some(SubscribeError::TooManyTopics));
    pair.subscribe("7").expect("it is no further topic");
    pair.send_requests();
    pair.1.remove(ids[0], &mut pair.2);
    pair.subscribe("instead").expect("there is room again");
    pair.send_requests();
    pair.send_updates();
    assert!(pair.0.has_begun(RUN) && pair.1.is_current(RUN));
    let added = vec![Added { number: u64::MAX, topic: "more".into() }];
    let request = sent(&Request { dropped: Vec::new(), added, is_complete: true });
    assert!(pair.0.handle_request(RUN, &request, &mut pair.2).is_err());
}

#[test]
fn lengths_that_do_not_fit_their_bytes_are_refused() {
    let mut pair = Pair::new();
    pair.subscribe("t").unwrap();
    pair.send_requests();
    pair.send_updates();
    for lens in [vec![], vec![1, 16], vec![u32::MAX, 21]] {
        let record = Record::Messages { topic: "t".into(), layout: 0, lens, bytes: vec![0; 20] };
        let update = sent(&Update { records: vec![record] });
        assert!(pair.1.handle_update(RUN, &update, &mut pair.2).is_err());
    }
}

#[tokio::test]
async fn only_the_latest_forgotten_publishers_are_kept() {
    let node = chinwag_tokio::Node::builder(0, ([127, 0, 0, 1], 0).into()).start().await.unwrap();
    let run = |number| Run { id: NodeId::new(number), epoch: Epoch::new(number) };
    let mut table = Absent::default();
    let last = absent::FORGOTTEN_MAX as u64 + 1;
    for gaps in [absent::FORGOTTEN_MAX + 1, 0] {
        (1..=last).for_each(|number| table.handle_detached(run(number), Detached::Gone));
        assert_eq!(table.review(&node.members(), node.now(), |_| false).len(), gaps);
    }
    assert_eq!([1, 2, last].map(|number| table.handle_return(run(number))), [false, true, true]);
}
