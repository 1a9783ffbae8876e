//! A TCP relay that delays each direction by half of [`ROUND_TRIP`], and limits nothing.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, sleep_until};

use crate::ROUND_TRIP;

pub(crate) struct Relay(TcpListener);

impl Relay {
    pub(crate) async fn bind() -> (Self, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound");
        (Self(listener), addr)
    }

    /// Passes each accepted connection on to `target`.
    pub(crate) async fn forward_to(self, target: SocketAddr) -> std::io::Result<()> {
        loop {
            let streams = [self.0.accept().await?.0, TcpStream::connect(target).await?];
            streams.iter().try_for_each(|stream| stream.set_nodelay(true))?;
            let [near, far] = streams.map(TcpStream::into_split);
            tokio::spawn(delay(near.0, far.1));
            tokio::spawn(delay(far.0, near.1));
        }
    }
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> std::io::Result<()> {
    let (sender, mut under_way) = unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; 256 * 1024];
        while let Ok(len @ 1..) = from.read(&mut buffer).await
            && sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..len].to_vec())).is_ok()
        {
        }
    });
    while let Some((due, bytes)) = under_way.recv().await {
        sleep_until(due).await;
        to.write_all(&bytes).await?;
    }
    Ok(())
}
