//! The service for the streaming cases, with a method for each kind of stream.

use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chinwag::{
    Client, Code, Context, Incoming, Node, Outgoing, Raw, Status, View, message, service,
};

use crate::Host;
use crate::patient_nodes::cluster;
use crate::probe::{PATIENCE, Probe};
use crate::tools::Tally;

/// Client-streaming: the sum of what is sent, times the factor.
#[message(name = "sum", reply = u64, incoming = u64)]
pub(crate) struct Sum {
    pub(crate) times: u64,
}

/// Server-streaming: sends `to` raw chunks of `chunk_len` bytes, and ends as `then` says.
#[message(name = "count", reply = String, outgoing = Raw)]
#[derive(Clone, Copy)]
pub(crate) struct Count {
    pub(crate) to: u64,
    pub(crate) chunk_len: u32,
    pub(crate) then: Then,
}

#[message]
#[derive(Clone, Copy, PartialEq, Eq)]
#[rkyv(compare(PartialEq))]
pub(crate) enum Then {
    Answer,
    Fail,
    Panic,
    Hang,
}

/// Bidirectional: echoes up to `chunks_max` chunks, with their attachments.
#[message(name = "repeat", reply = u64, incoming = Raw, outgoing = Raw, chunk_len_max = 1 << 20)]
pub(crate) struct Repeat {
    pub(crate) chunks_max: u64,
}

/// Client-streaming: reads one chunk for each increment of the gate.
#[message(name = "swallow", reply = u64, incoming = Raw)]
pub(crate) struct Swallow;

/// Unary: returns the request's attachments with the reply.
#[message(name = "carry", reply = u64)]
pub(crate) struct Carry;

#[derive(Clone, Default)]
pub(crate) struct Flows {
    /// Handlers that have begun.
    pub(crate) begun: Arc<Tally>,
    /// Handlers that have finished or been dropped.
    pub(crate) gone: Arc<Tally>,
    /// Chunks that handlers have sent.
    pub(crate) sent: Arc<AtomicUsize>,
    /// The number of chunks that the handler of [`Swallow`] may read.
    pub(crate) gate: Arc<Tally>,
}

impl Flows {
    /// Counts a handler as begun, and as gone once the returned guard is dropped.
    fn begin(&self) -> impl Drop {
        self.begun.add();
        DropGuard::new(self.gone.clone(), |gone| gone.add())
    }
}

#[service(name = "flows")]
impl Flows {
    async fn sum(&self, sum: View<Sum>, mut incoming: Incoming<u64>) -> Result<u64, Status> {
        let _gone = self.begin();
        let mut total = 0;
        while let Some(number) = incoming.next().await {
            total += number?.to_native();
        }
        Ok(total * sum.times.to_native())
    }

    async fn count(
        &self,
        cx: &Context,
        count: View<Count>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<String, Status> {
        let _gone = self.begin();
        for number in 0..count.to.to_native() {
            let mut chunk = number.to_le_bytes().to_vec();
            chunk.resize(count.chunk_len.to_native() as usize, 0);
            outgoing.send(&chunk.into()).await?;
            self.sent.fetch_add(1, Ordering::SeqCst);
        }
        let too_large = |error| Status::new(Code::TooLarge, format!("{error}"));
        cx.set_header("trailer", b"at the end").map_err(too_large)?;
        if count.then == Then::Panic {
            panic!("on purpose");
        }
        if count.then == Then::Hang {
            std::future::pending::<()>().await;
        }
        if count.then == Then::Fail {
            return Err(Status::new(Code::AppError, "enough"));
        }
        Ok(format!("{} chunks", count.to))
    }

    async fn repeat(
        &self,
        repeat: View<Repeat>,
        mut incoming: Incoming<Raw>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<u64, Status> {
        let _gone = self.begin();
        let mut count = 0;
        while count < repeat.chunks_max.to_native() {
            let Some(chunk) = incoming.next_with().await else { break };
            let chunk = chunk?;
            outgoing.send_with(&Raw(chunk.body), &chunk.attachments).await?;
            count += 1;
        }
        Ok(count)
    }

    async fn swallow(&self, _: View<Swallow>, mut incoming: Incoming<Raw>) -> Result<u64, Status> {
        let _gone = self.begin();
        let mut count = 0;
        loop {
            self.gate.reaches(count + 1).await;
            match incoming.next().await {
                Some(chunk) => drop(chunk?),
                None => return Ok(count as u64),
            }
            count += 1;
        }
    }

    async fn carry(&self, cx: &Context, _: View<Carry>) -> u64 {
        cx.attachments().iter().for_each(|bytes| cx.attach(bytes.clone()));
        cx.attachments().iter().map(|bytes| bytes.len() as u64).sum()
    }
}

pub(crate) async fn pair(host: &dyn Host) -> (Vec<(Node, Probe)>, [Flows; 2]) {
    let nodes = cluster(host, 2).await;
    let flows = [Flows::default(), Flows::default()];
    for ((node, _), flows) in nodes.iter().zip(&flows) {
        node.add_service(flows.clone()).expect("added");
    }
    (nodes, flows)
}

/// Starts two nodes. Returns them with a remote and a local client, each paired with its service.
pub(crate) async fn clients(host: &dyn Host) -> (Vec<(Node, Probe)>, Vec<(Client<Flows>, Flows)>) {
    let (nodes, [here, there]) = pair(host).await;
    let client = |id: u64| nodes[0].0.client::<Flows>(id).timeout(PATIENCE);
    let clients = vec![(client(2), there), (client(1), here)];
    (nodes, clients)
}
