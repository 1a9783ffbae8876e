//! [`Files`]: a service that moves bytes in each of four ways, and the measurement that the
//! simulator and the emulated hosts share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use chinwag::{Bytes, Client, Incoming, Node, Outgoing, Raw, Status, service};
use chinwag_sim::secs;
use futures_lite::future::or;
use futures_util::future::join_all;

use crate::worker::{MIB, zeros};

/// The rate of the thin link, in bytes a second.
pub(super) const RATE: u32 = 4_000_000;
/// The size of the user's file, and of each block that a repair moves.
const FILE_LEN: usize = 2 * MIB;
const REPAIR_COUNT: usize = 8;

pub(super) struct Files;

#[service(name = "files")]
impl Files {
    #[method(name = "download")]
    async fn download(&self, len: usize, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        chunks.send_all(zeros(len).0).await
    }

    #[method(name = "upload")]
    async fn upload(&self, mut chunks: Incoming<Raw>) -> Result<u64, Status> {
        let mut len = 0;
        while let Some(chunk) = chunks.next().await {
            len += chunk?.len() as u64;
        }
        Ok(len)
    }

    #[method(name = "get")]
    async fn get(&self, len: usize) -> Raw {
        zeros(len)
    }

    #[method(name = "put")]
    async fn put(&self, bytes: Bytes) -> u64 {
        bytes.len() as u64
    }
}

/// A method of [`Files`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Transfer {
    Download,
    Upload,
    Get,
    Put,
}

impl Transfer {
    /// Moves `len` bytes, and checks that all have arrived.
    pub(super) async fn run(self, client: &Client<Files>, len: usize) {
        let arrived = self.try_run(&FilesClient(client.clone()), len).await.expect("it succeeds");
        assert_eq!(arrived, len as u64);
    }

    async fn try_run(self, files: &FilesClient, len: usize) -> Result<u64, Status> {
        match self {
            Self::Download => {
                let mut call = files.download(len).await?;
                let mut arrived = 0;
                while let Some(chunk) = call.next().await {
                    arrived += chunk?.len() as u64;
                }
                call.reply().await?;
                Ok(arrived)
            }
            Self::Upload => {
                let mut call = files.upload().await?;
                call.send_all(zeros(len).0).await?;
                Ok(call.reply().await?.body.to_native())
            }
            Self::Get => Ok(files.get(len).await?.len() as u64),
            Self::Put => Ok(files.put(&zeros(len)).await?.to_native()),
        }
    }

    /// Returns the time in which `caller` moves `len` bytes.
    pub(super) async fn time(self, caller: &Node, client: &Client<Files>, len: usize) -> Duration {
        let began = caller.runtime().now().mono;
        self.run(client, len).await;
        caller.runtime().now().mono.since(began)
    }

    /// Repeats `count` transfers of `len` bytes at once, and adds the finished ones to `moved`. It
    /// never returns.
    pub(super) async fn repeat(
        self,
        client: &Client<Files>,
        count: usize,
        len: usize,
        moved: &Arc<AtomicUsize>,
    ) {
        let repeat_one = async |_| {
            loop {
                self.run(client, len).await;
                moved.fetch_add(len, Relaxed);
            }
        };
        join_all((0..count).map(repeat_one)).await;
    }

    /// Returns how many times as long a user's file takes while `repairs` moves eight blocks at a
    /// time in the same way. Each time is the median of three.
    pub(super) async fn slowdown(self, caller: &Node, repairs: &Client<Files>) -> f64 {
        let user = caller.client(repairs.peer()).without_timeout();
        let median_time = async || {
            let mut times = Vec::new();
            for _ in 0..3 {
                caller.runtime().sleep(secs(1)).await;
                times.push(self.time(caller, &user, FILE_LEN).await);
            }
            times.sort();
            times[1]
        };

        let alone = median_time().await;
        let repair = async {
            self.repeat(repairs, REPAIR_COUNT, 8 * FILE_LEN, &Arc::default()).await;
            unreachable!("the repairs never end")
        };
        let beside_repairs = or(repair, median_time()).await;

        beside_repairs.as_secs_f64() / alone.as_secs_f64()
    }
}
