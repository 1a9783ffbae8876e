//! Bare TCP, which shows what a path can carry.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::path::Ends;
use super::{Arrivals, CHUNK_LEN};

/// Returns how many chunks arrive in one round trip.
pub(crate) async fn far(ends: Ends, time: Duration) -> f64 {
    let far = ends.far;
    ends.on_far_host(async move {
        tokio::spawn(send(TcpListener::bind(far).await.expect("a free port")));
    })
    .await;
    let mut stream = TcpStream::connect(far).await.expect("it listens");
    let arrivals = Arrivals::default();
    let counted = arrivals.clone();
    tokio::spawn(async move {
        let mut chunk = vec![0; CHUNK_LEN];
        while stream.read_exact(&mut chunk).await.is_ok() {
            counted.count_one();
        }
    });
    arrivals.per_round_trip(time).await
}

async fn send(listener: TcpListener) -> io::Result<()> {
    let (mut stream, _) = listener.accept().await?;
    let chunks = vec![7; 16 * CHUNK_LEN];
    loop {
        stream.write_all(&chunks).await?;
    }
}
