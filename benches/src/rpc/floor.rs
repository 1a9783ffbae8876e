//! [`Floor`]: a minimal implementation of multiplexed calls on tokio. It is the baseline for
//! chinwag's figures.
//!
//! ```text
//!   caller --locks--> [queue] --> client task --> [u32 length][u32 id][body].. --> server task
//!   caller <--wakes-- [slots] <-- client task <-- [u32 length][u32 id][body].. <-- server task
//! ```
//!
//! Each end of a connection is one task, which reads and writes. Callers lock the client's state,
//! append their frames and leave their wakers in slots. The server answers where it reads. There
//! are no channels, deadlines, limits or cancellations, and a small message needs no buffer of its
//! own.

mod client;
mod frames;
mod wire;
mod work;

use std::io;
use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use chinwag::Runtime;
use tokio::net::{TcpListener, TcpStream};

use self::client::Client;
use self::frames::{Out, Reader};
pub use self::wire::{Plain, Tls, Wire};
pub(super) use self::work::Echoed;
use self::work::{RkyvBytes, RkyvVec, Scratch, Work};
use super::contender::{Caller, Setup};

pub(super) type Floor = FloorWith<RkyvBytes, Plain>;
pub(super) type FloorRaw = FloorWith<Bytes, Plain>;
pub(super) type FloorVec = FloorWith<RkyvVec, Plain>;
pub(super) type FloorTls = FloorWith<RkyvBytes, Tls>;

/// The floor with messages `M`, over `W`.
pub(super) struct FloorWith<M, W> {
    runtime: Arc<dyn Runtime>,
    clients: Vec<Arc<Client>>,
    kind: PhantomData<(M, W)>,
}

impl<M: Work, W: Wire> Setup for FloorWith<M, W> {
    type Caller = FloorCaller<M>;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let (addr, wire) = (listener.local_addr().expect("bound"), W::new(&*runtime));
        let mut clients = Vec::new();
        for _ in 0..connections {
            let dialled = TcpStream::connect(addr).await.expect("it listens");
            let (accepted, _) = listener.accept().await.expect("it was dialled");
            dialled.set_nodelay(true).and(accepted.set_nodelay(true)).expect("sockets");
            let [dialled, accepted] = wire.open(dialled, accepted).await;
            tokio::spawn(serve::<M, W>(accepted));
            let client = Arc::new(Client::default());
            tokio::spawn(client.clone().drive::<W>(dialled));
            clients.push(client);
        }
        Self { runtime, clients, kind: PhantomData }
    }

    fn caller(&self, connection: usize, size: usize) -> FloorCaller<M> {
        let client = self.clients[connection].clone();
        FloorCaller { client, message: M::new(&self.runtime, size), scratch: Scratch::new() }
    }
}

#[derive(Clone)]
pub(super) struct FloorCaller<M> {
    client: Arc<Client>,
    message: M,
    scratch: Scratch,
}

impl<M: Work> Caller for FloorCaller<M> {
    async fn call(&mut self) {
        let answer = self.client.call(self.message.request(&mut self.scratch)).await;
        self.message.check(&answer);
    }
}

/// Answers all requests of one read with one write.
async fn serve<M: Work, W: Wire>(mut stream: W::Stream) -> io::Result<()> {
    let (mut reader, mut out, mut scratch) = (Reader::default(), Out::default(), Scratch::new());
    loop {
        std::future::poll_fn(|cx| reader.poll_fill::<W>(cx, &mut stream)).await?;
        while let Some((id, request)) = reader.next() {
            out.push(id, M::handle(request, &mut scratch));
        }
        std::future::poll_fn(|cx| out.poll_write(cx, &mut stream)).await?;
    }
}
