//! A queued message does not keep a large buffer alive, such as the request that it came from.

use std::sync::Arc;

use chinwag_conformance::probe::sees;
use chinwag_conformance::tools::Tally;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::{Bytes, Context, Incoming, Outgoing, Raw, Status, service};

use crate::common::{ALLOCATED, KIB, MIB, alone, start};

/// The number of received messages, each with 1 MiB.
const COUNT: usize = 40;

/// The message in which the relay, node 2, gets its bytes from node 1.
#[derive(Clone, Copy, Debug)]
enum Source {
    Request,
    OneWay,
    Reply,
    UploadedChunk,
    DownloadedChunk,
}

/// The part of that message that the relay forwards.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// The body with this length, which is sent beside an attachment of 1 MiB.
    Body(usize),
    /// The first bytes of a body of 1 MiB, which is sent beside an empty attachment.
    Slice(usize),
}

/// The way in which the relay forwards it.
#[derive(Clone, Copy, Debug)]
enum Way {
    Message,
    Attachment,
    /// A message that a task sends after the handler has ended.
    LaterMessage,
}

/// Clones share their count.
#[derive(Clone)]
struct Relay {
    part: Part,
    way: Way,
    large: Bytes,
    forwarded: Arc<Tally>,
}

#[service(name = "relay")]
impl Relay {
    #[method(name = "forward")]
    async fn forward(&self, cx: &Context, body: Bytes) {
        self.queue(&cx.node().expect("running"), &body);
    }

    #[method(name = "upload", chunk_len_max = 2 << 20)]
    async fn upload(&self, cx: &Context, mut chunks: Incoming<Raw>) -> Result<(), Status> {
        while let Some(chunk) = chunks.next().await {
            self.queue(&cx.node().expect("running"), &chunk?);
        }
        Ok(())
    }

    #[method(name = "get")]
    async fn get(&self, cx: &Context) -> Raw {
        let (body, attachment) = self.message();
        cx.attach(attachment);
        body
    }

    #[method(name = "download", chunk_len_max = 2 << 20)]
    async fn download(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        let (body, attachment) = self.message();
        chunks.send_with(&body, &[attachment]).await
    }

    /// Never ends, so that the later messages stay in their sender's queue.
    #[method(name = "stall", one_way, serial)]
    async fn stall(&self, _: Bytes) {
        std::future::pending::<()>().await;
    }

    #[method(name = "note", one_way)]
    async fn note(&self, _: Vec<u8>) {}
}

impl Relay {
    fn new(part: Part, way: Way) -> Self {
        Self { part, way, large: vec![7; MIB].into(), forwarded: Arc::default() }
    }

    /// Returns the body and the attachment that the relay gets.
    fn message(&self) -> (Raw, Bytes) {
        match self.part {
            Part::Body(len) => (Raw(self.large.slice(..len)), self.large.clone()),
            Part::Slice(_) => (Raw(self.large.clone()), Bytes::new()),
        }
    }

    /// Brings one message from `origin` to `relay`, which forwards its part.
    async fn pass(&self, source: Source, origin: &Node, relay: &Node) -> Result<(), Status> {
        let to_relay = RelayClient(origin.client(2));
        let to_origin = RelayClient(relay.client(1));
        let (body, attachment) = self.message();
        let request = to_relay.0.request::<RelayForward>(&body).attach(attachment.clone());

        match source {
            Source::Request => _ = request.send().await?,
            Source::OneWay => request.send_one_way()?,
            Source::Reply => self.queue(relay, &to_origin.get().await?),
            Source::UploadedChunk => {
                let mut call = to_relay.upload().await?;
                call.send_with(&body, &[attachment]).await?;
                call.reply().await?;
            }
            Source::DownloadedChunk => {
                let mut call = to_origin.download().await?;
                self.queue(relay, &call.next().await.expect("a chunk")?);
            }
        }
        Ok(())
    }

    /// Queues the part of a received `body` for node 3.
    fn queue(&self, node: &Node, body: &Bytes) {
        let (Part::Body(len) | Part::Slice(len)) = self.part;
        let part = Raw(body.slice(..len));
        let stuck = node.client::<Self>(3);
        let Self { way, forwarded, .. } = self.clone();

        let send = move || {
            let empty = Raw::default();
            let request = match way {
                Way::Message | Way::LaterMessage => stuck.request::<RelayStall>(&part),
                Way::Attachment => stuck.request::<RelayStall>(&empty).attach(part.0),
            };
            request.send_one_way().expect("accepted");
            forwarded.add();
        };
        match way {
            Way::Message | Way::Attachment => send(),
            Way::LaterMessage => node.spawn(async move { send() }),
        }
    }
}

/// Returns the bytes that stay allocated after the relay has forwarded `COUNT` parts.
async fn growth(source: Source, service: Relay) -> usize {
    let (origin, _) = start(1, &[]).await;
    let (relay, _) = start(2, &[&origin]).await;
    let (stuck, _) = start(3, &[&origin]).await;
    for node in [&origin, &relay, &stuck] {
        node.add_service(service.clone()).expect("added");
        sees(node, 2).await;
    }

    let before = ALLOCATED.current_usage();
    for count in 1..=COUNT {
        service.pass(source, &origin, &relay).await.expect("passed");
        service.forwarded.reaches(count).await;
    }
    let grown = ALLOCATED.current_usage().saturating_sub(before);

    for node in [origin, relay, stuck] {
        node.shutdown().await;
    }
    grown
}

/// §5.12.4.
#[test]
fn a_queue_for_a_stuck_member_holds_no_more_than_the_parts_in_it() {
    use Source::{DownloadedChunk, OneWay, Reply, Request, UploadedChunk};

    alone(async {
        for source in [Request, OneWay, Reply, UploadedChunk, DownloadedChunk] {
            for part in [Part::Body(100), Part::Body(10_000), Part::Slice(20 * KIB)] {
                for way in [Way::Message, Way::Attachment, Way::LaterMessage] {
                    let grown = growth(source, Relay::new(part, way)).await;
                    assert!(grown < 10 * MIB, "{grown} bytes for {source:?}, {part:?} as {way:?}");
                }
            }
        }
    });
}

#[test]
fn small_messages_for_a_stuck_member_hold_nothing_of_those_encoded_between_them() {
    alone(async {
        let (sender, _) = start(1, &[]).await;
        let (healthy, _) = start(2, &[&sender]).await;
        let (stuck, _) = start(3, &[&sender]).await;
        for node in [&sender, &healthy, &stuck] {
            node.add_service(Relay::new(Part::Body(0), Way::Message)).expect("added");
            sees(node, 2).await;
        }
        let mut healthy = RelayClient(sender.client(2).sender());
        let stuck = RelayClient(sender.client(3));
        for _ in 0..2 {
            stuck.stall(&Raw::default()).await.expect("accepted");
        }

        let before = ALLOCATED.current_usage();
        for _ in 0..2_000 {
            stuck.note(vec![7; 100]).await.expect("accepted");
            healthy.note(vec![7; 6_000]).await.expect("accepted");
        }
        healthy.0.flush().await.expect("all have begun");

        let grown = ALLOCATED.current_usage().saturating_sub(before);
        assert!(grown < 6 * MIB, "{grown} bytes");
    });
}
