//! [`Sink`]: the service that receives the bodies of a burst, and uses them as the plan says.

use std::sync::{Arc, Mutex};

use chinwag::{Bytes, Client, Context, Incoming, NodeRuntime, Outgoing, Raw, Status, service};
use chinwag_sim::secs;
use futures_lite::future::{or, yield_now};
use futures_util::{Stream, StreamExt};
use tokio::sync::Semaphore;

use super::plan::{Handling, Plan};
use crate::FAR;
use crate::worker::zeros;

/// The node to which node 2 forwards.
const LAST: u64 = 3;

/// Clones share their count and their bodies.
#[derive(Clone)]
pub(super) struct Sink {
    plan: Plan,
    /// Has a permit for each body that has reached its last node.
    arrived: Arc<Semaphore>,
    kept: Arc<Mutex<Vec<Bytes>>>,
}

#[service(name = "sink")]
impl Sink {
    #[method(name = "call")]
    pub(super) async fn call(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        match self.next_hop(cx) {
            Some(next) => next.call(&Raw(body)).await.map(drop),
            None => self.take_in_handler(cx, body),
        }
    }

    #[method(name = "message", one_way)]
    pub(super) async fn message(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        match self.next_hop(cx) {
            Some(next) => next.message(&Raw(body)).await,
            None => self.take_in_handler(cx, body),
        }
    }

    #[method(name = "upload")]
    pub(super) async fn upload(&self, cx: &Context, chunks: Incoming<Raw>) -> Result<(), Status> {
        self.receive(cx, chunks).await
    }

    #[method(name = "upload large", chunk_len_max = 1 << 20)]
    pub(super) async fn upload_large(
        &self,
        cx: &Context,
        chunks: Incoming<Raw>,
    ) -> Result<(), Status> {
        self.receive(cx, chunks).await
    }

    #[method(name = "download")]
    pub(super) async fn download(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        self.send_chunks(&mut chunks).await
    }

    #[method(name = "download large", chunk_len_max = 1 << 20)]
    pub(super) async fn download_large(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        self.send_chunks(&mut chunks).await
    }
}

impl Sink {
    pub(super) fn new(plan: Plan) -> Self {
        Self { plan, arrived: Arc::new(Semaphore::new(0)), kept: Arc::default() }
    }

    /// Waits until all bodies of a burst have reached their last node.
    pub(super) async fn burst_arrived(&self) {
        let count = u32::try_from(self.plan.count()).expect("a burst has 24 MB at most");
        self.arrived.acquire_many(count).await.expect("it is never closed").forget();
    }

    /// Counts a body that has reached its last node, and keeps it unless the plan only reads it.
    pub(super) fn take(&self, body: Bytes) {
        assert_eq!(body.len(), self.plan.len);
        if self.plan.handling != Handling::Read {
            self.kept.lock().expect("no panic").push(body);
        }
        self.arrived.add_permits(1);
    }

    /// Reads a stream to its end, and passes each chunk to `take`.
    pub(super) async fn read_all(
        &self,
        runtime: &NodeRuntime,
        mut chunks: impl Stream<Item = Result<Bytes, Status>> + Unpin,
        take: impl Fn(Bytes) -> Result<(), Status>,
    ) -> Result<(), Status> {
        while let Some(chunk) = chunks.next().await {
            take(chunk?)?;
            if self.plan.handling != Handling::Batch {
                continue;
            }

            while let Some(chunk) = next_arrived(&mut chunks).await {
                take(chunk?)?;
            }
            runtime.sleep(self.plan.sync_time()).await;
        }
        Ok(())
    }

    /// Sends one caller's chunks of a burst.
    pub(super) async fn send_chunks(&self, chunks: &mut Outgoing<Raw>) -> Result<(), Status> {
        for _ in 0..self.plan.rounds() {
            chunks.send(&zeros(self.plan.len)).await?;
        }
        Ok(())
    }

    /// Returns whether the chunks exceed a stream's default limit.
    pub(super) fn has_large_chunks(&self) -> bool {
        self.plan.len > 64 << 10
    }

    /// Opens an upload, sends its chunks with `send`, and waits for the handler's reply.
    pub(super) async fn upload_with(
        &self,
        client: &SinkClient<Client<Self>>,
        send: impl AsyncFnOnce(&mut Outgoing<Raw>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        if self.has_large_chunks() {
            let (mut chunks, reader) = client.upload_large().await?.split();
            send(&mut chunks).await?;
            chunks.finish();
            reader.reply().await.map(drop)
        } else {
            let (mut chunks, reader) = client.upload().await?.split();
            send(&mut chunks).await?;
            chunks.finish();
            reader.reply().await.map(drop)
        }
    }

    fn next_hop(&self, cx: &Context) -> Option<SinkClient<Client<Self>>> {
        let is_relay = self.plan.handling == Handling::Forward && cx.runtime().id().get() != LAST;
        is_relay.then(|| SinkClient(cx.client(LAST).timeout(FAR)))
    }

    fn take_in_handler(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        if self.plan.handling != Handling::Spawn {
            self.take(body);
            return Ok(());
        }

        let runtime = cx.runtime();
        let sink = self.clone();
        cx.runtime().spawn(async move {
            sink.take(body.clone());
            runtime.sleep(secs(60)).await;
            drop(body);
        });
        Ok(())
    }

    async fn receive(&self, cx: &Context, mut chunks: Incoming<Raw>) -> Result<(), Status> {
        if self.plan.handling == Handling::SpawnStream {
            cx.runtime().spawn(self.clone().read_after_the_handler(chunks));
            return Ok(());
        }

        if let Some(next) = self.next_hop(cx) {
            let forward = async |onward: &mut Outgoing<Raw>| {
                while let Some(chunk) = chunks.next().await {
                    onward.send(&Raw(chunk?)).await?;
                }
                Ok(())
            };
            return self.upload_with(&next, forward).await;
        }

        self.read_all(&cx.runtime(), chunks, |chunk| self.take_in_handler(cx, chunk)).await
    }

    /// Reads a stream whose handler has returned. It must be whole, or end with an error.
    async fn read_after_the_handler(self, mut chunks: Incoming<Raw>) {
        let mut count = 0;
        let is_whole = loop {
            match chunks.next().await {
                Some(Ok(_)) => count += 1,
                Some(Err(_)) => break false,
                None => break true,
            }
        };

        let rounds = self.plan.rounds();
        assert!(!is_whole || count == rounds, "{count} of {rounds} chunks seem to be all");
        self.arrived.add_permits(rounds);
    }
}

/// Returns the next chunk if it has arrived. A stream also yields now and then although it has
/// one, so this polls twice.
async fn next_arrived<S: Stream + Unpin>(chunks: &mut S) -> Option<S::Item> {
    let after_a_yield = async {
        yield_now().await;
        None
    };
    or(chunks.next(), after_a_yield).await
}
