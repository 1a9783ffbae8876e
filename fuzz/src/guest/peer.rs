//! [`Peer`]: the sender of the frames, which connects again whenever a node has closed.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::task::{Context, Poll, Waker};

use chinwag::Node;
use chinwag::fuzzing::Encryption;
use chinwag::runtime::Stream;
use chinwag::security::Certificates;
use chinwag_sim::World;

use super::frames::Forger;
use crate::forge::CLUSTER;
use crate::input::Input;

/// The host after those of the nodes.
const HOST: u32 = 2;

pub(super) struct Peer<'a> {
    world: &'a World,
    nodes: &'a [Node],
    encryption: Encryption,
    forger: Forger,
    stream: Option<Box<dyn Stream>>,
}

impl<'a> Peer<'a> {
    pub(super) fn new(world: &'a World, own: Certificates, id: u64, nodes: &'a [Node]) -> Self {
        let encryption = Encryption::of_guest(world.runtime(HOST), CLUSTER, own);
        let encryption = encryption.expect("the files are good");
        Self { world, nodes, encryption, forger: Forger::new(id, nodes), stream: None }
    }

    /// Sends one frame, after a hello if there is no connection. Sometimes closes instead.
    pub(super) async fn step(&mut self, input: &mut Input<'_>) {
        let mut bytes = Vec::new();
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let node = &self.nodes[input.below(self.nodes.len())];
                bytes = self.forger.greeting(input);
                self.connect(node).await
            }
        };

        let Some(frame) = self.forger.frame(input, self.nodes[0].now()) else { return };
        bytes.extend(frame);
        if write(&mut *stream, &bytes).await.is_ok() && is_open(&mut *stream) {
            self.stream = Some(stream);
        }
    }

    async fn connect(&self, node: &Node) -> Box<dyn Stream> {
        let stream = self.world.runtime(HOST).connect(node.advertised_addr()).await;
        self.encryption.dial(stream.expect("the node listens")).expect("TLS starts")
    }
}

async fn write(stream: &mut dyn Stream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let len = poll_fn(|cx| stream.poll_write_vectored(cx, &[IoSlice::new(bytes)])).await?;
        bytes = &bytes[len..];
    }
    poll_fn(|cx| stream.poll_flush(cx)).await
}

/// Discards the bytes that have arrived, and returns whether the stream goes on.
fn is_open(stream: &mut dyn Stream) -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        match stream.poll_read(&mut cx, &mut [0; 4_096]) {
            Poll::Pending => return true,
            Poll::Ready(Ok(1..)) => {}
            Poll::Ready(_) => return false,
        }
    }
}
