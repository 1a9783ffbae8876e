//! A driver for chinwag's core on mio. It serves the README's greeter, calls the greeter of each
//! member that joins, and leaves when its stdin ends (ctrl-D). Encryption needs chinwag's feature
//! `secure`. To join `quickstart --stay`, run this example with the arguments
//! `4 127.0.0.1:7004 127.0.0.1:7001 --cluster demo --secret target/quickstart.key`.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, ToSocketAddrs as _};
use std::sync::mpsc;
use std::{collections::BTreeMap, error::Error, process::ExitCode, sync::LazyLock};

use chinwag::cluster::{Epoch, Metadata};
use chinwag::messages::Message;
use chinwag::protocol::membership::{Dialed, Local};
use chinwag::protocol::stack::{Call, Event, Output, PeerRequest, SocketId, Stack};
use chinwag::protocol::time::{Instant, Now, WallTime};
use chinwag::protocol::{clock::SharedHlc, endpoint::Endpoint, rpc, seal::Seal};
use chinwag::rkyv::{self, rancor::BoxedError};
use chinwag::secure::{Ring, Session, Tls};
use chinwag::{Bytes, Code, Config, Member, NodeId, Secret, Status};
use chinwag::{Timestamp, View, message, messages::call_fingerprint};
use mio::net::{TcpListener, TcpStream, UdpSocket};
use mio::{Events, Interest, Poll, Token, Waker};
use serde_json::json;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;
type Node = Stack<Ring>;

#[derive(clap::Parser)]
struct Args {
    id: u64,
    addr: String,
    seeds: Vec<String>,
    #[arg(long, default_value = "chinwag")]
    cluster: String,
    #[arg(long, value_name = "FILE", help = "The file with the cluster's secret")]
    secret: Option<String>,
}

#[message(name = "hello", reply = String)]
struct Hello {
    name: String,
}

pub(crate) fn main() -> ExitCode {
    let Err(error) = run(clap::Parser::parse()) else { return ExitCode::SUCCESS };
    _ = writeln!(io::stderr(), "error: {error}");
    ExitCode::FAILURE
}

#[expect(clippy::disallowed_methods, reason = "mio cannot wait for stdin or a name server")]
fn run(Args { id, addr, seeds, cluster, secret }: Args) -> Result<()> {
    chinwag_examples::warnings::start(&cluster, &seeds);
    let cannot_listen = |why| format!("cannot listen on {addr}: {why}");
    let listener = std::net::TcpListener::bind(&addr).map_err(cannot_listen)?;
    listener.set_nonblocking(true)?;
    let mut listener = TcpListener::from_std(listener);
    let addr = listener.local_addr()?;
    let mut udp = UdpSocket::bind(addr).map_err(|why| format!("cannot bind UDP {addr}: {why}"))?;
    let mut poll = Poll::new()?;
    let other = Token(usize::MAX); // a stream's token is its `SocketId`
    poll.registry().register(&mut listener, other, Interest::READABLE)?;
    poll.registry().register(&mut udp, other, Interest::READABLE)?;

    let waker: &Waker = Box::leak(Box::new(Waker::new(poll.registry(), other)?));
    let (hang_up, has_hung_up) = mpsc::channel();
    let wait_for_end = || io::copy(&mut io::stdin(), &mut io::sink());
    std::thread::spawn(move || hang_up.send(wait_for_end()).map(|()| waker.wake()));

    let (look_up, look_ups) = mpsc::sync_channel(1);
    let (answer, answers) = mpsc::channel();
    std::thread::spawn(move || resolve(&seeds, &look_ups, &answer, waker));

    let id = NodeId::new(id);
    let wall = now().wall;
    let secret = secret.map(Secret::from_file).transpose()?;
    let tls = secret.as_ref().map(|secret| Tls::new(&cluster, secret, &[]));
    let seal = secret.map(|key| Seal::new(Ring, &cluster, id, key.bytes(), Timestamp::at(wall)));
    let local = Local { id, epoch: Epoch::at(wall), addr, metadata: Metadata::new() };
    let config = Config { cluster, ..Config::local() };
    let clock = SharedHlc::new(std::time::Duration::from_secs(1)).into(); // how far peers may lead
    let endpoint = Endpoint::new(config, local, seal, clock, wall.as_nanos() ^ id.get(), now())?;
    let mut node = Stack::with_endpoint(endpoint, rpc::Config::default(), now())?;
    say("listening", &node.membership().local())?;
    let mut streams = BTreeMap::<SocketId, Stream>::new();
    let mut callees = BTreeMap::new();
    let mut ready = Events::with_capacity(1_024);
    let mut buf = vec![0; 65_536];
    loop {
        let wait = node.poll_timeout().map(|deadline| deadline.since(now().mono));
        _ = poll.poll(&mut ready, wait); // a signal only ends the wait early

        let now = now();
        while let Some((len, from)) = next(|| udp.recv_from(&mut buf)) {
            _ = node.handle_datagram(now, from, &mut buf[..len]);
        }
        while let Some((tcp, from)) = next(|| listener.accept()) {
            let Ok(id) = node.handle_accepted(now, from) else { continue };
            streams.insert(id, Stream::new(&poll, id, tcp, tls.as_ref().map(Tls::accept))?);
        }
        for id in ready.iter().map(|event| SocketId(event.token().0 as u64)) {
            streams.entry(id).and_modify(|ready| ready.handle_ready(now, &mut node, id, &mut buf));
        }
        for addrs in answers.try_iter() {
            node.handle_seeds(now, &addrs);
        }
        node.handle_timeout(now);
        if has_hung_up.try_recv().is_ok() {
            node.leave(now);
        }

        while let Some(output) = node.poll_output(now) {
            match output {
                Output::Datagram(to, datagram) => _ = udp.send_to(&datagram, to),
                Output::Dial(id, to) => match TcpStream::connect(to) {
                    Ok(tcp) => {
                        let session = tls.as_ref().map(Tls::dial).transpose()?;
                        streams.insert(id, Stream::new(&poll, id, tcp, session)?);
                    }
                    Err(error) => node.handle_dialed(now, id, outcome(&error)),
                },
                Output::Write(id) => _ = streams.get_mut(&id).map(|s| s.write(now, &mut node, id)),
                Output::Shutdown(id) => _ = streams.get_mut(&id).map(Stream::shut_down),
                Output::Close(id) => _ = streams.remove(&id),
                Output::LookUp => _ = look_up.try_send(()), // a queued look-up answers this one too
                Output::Random => node.handle_random(now, Secret::generate()?.bytes()),
                Output::Event(Event::Membership(event)) => {
                    event.member().map(|member| say(event.name(), member)).transpose()?;
                    let chinwag::Event::Joined(Member { id, .. }) = event else { continue };
                    callees.extend(greet(now, &mut node, id).map(|call| (call, id.get())));
                }
                Output::Event(Event::Request(call, got)) => _ = node.respond(now, call, serve(got)),
                Output::Event(Event::Response { call, result, .. }) => {
                    let text = result.and_then(|body| View::<String>::new(body).map_err(failed));
                    let text = text.map_or_else(|error| error.to_string(), |text| text.to_string());
                    let line = json!({"event": "reply", "id": callees.remove(&call), "text": text});
                    writeln!(io::stdout(), "{line}")?;
                }
                Output::Event(_) | Output::Verify(..) => {} // `Verify` is for certificates
                Output::Exit => return Ok(()),
            }
        }
    }
}

/// Answers each look-up with the seeds' addresses. A name that fails keeps its earlier ones.
fn resolve(
    seeds: &[String],
    look_ups: &mpsc::Receiver<()>,
    answer: &mpsc::Sender<Vec<SocketAddr>>,
    waker: &Waker,
) {
    let mut known = vec![Vec::new(); seeds.len()];
    for () in look_ups {
        for (seed, addrs) in seeds.iter().zip(&mut known) {
            if let Ok(found) = seed.to_socket_addrs() {
                *addrs = found.collect();
            }
        }
        _ = answer.send(known.concat());
        _ = waker.wake();
    }
}

/// Returns the next datagram or connection. It skips errors that concern only one peer, because mio
/// reports a socket again only after `WouldBlock`. The next turn retries after any other error.
fn next<T>(mut take: impl FnMut() -> io::Result<T>) -> Option<T> {
    use ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    loop {
        match take().map_err(|error| error.kind()) {
            Err(ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted) => {}
            taken => return taken.ok(),
        }
    }
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it is the driver's job")]
fn now() -> Now {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    let wall = WallTime::UNIX_EPOCH + std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Now { mono: Instant::ZERO + START.elapsed(), wall }
}

struct Stream {
    tcp: TcpStream,
    tls: Option<Session>,
    is_connected: bool,
    is_closing: bool,
}

impl Stream {
    fn new(poll: &Poll, id: SocketId, mut tcp: TcpStream, tls: Option<Session>) -> Result<Self> {
        let interest = Interest::READABLE | Interest::WRITABLE;
        poll.registry().register(&mut tcp, Token(id.0.try_into()?), interest)?;
        Ok(Self { tcp, tls, is_connected: false, is_closing: false })
    }

    /// Reports the end of a dial. Then reads until `WouldBlock`, as mio requires, and writes.
    fn handle_ready(&mut self, now: Now, node: &mut Node, id: SocketId, buf: &mut [u8]) {
        if !self.is_connected {
            match self.tcp.take_error() {
                Ok(Some(error)) | Err(error) => {
                    return node.handle_dialed(now, id, outcome(&error));
                }
                Ok(None) if self.tcp.peer_addr().is_err() => return, // not connected yet
                Ok(None) => self.is_connected = true,
            }
            _ = self.tcp.set_nodelay(true); // Windows refuses this while the stream connects
            node.handle_dialed(now, id, Dialed::Connected); // ignored if the stream was accepted
        }
        loop {
            let read = match &mut self.tls {
                Some(session) => Session::over(session, &self.tcp).read(buf),
                None => self.tcp.read(buf),
            };
            match read.map_err(|error| error.kind()) {
                Ok(0) | Err(ErrorKind::UnexpectedEof) => return node.handle_end_of_stream(now, id),
                Ok(len) => node.handle_received(now, id, &buf[..len]),
                Err(ErrorKind::WouldBlock) => return self.write(now, node, id),
                Err(ErrorKind::Interrupted) => {}
                Err(_) => return node.handle_error(now, id),
            }
        }
    }

    fn write(&mut self, now: Now, node: &mut Node, id: SocketId) {
        let Some(unsent) = node.unsent(id) else { return self.flush() };
        let slices: Vec<_> = unsent.slices().map(IoSlice::new).collect();
        let written = match &mut self.tls {
            Some(session) if session.is_handshaking() => return, // the reads complete it
            Some(session) => Session::over(session, &self.tcp).write_vectored(&slices),
            None => self.tcp.write_vectored(&slices),
        };
        match written {
            Ok(len) => node.handle_written(now, id, len),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => node.handle_error(now, id),
        }
    }

    fn shut_down(&mut self) {
        self.tls.iter_mut().for_each(Session::close);
        self.is_closing = true;
        self.flush();
    }

    /// Writes the bytes that TLS has kept back, and only then closes the sending half.
    fn flush(&mut self) {
        let is_flushed = self.tls.as_mut().is_none_or(|tls| tls.write_tls(&mut self.tcp).is_ok());
        if is_flushed && std::mem::take(&mut self.is_closing) {
            _ = self.tcp.shutdown(Shutdown::Write);
        }
    }
}

fn outcome(error: &io::Error) -> Dialed {
    if error.kind() == ErrorKind::ConnectionRefused { Dialed::Refused } else { Dialed::Failed }
}

fn greet(now: Now, node: &mut Node, to: NodeId) -> Result<Call> {
    let body = rkyv::to_bytes::<BoxedError>(&Hello { name: "custom driver".into() })?;
    let fingerprint = call_fingerprint::<Hello>();
    let request = rpc::Request::new("greeter", Hello::NAME, fingerprint, body[..].into());
    Ok(node.call(now, to, request)?)
}

fn serve(request: PeerRequest) -> Result<rpc::Body<'static>, Status> {
    let rpc::MethodName { service, method, fingerprint: theirs } = request.method();
    if (service, method) != ("greeter", Hello::NAME) {
        return Err(Status::new(Code::UnknownService, "no service here but `greeter`"));
    }
    let own = call_fingerprint::<Hello>();
    if own.get() != theirs.get() || own.layouts().differing(theirs.layouts()).next().is_some() {
        return Err(Status::new(Code::SchemaMismatch, "the caller has other types for `hello`"));
    }
    let reply = format!("Hello, {}!", View::<Hello>::new(request.body).map_err(failed)?.name);
    Ok(Bytes::from_owner(rkyv::to_bytes::<BoxedError>(&reply).map_err(failed)?).into())
}

fn failed(error: impl Error) -> Status {
    Status::new(Code::Internal, error.to_string())
}

/// Prints an event in the format of `agent --json`.
fn say(event: &str, Member { id, epoch, addr, .. }: &Member) -> io::Result<()> {
    let line = json!({"event": event, "id": id.get(), "epoch": epoch.get(), "addr": addr});
    writeln!(io::stdout(), "{line}")
}
