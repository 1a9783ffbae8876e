use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use chinwag::protocol::membership::Event::Joined;
use chinwag::protocol::membership::{Config, Dialed};
use chinwag::protocol::rpc::{Fingerprint, Request};
use chinwag::protocol::stack::{Event, Output, SocketId, Stack};
use chinwag::protocol::time::{Instant, Now, WallTime};

fn now() -> Now {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    let wall = WallTime::UNIX_EPOCH + std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Now { mono: Instant::ZERO + START.elapsed(), wall }
}

fn run(id: u64, addr: &str, seeds: &[SocketAddr]) -> Result<(), Box<dyn std::error::Error>> {
    let listener = TcpListener::bind(addr)?;
    let udp = UdpSocket::bind(listener.local_addr()?)?;
    listener.set_nonblocking(true).and(udp.set_nonblocking(true))?;
    let random = now().wall.as_nanos() ^ id;
    let mut stack = Stack::new(id, udp.local_addr()?, Config::lan(), random, now())?;
    let mut streams = BTreeMap::new();
    let mut buf = vec![0; 65_536];

    loop {
        let now = now();
        while let Ok((len, from)) = udp.recv_from(&mut buf) {
            _ = stack.handle_datagram(now, from, &mut buf[..len]);
        }
        while let Ok((tcp, from)) = listener.accept() {
            let Ok(tcp) = configure(tcp) else { continue };
            let Ok(socket) = stack.handle_accepted(now, from) else { continue };
            streams.insert(socket, tcp);
        }
        for (&socket, tcp) in &mut streams {
            match tcp.read(&mut buf) {
                Ok(0) => stack.handle_end_of_stream(now, socket),
                Ok(len) => stack.handle_received(now, socket, &buf[..len]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => stack.handle_error(now, socket),
            }
            write(&mut stack, now, socket, tcp);
        }
        stack.handle_timeout(now);

        while let Some(output) = stack.poll_output(now) {
            match output {
                Output::Datagram(to, datagram) => _ = udp.send_to(&datagram, to),
                Output::Dial(socket, to) => {
                    let tcp = TcpStream::connect_timeout(&to, Duration::from_millis(100));
                    let tcp = tcp.and_then(configure).map_err(|error| match error.kind() {
                        ErrorKind::ConnectionRefused => Dialed::Refused,
                        _ => Dialed::Failed,
                    });
                    let failure = tcp.map(|tcp| streams.insert(socket, tcp)).err();
                    stack.handle_dialed(now, socket, failure.unwrap_or(Dialed::Connected));
                }
                Output::Write(socket) => write(&mut stack, now, socket, &streams[&socket]),
                Output::Shutdown(socket) => _ = streams[&socket].shutdown(Shutdown::Write),
                Output::Close(socket) => _ = streams.remove(&socket),
                Output::LookUp => stack.handle_seeds(now, seeds),
                Output::Event(event) => on_event(&mut stack, now, event),
                Output::Exit => return Ok(()),
                Output::Random | Output::Verify(..) => {} // only with encryption
            }
        }
        std::thread::sleep(Duration::from_millis(2)); // std cannot wait for several sockets
    }
}

fn write(stack: &mut Stack, now: Now, socket: SocketId, mut tcp: &TcpStream) {
    let Some(unsent) = stack.unsent(socket) else { return };
    match tcp.write_vectored(&unsent.slices().map(IoSlice::new).collect::<Vec<_>>()) {
        Ok(len) => stack.handle_written(now, socket, len),
        Err(error) if error.kind() == ErrorKind::WouldBlock => {}
        Err(_) => stack.handle_error(now, socket),
    }
}

fn configure(tcp: TcpStream) -> io::Result<TcpStream> {
    tcp.set_nonblocking(true).and(tcp.set_nodelay(true)).map(|()| tcp)
}
