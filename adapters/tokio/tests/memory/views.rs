//! A kept view is sent without a copy. The receiver's runtime stands still meanwhile, so only the
//! sender allocates.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use chinwag_conformance::probe::sees;
use chinwag_conformance::tools::{Tally, eventually};
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::{ByView, Status, View, message, service};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

use crate::common::{ALLOCATED, MIB, runtime, start, turn};

/// The number of messages of each kind. Each has 1 MiB.
const COUNT: usize = 8;

#[message(name = "put")]
struct Text(String);

/// The place at which handlers wait before they reply.
struct Gate {
    permits: Semaphore,
    waiting: Tally,
    passed: Tally,
}

struct Texts {
    kept: View<Text>,
    gate: Arc<Gate>,
}

#[service(name = "texts")]
impl Texts {
    async fn put(&self, _: View<Text>) {}

    #[method(name = "get")]
    async fn get(&self) -> Result<View<Text>, Status> {
        self.gate.waiting.add();
        let _permit = self.gate.permits.acquire().await;
        self.gate.passed.add();
        Ok(self.kept.clone())
    }
}

/// Two connected nodes. The receiver runs only inside `paused.block_on`.
struct Pair {
    sender: Node,
    receiver: Node,
    kept: View<Text>,
    gate: Arc<Gate>,
    running: Runtime,
    paused: Runtime,
}

impl Pair {
    fn start() -> Self {
        let running = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let running = running.expect("a runtime");
        let paused = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (sender, _) = running.block_on(start(1, &[]));
        let (receiver, _) = paused.block_on(start(2, &[&sender]));

        let kept = View::of(&Text("a".repeat(MIB))).expect("encoded");
        let gate = Arc::new(Gate {
            permits: Semaphore::new(0),
            waiting: Tally::default(),
            passed: Tally::default(),
        });
        for node in [&sender, &receiver] {
            let texts = Texts { kept: kept.clone(), gate: gate.clone() };
            node.add_service(texts).expect("added");
        }

        paused.block_on(async {
            sees(&sender, 1).await;
            sees(&receiver, 1).await;
            sender.client::<Texts>(2).call(&Text(String::new())).await.expect("answered");
        });
        Self { sender, receiver, kept, gate, running, paused }
    }
}

/// Polls `call` once, which queues its request.
async fn begin(call: impl Future) {
    let mut call = pin!(call);
    assert!(poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx).is_pending())).await);
}

/// Returns the most bytes that were allocated at once during `work`.
fn growth(work: impl FnOnce()) -> usize {
    let before = ALLOCATED.current_usage();
    ALLOCATED.reset_peak_usage();
    work();
    ALLOCATED.peak_usage().saturating_sub(before)
}

#[test]
fn requests_from_a_kept_view_allocate_no_copy() {
    let _turn = turn();
    let Pair { sender, kept, running, .. } = &Pair::start();
    let client = sender.client::<Texts>(2);
    let balanced = sender.balanced::<Texts>();
    let fan_out = sender.fan_out::<Texts>([2]);

    let grown = growth(|| {
        running.block_on(async {
            for _ in 0..COUNT {
                begin(client.by_view().call(kept)).await;
                begin(balanced.by_view().call(kept)).await;
                fan_out.by_view().request::<Text>(kept).begin().expect("begun").detach();
                client.by_view().one_way(kept).expect("accepted");
            }
        });
    });
    assert!(grown < MIB / 2, "{grown} bytes");

    let value = Text("a".repeat(MIB));
    let grown = growth(|| (0..COUNT).for_each(|_| client.one_way(&value).expect("accepted")));
    assert!(grown > MIB, "values take only {grown} bytes");
}

#[test]
fn replies_from_a_kept_view_allocate_no_copy() {
    let _turn = turn();
    let Pair { receiver, gate, running, paused, .. } = &Pair::start();
    let client = TextsClient(receiver.client(1));

    let mut calls = Vec::from_iter((0..COUNT).map(|_| Box::pin(client.get())));
    paused.block_on(async {
        for call in &mut calls {
            begin(call).await;
        }
        eventually(&*runtime(), || gate.waiting.count() == COUNT).await;
    });

    let grown = growth(|| {
        gate.permits.add_permits(COUNT);
        running.block_on(async { eventually(&*runtime(), || gate.passed.count() == COUNT).await });
    });
    assert!(grown < MIB / 2, "{grown} bytes");

    for call in calls {
        assert_eq!(paused.block_on(call).expect("answered").0.len(), MIB);
    }
}
