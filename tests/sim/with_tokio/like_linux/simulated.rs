#[path = "tests.rs"]
mod tests;

use std::io;
use std::net::SocketAddr;

use chinwag::Node;
use chinwag_sim::net::{TcpListener, TcpStream};
use chinwag_sim::{World, check, secs};
use chinwag_tests::reports::nothing;
use tokio::time::timeout;

use crate::with_tokio::on;

/// The client is on host 0, and the server on host 1.
struct Hosts(World, Vec<Node>);

impl Hosts {
    fn run(test: impl AsyncFn(Self) + Sync) {
        check(0..1, async |world| {
            world.use_tokio().await;
            let nodes = world.cluster(2, nothing).await;
            test(Self(world, nodes)).await;
        });
    }

    async fn listen(&self) -> io::Result<TcpListener> {
        on(&self.1[1], TcpListener::bind("node1:0")).await
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<TcpStream> {
        on(&self.1[0], TcpStream::connect(addr)).await
    }

    async fn kill_server(&self, _stream: TcpStream) {
        self.0.now_goes_wrong().kill(1);
        self.0.run_for(secs(1)).await;
    }

    /// Cancels a dial in a partition, and another while only the answers are lost.
    async fn cancel_unanswered_dial(&self, listener: &TcpListener) {
        let addr = listener.local_addr().expect("it listens");
        for is_one_way in [false, true] {
            let fault = self.0.now_goes_wrong().lasting(secs(2));
            if is_one_way {
                fault.one_way([1], [0]);
            } else {
                fault.partition([0], [1]);
            }
            let dial = async move { timeout(secs(1), TcpStream::connect(addr)).await };
            assert!(on(&self.1[0], dial).await.is_err());
            self.0.run_for(secs(1)).await;
        }
    }
}
