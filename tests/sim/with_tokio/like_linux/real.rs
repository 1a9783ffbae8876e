#[path = "tests.rs"]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::process::Command;

use chinwag_sim::{millis, secs};
use chinwag_tests::child::KillOnDrop;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

/// The client and the server both run on the local host.
struct Hosts;

impl Hosts {
    fn run(test: impl AsyncFn(Self)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let test = async { timeout(secs(300), test(Self)).await };
        runtime.expect("a runtime").block_on(test).expect("the test ends");
    }

    /// Returns a listener whose backlog holds two connections.
    async fn listen(&self) -> io::Result<TcpListener> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        socket.listen(1)
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(addr).await
    }

    /// Gives `stream` to a new process, and kills that.
    async fn kill_server(&self, stream: TcpStream) {
        let socket = OwnedFd::from(stream.into_std().expect("it is open"));
        let process = KillOnDrop::spawn(Command::new("sleep").arg("300").stdout(socket));
        drop(process);
    }

    /// Linux drops a dial's packets while the backlog is full, as a partition would.
    async fn cancel_unanswered_dial(&self, listener: &TcpListener) {
        let addr = listener.local_addr().expect("it listens");
        let waiting = [self.connect(addr).await, self.connect(addr).await];
        assert!(timeout(millis(100), self.connect(addr)).await.is_err());
        for _ in &waiting {
            listener.accept().await.expect("it has waited");
        }
    }
}
