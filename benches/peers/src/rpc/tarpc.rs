//! [`Tarpc`]: tarpc 0.38 with bincode, each request handled in a task of its own as its examples
//! do.

use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use chinwag::Runtime;
use chinwag_benches::rpc::balanced::Order;
use chinwag_benches::rpc::{Caller, Setup, Tls, Wire};
use futures_lite::StreamExt;
use serde::{Deserialize, Serialize};
use tarpc::serde_transport::Transport;
use tarpc::server::{BaseChannel, Channel};
use tarpc::tokio_serde::formats::Bincode;
use tarpc::{client, context};
use tokio::net::{TcpListener, TcpStream};

use super::{ID, NAME};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Msg {
    id: u64,
    name: String,
    body: Bytes,
}

#[tarpc::service]
trait Echo {
    async fn echo(msg: Msg) -> Msg;
}

#[derive(Clone)]
struct Server;

impl Echo for Server {
    async fn echo(self, _: context::Context, msg: Msg) -> Msg {
        msg
    }
}

pub(crate) struct Tarpc {
    clients: Vec<EchoClient>,
}

impl Setup for Tarpc {
    type Caller = TarpcCaller;

    async fn start(_: Arc<dyn Runtime>, connections: usize) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let addr = listener.local_addr().expect("bound");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).expect("a socket");
                let channel =
                    BaseChannel::with_defaults(Transport::from((stream, Bincode::default())));
                tokio::spawn(channel.execute(Server.serve()).for_each(|handler| {
                    tokio::spawn(handler);
                }));
            }
        });
        let mut clients = Vec::new();
        for _ in 0..connections {
            let stream = TcpStream::connect(addr).await.expect("it listens");
            stream.set_nodelay(true).expect("a socket");
            let transport = Transport::from((stream, Bincode::default()));
            clients.push(EchoClient::new(client::Config::default(), transport).spawn());
        }
        Self { clients }
    }

    fn caller(&self, connection: usize, size: usize) -> TarpcCaller {
        let message = Msg { id: ID, name: NAME.into(), body: vec![7; size].into() };
        TarpcCaller { client: self.clients[connection].clone(), message }
    }
}

#[derive(Clone)]
pub(crate) struct TarpcCaller {
    client: EchoClient,
    message: Msg,
}

impl Caller for TarpcCaller {
    async fn call(&mut self) {
        let answer =
            self.client.echo(context::current(), self.message.clone()).await.expect("echoed");
        assert!(answer.id == ID && answer.body.len() == self.message.body.len());
    }
}

/// The [`Server`] with a handler that yields once.
#[derive(Clone)]
struct WaitingServer;

impl Echo for WaitingServer {
    async fn echo(self, _: context::Context, msg: Msg) -> Msg {
        futures_lite::future::yield_now().await;
        msg
    }
}

/// Waiting servers behind TLS, whose clients take turns.
pub(crate) struct TarpcTaught(Arc<[EchoClient]>);

impl Setup for TarpcTaught {
    type Caller = CallerInTurn;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        let wire = Tls::new(&*runtime);
        let mut clients = Vec::new();
        for _ in 0..connections {
            let [near, far] = connect(&wire).await;
            let channel = BaseChannel::with_defaults(Transport::from((far, Bincode::default())));
            tokio::spawn(channel.execute(WaitingServer.serve()).for_each(|handler| {
                tokio::spawn(handler);
            }));
            let transport = Transport::from((near, Bincode::default()));
            clients.push(EchoClient::new(client::Config::default(), transport).spawn());
        }
        Self(clients.into())
    }

    fn caller(&self, _: usize, size: usize) -> CallerInTurn {
        let message = Msg { id: ID, name: NAME.into(), body: vec![7; size].into() };
        CallerInTurn { clients: self.0.clone(), calls: Arc::default(), message }
    }
}

#[derive(Clone)]
pub(crate) struct CallerInTurn {
    clients: Arc<[EchoClient]>,
    /// The number of calls that all callers have made.
    calls: Arc<AtomicUsize>,
    message: Msg,
}

impl Caller for CallerInTurn {
    async fn call(&mut self) {
        let client = &self.clients[self.calls.fetch_add(1, Relaxed) % self.clients.len()];
        let answer = client.echo(context::current(), self.message.clone()).await.expect("echoed");
        assert!(answer.id == ID && answer.body.len() == self.message.body.len());
    }
}

#[tarpc::service]
trait Shop {
    async fn order(order: Order) -> Order;
}

#[derive(Clone)]
struct ShopServer;

impl Shop for ShopServer {
    async fn order(self, _: context::Context, order: Order) -> Order {
        futures_lite::future::yield_now().await;
        order
    }
}

/// Servers of orders behind the transport `W`, whose clients take turns.
pub(crate) struct TarpcShops<W>(Arc<[ShopClient]>, PhantomData<W>);

impl<W: Wire> Setup for TarpcShops<W> {
    type Caller = Customer;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        let wire = W::new(&*runtime);
        let mut clients = Vec::new();
        for _ in 0..connections {
            let [near, far] = connect(&wire).await;
            let channel = BaseChannel::with_defaults(Transport::from((far, Bincode::default())));
            tokio::spawn(channel.execute(ShopServer.serve()).for_each(|handler| {
                tokio::spawn(handler);
            }));
            let transport = Transport::from((near, Bincode::default()));
            clients.push(ShopClient::new(client::Config::default(), transport).spawn());
        }
        Self(clients.into(), PhantomData)
    }

    fn caller(&self, _: usize, size: usize) -> Customer {
        Customer { shops: self.0.clone(), calls: Arc::default(), order: Order::new(size) }
    }
}

#[derive(Clone)]
pub(crate) struct Customer {
    shops: Arc<[ShopClient]>,
    calls: Arc<AtomicUsize>,
    order: Order,
}

impl Caller for Customer {
    async fn call(&mut self) {
        let shop = &self.shops[self.calls.fetch_add(1, Relaxed) % self.shops.len()];
        let reply = shop.order(context::current(), self.order.clone()).await.expect("echoed");
        assert_eq!(reply.items.len(), self.order.items.len());
    }
}

/// Opens a loopback connection behind `wire`, and returns both ends, the dialler's first.
pub(super) async fn connect<W: Wire>(wire: &W) -> [W::Stream; 2] {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    let dialled = TcpStream::connect(listener.local_addr().expect("bound"));
    let (dialled, (accepted, _)) =
        tokio::try_join!(dialled, listener.accept()).expect("it listens");

    for stream in [&dialled, &accepted] {
        stream.set_nodelay(true).expect("a socket");
    }
    wire.open(dialled, accepted).await
}
