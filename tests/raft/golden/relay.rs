//! [`Relay`]: records the bytes of the calls between two replicas.
//!
//! An interceptor sees no bodies, and a node has only one service of each name. So one replica
//! runs as shard 0 and the other without a number, and a relay takes the free name on each node:
//!
//! ```text
//!                     node 1                node 2
//!   "shapes"          replica  ~~~~~~~~~~>  relay
//!                        ^                    v
//!   "shapes shards"    relay   <~~~~~~~~~~  replica
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::codec::{CodecError, Encoded};
use chinwag::messages::{Codec, Layouts, Method, Never, Received, Streaming};
use chinwag::server::{Handler, Methods, StreamHandler};
use chinwag::{Bytes, Client, Context, Incoming, Outgoing, Raw, Service, Status};

/// The recorded lines of each method. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Transcript(Arc<Mutex<BTreeMap<&'static str, String>>>);

impl Transcript {
    pub(super) fn of(&self, method: &str) -> String {
        self.0.lock().expect("whole").get(method).cloned().unwrap_or_default()
    }

    fn add(&self, method: &'static str, label: &str, bytes: &[u8]) {
        self.0.lock().expect("whole").entry(method).or_default().push_str(&line(label, bytes));
    }

    /// Leaves out appends without a command, because their number depends on timing.
    fn add_call(&self, method: &'static str, request: &[u8], reply: &[u8]) {
        let has_command = request.windows(6).any(|bytes| bytes == b"Normal");
        if has_command || !method.starts_with("append") {
            self.add(method, "request", request);
            self.add(method, "reply", reply);
        }
    }
}

/// Returns a line of a golden file.
pub(super) fn line(label: &str, bytes: &[u8]) -> String {
    format!("{label}: {}\n", bytes.escape_ascii())
}

/// A service that passes each call to the replica on its own node. `AS` says whether the relay has
/// the name for shards, and `TO` whether the replica has.
pub(super) struct Relay<const AS: bool, const TO: bool>(pub(super) Transcript);

impl<const AS: bool, const TO: bool> Relay<AS, TO> {
    fn replica(cx: &Context) -> Client<Relay<TO, AS>> {
        let node = cx.node().expect("it runs");
        let mut client = node.client(node.id());
        if TO {
            client = client.header("raft shard", &[0; 8]).expect("it fits");
        }
        for (key, value) in cx.headers().iter() {
            client = client.header(key, value).expect("it fits");
        }
        client
    }
}

impl<const AS: bool, const TO: bool> Service for Relay<AS, TO> {
    const NAME: &'static str = if AS { "shapes shards" } else { "shapes" };

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Probe>().add::<Write>().add::<Read>().add::<Append>();
        methods.add::<AppendVerbatim>().add_stream::<Install>();
    }
}

/// A codec that has the layout of CBOR, and leaves the bytes as they are.
enum Unparsed {}

type Cbor = Encoded<Bytes, Unparsed>;

impl Codec<Bytes> for Unparsed {
    const NAME: &'static str = "CBOR";

    fn encode(bytes: &Bytes) -> Result<Vec<u8>, CodecError> {
        Ok(bytes.to_vec())
    }

    fn decode(bytes: Bytes) -> Result<Bytes, CodecError> {
        Ok(bytes)
    }
}

macro_rules! relayed {
    ($($method:ident $name:literal: $request:ty;)*) => {$(
        struct $method;

        impl Method for $method {
            type Request = $request;
            type Reply = Cbor;
            const NAME: &'static str = $name;
            const LAYOUTS: Layouts = Layouts::NONE;
        }

        impl<const AS: bool, const TO: bool> Handler<$method> for Relay<AS, TO> {
            async fn handle(&self, cx: &Context, body: Received<$request>) -> Result<Cbor, Status> {
                let reply = Self::replica(cx).call_method::<$method>(&body.clone().into()).await?;
                self.0.add_call($name, &body, &reply);
                Ok(reply)
            }
        }
    )*};
}

relayed! {
    Probe "probe": Cbor;
    Write "write": Cbor;
    Read "read": Cbor;
    Append "append": Cbor;
    AppendVerbatim "append verbatim": Raw;
}

struct Install;

impl Method for Install {
    type Request = Cbor;
    type Reply = Cbor;
    const NAME: &'static str = "install snapshot";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Install {
    type In = Raw;
    type Out = Never;
}

impl<const AS: bool, const TO: bool> StreamHandler<Install> for Relay<AS, TO> {
    async fn handle(
        &self,
        cx: &Context,
        request: Cbor,
        mut chunks: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<Cbor, Status> {
        let mut call = Self::replica(cx).request::<Install>(&request).open().await?;
        let mut data = Vec::new();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            data.extend_from_slice(&chunk);
            call.send(&Raw(chunk)).await?;
        }
        let reply = call.reply().await?.body;
        for (key, value) in cx.headers().iter() {
            self.0.add(Install::NAME, key, value);
        }
        self.0.add(Install::NAME, "data", &data);
        self.0.add_call(Install::NAME, &request, &reply);
        Ok(reply)
    }
}
