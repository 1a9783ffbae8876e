//! Streaming calls on connections with low limits for concurrent calls and request bytes.

use std::sync::Arc;

use chinwag::protocol::rpc;
use chinwag::{Bytes, Node, Outgoing, Raw, Status, service};

use crate::Host;
use crate::patient_nodes::start;
use crate::probe::{PATIENCE, builder, patient, sees};
use crate::tools::{Tally, spawn};

#[derive(Clone, Default)]
struct Watches {
    begun: Arc<Tally>,
    gate: Arc<Tally>,
}

#[service(name = "watches")]
impl Watches {
    /// Sends the length of the request, and again once the gate is open.
    #[method(name = "watch", marker = Watch)]
    async fn watch(&self, request: Bytes, mut outgoing: Outgoing<Raw>) -> Result<Raw, Status> {
        self.begun.add();
        let len = len_of(&request);
        drop(request);
        outgoing.send(&len).await?;
        self.gate.reaches(1).await;
        outgoing.send(&len).await?;
        Ok(len)
    }

    /// Answers with the length of the request.
    #[method(name = "weigh", marker = Weigh)]
    async fn weigh(&self, request: Bytes) -> Raw {
        len_of(&request)
    }
}

fn len_of(bytes: &Bytes) -> Raw {
    bytes.len().to_string().into_bytes().into()
}

/// Two nodes that have never called each other, and the second one's service.
async fn pair_with(host: &dyn Host, config: rpc::Config) -> (Node, Node, Watches) {
    let one = start(host, 1, &[]).await;
    let seed = one.advertised_addr().to_string();
    let two = builder(host, 2).cluster("test").config(patient()).seeds([seed]);
    let two = two.rpc(config).start_on(host.runtime()).await.expect("starts");
    let watches = Watches::default();
    two.add_service(watches.clone()).expect("added");
    sees(&one, 1).await;
    (one, two, watches)
}

/// Opens more streams than the peer accepts, before a connection exists and its limit is known.
pub async fn streams_wait_for_room_before_there_is_a_connection(host: &dyn Host) {
    let narrow = rpc::Config { in_flight_max: 3, ..rpc::Config::default() };
    let (one, _two, watches) = pair_with(host, narrow).await;
    watches.gate.add();
    let runtime = host.runtime();
    let many = (1..=50_usize).map(|len| {
        let client = one.client::<Watches>(2).timeout(PATIENCE);
        spawn(&*runtime, async move {
            let mut watch = client.request::<Watch>(&vec![7; len].into()).open().await?;
            let mut chunks = Vec::new();
            while let Some(chunk) = watch.next().await {
                chunks.push(chunk?);
            }
            watch.reply().await.map(|reply| (chunks, reply.body))
        })
    });
    for (at, call) in many.collect::<Vec<_>>().into_iter().enumerate() {
        let len = Bytes::from((at + 1).to_string());
        assert_eq!(call.await, Ok((vec![len.clone(), len.clone()], len)));
    }
}

/// A long-running handler that drops its request returns the credit, so more requests can be sent.
pub async fn a_request_that_was_released_leaves_its_room_to_others(host: &dyn Host) {
    let tight = rpc::Config {
        message_len_max: 100_000,
        // Calls from outside a handler get half of this, far less than the 20 requests below.
        request_budget: 400_000,
        ..rpc::Config::default()
    };
    let (one, _two, watches) = pair_with(host, tight).await;
    let client = one.client::<Watches>(2).timeout(PATIENCE);
    let large = Raw(vec![7; 40_000].into());
    let blob = Bytes::from(vec![8; 20_000]);
    let mut open = Vec::new();
    for count in 1..=20 {
        // Only the last has an attachment, which the context holds until the handler ends.
        let request = client.request::<Watch>(&large);
        let request = if count == 20 { request.attach(blob.clone()) } else { request };
        let mut watch = request.open().await.expect("open");
        assert_eq!(watch.next().await.expect("one").expect("well"), b"40000"[..]);
        open.push(watch);
    }
    assert_eq!(watches.begun.count(), 20);
    watches.gate.add();
    for mut watch in open {
        assert_eq!(watch.next().await.expect("another").expect("well"), b"40000"[..]);
        assert_eq!(watch.reply().await.expect("answered").body, b"40000"[..]);
    }
    for _ in 0..20 {
        assert_eq!(client.call_method::<Weigh>(&large).await.expect("answered"), b"40000"[..]);
    }
}
