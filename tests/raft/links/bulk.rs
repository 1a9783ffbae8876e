//! Streams of another service, which fill the links of a group.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use chinwag::messages::{Cbor, Layouts, Method, Never, Streaming};
use chinwag::server::{Methods, StreamHandler};
use chinwag::{Bytes, Client, Context, Incoming, Node, Outgoing, Raw, Service, Status};
use chinwag_sim::millis;

/// The streams on each link. The window of one stream alone would not fill the socket's buffer.
const STREAMS: u32 = 4;

/// The service that discards the streams.
pub(crate) struct Sink;

struct Upload;

impl Service for Sink {
    const NAME: &'static str = "sink";

    fn methods(methods: &mut Methods<Self>) {
        methods.add_stream::<Upload>();
    }
}

impl Method for Upload {
    type Request = Cbor<()>;
    type Reply = Cbor<()>;
    const NAME: &'static str = "upload";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Upload {
    type In = Raw;
    type Out = Never;
}

impl StreamHandler<Upload> for Sink {
    async fn handle(
        &self,
        _: &Context,
        _: Cbor<()>,
        mut incoming: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<Cbor<()>, Status> {
        while incoming.next().await.transpose()?.is_some() {}
        Ok(Cbor::new(()))
    }
}

/// Streams from `node` to the [`Sink`] of the node `to` as fast as it can, while `is_on`.
pub(crate) fn flood(node: &Node, to: u64, is_on: &Arc<AtomicBool>) {
    for _ in 0..STREAMS {
        pour(node, to, is_on);
    }
}

/// Does the same as [`flood`], with one stream.
pub(super) fn pour(node: &Node, to: u64, is_on: &Arc<AtomicBool>) {
    let client = node.client(to).without_timeout();
    let runtime = node.runtime();
    let is_on = is_on.clone();
    node.spawn(async move {
        loop {
            if is_on.load(SeqCst) {
                let _the_peer_may_be_down = upload(&client, &is_on).await;
            }
            runtime.sleep(millis(500)).await;
        }
    });
}

async fn upload(client: &Client<Sink>, is_on: &AtomicBool) -> Result<(), Status> {
    let chunk = Bytes::from(vec![0; Upload::CHUNK_LEN_MAX as usize]);
    let mut call = client.request::<Upload>(&Cbor::new(())).open().await?;
    while is_on.load(SeqCst) {
        call.send(&Raw(chunk.clone())).await?;
    }
    Ok(())
}
