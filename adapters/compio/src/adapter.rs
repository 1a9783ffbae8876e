//! [`Compio`]: `impl Runtime` for the compio runtime of one thread.

use std::hash::{BuildHasher, Hasher};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use chinwag::protocol::time::{Now, WallTime};
use chinwag::runtime::{
    Ambient, BoxFuture, Listener, Runtime, Stream, Timer, UdpSocket, WallClock,
};
use compio::net::ToSocketAddrsAsync as _;
use send_wrapper::SendWrapper;

use crate::home::Home;
use crate::sockets;

/// chinwag's [`Runtime`] on the compio runtime of one thread. It may be cloned and used on any
/// thread; tasks run on that one.
#[derive(Clone, Debug)]
pub struct Compio {
    home: Home,
    wall: Arc<WallClock>,
}

impl Compio {
    /// Returns the compio runtime that the caller is on.
    ///
    /// # Errors
    /// If the caller is on none.
    pub fn new() -> io::Result<Self> {
        let home = compio::runtime::Runtime::try_with_current(Home::start).map_err(|_| {
            io::Error::other(
                "this is not called on a compio runtime: call it in `#[compio::main]`, or in \
                 `Runtime::block_on`",
            )
        })?;
        Ok(Self { home, wall: Arc::default() })
    }
}

impl Ambient for Compio {
    fn current() -> io::Result<Arc<dyn Runtime>> {
        Ok(Arc::new(Self::new()?))
    }
}

impl Runtime for Compio {
    fn now(&self) -> Now {
        let mono = self.home.now();
        let ask = || WallTime::UNIX_EPOCH + std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        Now { mono, wall: self.wall.at(mono, ask) }
    }

    #[expect(
        clippy::disallowed_types,
        reason = "this is where randomness comes from: std seeds its hashers from the OS"
    )]
    fn seed(&self) -> u64 {
        std::hash::RandomState::new().build_hasher().finish()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.home.spawn(task);
    }

    fn is_here(&self) -> bool {
        self.home.is_here()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(self.home.timer())
    }

    fn bind_udp(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn UdpSocket>>> {
        Box::pin(sockets::bind_udp(self.home.clone(), addr))
    }

    fn listen(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        Box::pin(sockets::listen(self.home.clone(), addr))
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let home = self.home.clone();
        // The wrapper is made at the first poll, which is in a task.
        Box::pin(async move { SendWrapper::new(sockets::connect(home, addr)).await })
    }

    fn lookup(&self, name: &str) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        let name = name.to_owned();
        let lookup = async move || Ok(name.to_socket_addrs_async().await?.collect());
        Box::pin(async move { SendWrapper::new(lookup()).await })
    }
}
