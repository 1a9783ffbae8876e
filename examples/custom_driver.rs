//! A custom driver that runs chinwag's core on one thread, with std's sockets and nothing
//! asynchronous. This command joins the cluster of `quickstart --stay`:
//!
//! ```text
//! cargo run --example custom_driver -- 4 127.0.0.1:7004 127.0.0.1:7001 \
//!     --cluster demo --secret target/quickstart.key
//! ```
//!
//! It is a member like any other. It serves the README's greeter, calls the greeter of each member
//! that joins, and leaves when its stdin ends (ctrl-D). One [`Endpoint`] decides whom to dial and
//! which connection to use. Each TCP stream has a [`Connection`], and with a secret a [`Session`].
//!
//! std cannot wait for all sockets at once, so this driver polls them, and dials and look-ups block
//! it. With epoll it would sleep until a socket is ready, or until the earliest `poll_timeout`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use chinwag::messages::call_fingerprint;
use chinwag::protocol::clock::SharedHlc;
use chinwag::protocol::endpoint::{Action, ConnectionId, Endpoint, Output, Report};
use chinwag::protocol::membership::{Destination, Dialed, Local};
use chinwag::protocol::rpc::{self, Body, Connection, Receiver, Request, Side, Transmit};
use chinwag::protocol::seal::Seal;
use chinwag::protocol::time::{Instant, Now, WallTime};
use chinwag::secure::{Ring, Session, Tls};
use chinwag::{Bytes, Code, Config, Epoch, Event, Member, Message, Metadata, Payload};
use chinwag::{Secret, Status, Timestamp, View, message};
use serde_json::json;
use tracing_subscriber::filter::LevelFilter;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

/// How long the driver waits for a datagram before it looks at everything else.
const TURN: Duration = Duration::from_millis(2);
const CLOCK_AHEAD_MAX: Duration = Duration::from_secs(1);
const DIAL_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(clap::Parser)]
struct Args {
    id: u64,
    addr: String,
    seeds: Vec<String>,
    #[arg(long, default_value = "chinwag")]
    cluster: String,
    /// The file with the cluster's secret
    #[arg(long, value_name = "FILE")]
    secret: Option<String>,
}

#[message(name = "hello", reply = String)]
struct Hello {
    name: String,
}

struct Driver {
    endpoint: Endpoint<Ring>,
    streams: BTreeMap<ConnectionId, Stream>,
    tls: Option<Tls>,
    udp: UdpSocket,
}

struct Stream {
    machine: Connection,
    receiver: Receiver,
    /// Bytes from the connection that have not been written to the socket yet.
    unsent: Transmit,
    /// Where to dial and when, until there is a socket.
    dial: Option<(SocketAddr, Instant)>,
    socket: Option<Box<dyn Socket>>,
    /// The member that was called. A closed connection no longer knows its peer.
    callee: Option<u64>,
}

trait Socket: Read + Write {}
impl<T: Read + Write> Socket for T {}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
pub(crate) fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

/// Runs until the node has left or stdout is closed.
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O is a driver's job")]
fn run() -> Result<()> {
    let Args { id, addr, seeds, cluster, secret } = clap::Parser::parse();
    let log = tracing_subscriber::fmt().with_writer(io::stderr).log_internal_errors(false);
    log.with_max_level(LevelFilter::WARN).init();
    warn_of_typos(&cluster, &seeds);
    let stdin = std::thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let start = std::time::Instant::now();
    let clock = || {
        let wall = WallTime::UNIX_EPOCH + std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        Now { mono: Instant::ZERO + start.elapsed(), wall }
    };
    let listener =
        TcpListener::bind(&addr).map_err(|error| format!("cannot listen on {addr}: {error}"))?;
    listener.set_nonblocking(true)?;
    let now = clock();
    let addr = listener.local_addr()?;
    let udp = UdpSocket::bind(addr).map_err(|error| format!("cannot bind UDP {addr}: {error}"))?;
    udp.set_read_timeout(Some(TURN))?;

    // The seed drives all random choices. It only has to differ between nodes.
    let seed = now.wall.as_nanos() ^ id;
    let id = id.into();
    let started = Timestamp::at(now.wall);
    let secret = secret.map(Secret::from_file).transpose()?;
    let seal = secret.as_ref().map(|secret| Seal::new(Ring, &cluster, id, secret.bytes(), started));
    let tls = secret.map(|secret| Tls::new(&cluster, &secret, &[]));
    let local = Local { id, epoch: Epoch::at(now.wall), addr, metadata: Metadata::new() };
    let config = Config { cluster, ..Config::local() };
    let hlc = SharedHlc::new(CLOCK_AHEAD_MAX);
    let endpoint = Endpoint::new(config, local, seal, Arc::new(hlc), seed, now)?;
    let mut driver = Driver { endpoint, streams: BTreeMap::new(), tls, udp };
    driver.endpoint.membership_mut().join(now);
    say("listening", &driver.endpoint.membership().local())?;

    let mut datagram = vec![0; 65_536];
    loop {
        // An error is either the read timeout or about a datagram that was sent earlier.
        let received = driver.udp.recv_from(&mut datagram);
        let now = clock();
        if let Ok((len, from)) = received {
            _ = driver.endpoint.handle_datagram(now, from, &mut datagram[..len]);
        }
        if let Ok((tcp, from)) = listener.accept()
            && let Ok(id) = driver.endpoint.handle_accepted(now, from, |_| None)
        {
            driver.open(now, id, Side::Acceptor).socket =
                socket(tcp, Side::Acceptor, driver.tls.as_ref());
        }
        // Handle input before timeouts, or a pause of this node would make its peers look silent.
        for (&id, stream) in &mut driver.streams {
            stream.read(now, id, &mut driver.endpoint)?;
        }
        let last_received = |id| Some(driver.streams.get(&id)?.machine.last_received());
        driver.endpoint.handle_timeout(now, last_received);
        if driver.endpoint.poll_lookup() {
            let found = seeds.iter().filter_map(|seed| seed.to_socket_addrs().ok()).flatten();
            driver.endpoint.handle_report(now, Report::Seeds(found.collect()));
        }
        if stdin.is_finished() {
            driver.endpoint.membership_mut().leave(now);
        }
        while let Some(event) = driver.endpoint.poll_event() {
            event.member().map(|member| say(event.name(), member)).transpose()?;
            match event {
                Event::Joined(member) => driver.greet(now, &member)?,
                Event::LeaveCompleted { .. } => return Ok(()),
                _ => {}
            }
        }
        driver.carry_out(now)?;
        driver.streams.values_mut().for_each(|stream| stream.write(now));
        driver.streams.retain(|_, it| !it.machine.is_closed() || it.machine.has_events());
    }
}

/// Logs the warnings about settings that a `Node` would log. The core itself logs nothing.
fn warn_of_typos(cluster: &str, seeds: &[String]) {
    if let Some(warning) = chinwag::text::cluster_warning(cluster) {
        tracing::warn!("{warning}");
    }
    for seed in seeds {
        if let Err(error) = seed.to_socket_addrs() {
            tracing::warn!("cannot resolve the seed {seed:?}: {error}");
        }
    }
}

impl Driver {
    /// Does what the endpoint asks for, and makes the dials whose backoff is over.
    fn carry_out(&mut self, now: Now) -> Result<()> {
        let mut buf = Vec::new();
        while let Some(output) = self.endpoint.poll_output(now, &mut buf) {
            let mut report = None;
            match output {
                // A failed send counts as packet loss.
                Output::Datagram(to) => _ = self.udp.send_to(&buf, to),
                Output::Gossip(id, to) => {
                    let stream = self.streams.get_mut(&id);
                    let is_lost = stream.is_none_or(|it| it.machine.gossip(now, &buf).is_err());
                    report = is_lost.then_some(Report::Undelivered(to));
                }
                Output::Action(Action::Dial { id, to, not_before, .. }) => {
                    self.open(now, id, Side::Dialer).dial = Some((to.addr, not_before));
                }
                Output::Action(Action::Close(id, how)) => {
                    self.streams.entry(id).and_modify(|it| how.apply(now, &mut it.machine));
                }
                Output::Probe(to) => {
                    report = Some(Report::Probed(to, dial(to).err().unwrap_or(Dialed::Connected)));
                }
                Output::Random => report = Some(Report::Random(*Secret::generate()?.bytes())),
                Output::Action(Action::Route(..)) | Output::Unsealed => {}
            }
            if let Some(report) = report {
                self.endpoint.handle_report(now, report);
            }
        }
        for stream in self.streams.values_mut() {
            let Some((to, _)) = stream.dial.take_if(|(_, at)| *at <= now.mono) else { continue };
            match dial(to) {
                Ok(tcp) => stream.socket = socket(tcp, Side::Dialer, self.tls.as_ref()),
                Err(Dialed::Refused) => self.endpoint.handle_report(now, Report::Refused(to)),
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn open(&mut self, now: Now, id: ConnectionId, side: Side) -> &mut Stream {
        let (machine, receiver) = self.endpoint.membership().connection(side, Arc::default(), now);
        let unsent = Transmit::new();
        let stream = Stream { machine, receiver, unsent, dial: None, socket: None, callee: None };
        self.streams.entry(id).or_insert(stream)
    }

    /// Calls the member's greeter. The call waits in its connection until that is dialled.
    fn greet(&mut self, now: Now, member: &Member) -> Result<()> {
        let to = Destination::new(member.addr, Some(member.id));
        let Ok(id) = self.endpoint.connect(now, to) else { return Ok(()) };
        self.carry_out(now)?;
        let body = encode(&Hello { name: "custom driver".into() })?;
        let request = Request::new("greeter", Hello::NAME, call_fingerprint::<Hello>(), body);
        if let Some(stream) = self.streams.get_mut(&id) {
            // It fails only if the connection is ending. A greeting is not worth a second try.
            let is_sent = stream.machine.request(now, request).is_ok();
            stream.callee = is_sent.then_some(member.id.get());
        }
        Ok(())
    }
}

impl Stream {
    /// Reads, and acts on the events of the machine.
    fn read(&mut self, now: Now, id: ConnectionId, endpoint: &mut Endpoint<Ring>) -> Result<()> {
        match self.socket.as_mut().map(|socket| socket.read(self.receiver.buffer())) {
            Some(Ok(len @ 1..)) => self.machine.handle_received(now, &mut self.receiver, len),
            Some(Ok(0)) => {
                endpoint.handle_end_of_stream(now, id);
                self.machine.handle_closed(now);
            }
            Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
            None if self.dial.is_some() => {}
            _ => self.machine.handle_closed(now),
        }
        self.machine.handle_timeout(now);
        while let Some(event) = self.machine.poll_event() {
            endpoint.handle_connection(now, id, &event);
            match event {
                rpc::Event::Request { id, method_id, body, .. } => {
                    let answer = serve(&self.machine, method_id, body);
                    // It fails only if the caller has given up.
                    _ = self.machine.respond(now, id, answer);
                }
                rpc::Event::Response { result, held, .. } => {
                    let text = result.and_then(|body| View::<String>::new(body).map_err(failed));
                    let text = text.map_or_else(|status| status.to_string(), |it| it.to_string());
                    let line = json!({"event": "reply", "id": self.callee, "text": text});
                    writeln!(io::stdout(), "{line}")?;
                    self.machine.release(now, held);
                }
                rpc::Event::Chunk { held, .. } => self.machine.release(now, held),
                _ => {}
            }
        }
        Ok(())
    }

    /// Writes as much as the socket accepts. The next read detects a failed socket.
    fn write(&mut self, now: Now) {
        if let Some(socket) = &mut self.socket {
            while !self.unsent.is_empty() || self.machine.poll_transmit(now, &mut self.unsent) > 0 {
                let slices: Vec<_> = self.unsent.slices().map(IoSlice::new).collect();
                let Ok(len @ 1..) = socket.write_vectored(&slices) else { break };
                self.unsent.advance(len);
            }
            _ = socket.flush();
        }
        // The bodies that were sent are freed here.
        drop(self.machine.take_trash());
    }
}

/// The one service of this node.
fn serve(machine: &Connection, method_id: u16, body: Bytes) -> Result<Body<'static>, Status> {
    let name = machine.method(method_id);
    let Some(name) = name.filter(|it| it.service == "greeter" && it.method == Hello::NAME) else {
        return Err(Status::new(Code::UnknownService, "no service here but `greeter`"));
    };
    let own = call_fingerprint::<Hello>();
    let mut differing = own.layouts().differing(machine.method_layouts(method_id));
    if name.fingerprint.get() != own.get() || differing.next().is_some() {
        return Err(Status::new(Code::SchemaMismatch, "the caller has other types for `hello`"));
    }
    encode(&format!("Hello, {}!", View::<Hello>::new(body).map_err(failed)?.name))
}

fn encode(value: &impl Payload) -> Result<Body<'static>, Status> {
    Ok(Body::Owned(Bytes::from_owner(rkyv::to_bytes(value).map_err(failed)?)))
}

fn failed(error: impl Error) -> Status {
    Status::new(Code::Internal, error.to_string())
}

/// Configures the stream, and wraps it in TLS if the cluster has a secret.
fn socket(tcp: TcpStream, side: Side, tls: Option<&Tls>) -> Option<Box<dyn Socket>> {
    tcp.set_nonblocking(true).and_then(|()| tcp.set_nodelay(true)).ok()?;
    Some(match (tls, side) {
        (None, _) => Box::new(tcp),
        (Some(tls), Side::Dialer) => Box::new(Session::over(tls.dial().ok()?, tcp)),
        (Some(tls), Side::Acceptor) => Box::new(Session::over(tls.accept(), tcp)),
    })
}

/// Connects to `addr`. A refusal has its own error, as only it shows that no node runs there.
fn dial(addr: SocketAddr) -> Result<TcpStream, Dialed> {
    TcpStream::connect_timeout(&addr, DIAL_TIMEOUT).map_err(|error| {
        if error.kind() == ErrorKind::ConnectionRefused { Dialed::Refused } else { Dialed::Failed }
    })
}

/// Prints an event in the format of `agent --json`.
fn say(event: &str, Member { id, epoch, addr, .. }: &Member) -> io::Result<()> {
    let line = json!({"event": event, "id": id.get(), "epoch": epoch.get(), "addr": addr});
    writeln!(io::stdout(), "{line}")
}
